package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRedisFlags_PasswordSources(t *testing.T) {
	const plain, withPassword = "redis://u@h", "redis://u:s3cret@h"
	for name, c := range map[string]struct{ url, variable, file, want string }{
		"URL":                           {url: withPassword, want: "s3cret"},
		"URL with BOM and newline":      {url: "\ufeff" + withPassword + ":1\r\n", want: "s3cret"},
		"variable with BOM and newline": {url: plain, variable: "\ufeff s3cret \n", want: " s3cret "},
		"file with BOM and newline":     {url: plain, file: "\ufeffs3cret\r\n", want: "s3cret"},
		"variable overrides URL":        {url: withPassword, variable: "new", want: "new"},
		"file overrides URL":            {url: withPassword, file: "new", want: "new"},
	} {
		t.Run(name, func(t *testing.T) {
			f := redisFlags{Redis: c.url}
			if c.file != "" {
				f.RedisLogin.PasswordFile = filepath.Join(t.TempDir(), "password")
				if err := os.WriteFile(f.RedisLogin.PasswordFile, []byte(c.file), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			d, err := f.deployment(environment{values: map[string]string{"RATELIMIT_REDIS": c.url, "RATELIMIT_REDIS_PASSWORD": c.variable}})
			if err != nil {
				t.Fatal(err)
			}
			target, err := d.Data.Target(d.URL.Addresses[0])
			if err != nil || target.Username != "u" || string(target.Password) != c.want {
				t.Errorf("login %q, %q, error %v; want u, %q", target.Username, string(target.Password), err, c.want)
			}
			if printed := fmt.Sprintf("%+v %#v", d, d); strings.Contains(printed, "s3cret") {
				t.Errorf("the password is printed: %s", printed)
			}
		})
	}
}

func TestRedisFlags_ErrorsHideThePassword(t *testing.T) {
	const alsoAnArgument = "redis://u:s3cret@h"
	args := os.Args
	t.Cleanup(func() { os.Args = args })
	os.Args = []string{args[0], "--redis=" + alsoAnArgument}
	for _, url := range []string{alsoAnArgument, "redis://u:s3cret", "redis://u:s3cret%@h", "http://u:s3cret@h"} {
		f := redisFlags{Redis: url}
		_, err := f.deployment(environment{values: map[string]string{"RATELIMIT_REDIS": url}})
		if err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got %v, want an error without the password", url, err)
		}
	}
}
