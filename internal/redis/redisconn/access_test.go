package redisconn_test

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestAccess_ValidateReportsEveryContradiction(t *testing.T) {
	err := redisconn.Access{CAFile: "ca", CertFile: "cert", Password: "hunter2", PasswordFile: "file"}.Validate()
	for _, want := range []string{"TLS is not enabled", "both its certificate and its key", "not both"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v does not say %q", err, want)
		}
	}
}

func TestAccess_ReadsThePasswordAnew(t *testing.T) {
	a := redisconn.Access{Username: "u", PasswordFile: filepath.Join(t.TempDir(), "password")}
	if _, err := a.Target("h:1"); err == nil || !strings.Contains(err.Error(), "password file") {
		t.Errorf("without the file: %v", err)
	}
	for _, password := range []string{"first", "second with spaces "} {
		if err := os.WriteFile(a.PasswordFile, []byte(password+"\r\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := a.Target("h:1")
		want := redisconn.Target{Address: "h:1", Username: "u", Password: redisconn.Secret(password)}
		if err != nil || got != want {
			t.Errorf("Target() = %+v, %v", got, err)
		}
	}
}

func TestAccess_ReadsTheUserOfThePasswordFile(t *testing.T) {
	a := redisconn.Access{PasswordFile: filepath.Join(t.TempDir(), "password"), UserInFile: true}
	for content, want := range map[string]redisconn.Target{
		"app:s3:cret\n": {Address: "h:1", Username: "app", Password: "s3:cret"}, "s3cret": {Address: "h:1", Password: "s3cret"},
	} {
		if err := os.WriteFile(a.PasswordFile, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := a.Target("h:1"); err != nil || got != want {
			t.Errorf("Target() = %+v, %v", got, err)
		}
	}
}

func TestAccess_ReadsCertificatesAnew(t *testing.T) {
	first, second := labtest.NewCertificates(t), labtest.NewCertificates(t)
	a := redisconn.Access{TLS: true, CAFile: first.CAFile, CertFile: first.ClientCertFile, KeyFile: first.ClientKeyFile}
	before, err := a.Target("h:1")
	if err != nil || len(before.TLS.Certificates) != 1 || before.TLS.ServerName != "h" {
		t.Fatalf("Target() = %+v, %v", before, err)
	}
	for from, to := range map[string]string{
		second.CAFile: first.CAFile, second.ClientCertFile: first.ClientCertFile, second.ClientKeyFile: first.ClientKeyFile,
	} {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	after, err := a.Target("h:1")
	if err != nil || after.TLS.RootCAs.Equal(before.TLS.RootCAs) {
		t.Errorf("after the files were replaced the old CA is trusted (%v)", err)
	}
	if err := os.WriteFile(first.CAFile, []byte("no certificate"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Target("h:1"); err == nil || !strings.Contains(err.Error(), "CA file") {
		t.Errorf("with a broken CA file: %v", err)
	}
}

func TestAccess_AnyNameStillNeedsATrustedAuthority(t *testing.T) {
	certs, strangers := labtest.NewCertificates(t), labtest.NewCertificates(t)
	pair, err := tls.LoadX509KeyPair(certs.ServerCertFile, certs.ServerKeyFile)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_ = conn.(*tls.Conn).Handshake() // the client tells how it went
			conn.Close()
		}
	}()
	for _, c := range []struct {
		redisconn.Access
		accepted bool
	}{
		{redisconn.Access{TLS: true, CAFile: certs.CAFile}, false},
		{redisconn.Access{TLS: true, AnyName: true, CAFile: certs.CAFile}, true},
		{redisconn.Access{TLS: true, AnyName: true, CAFile: strangers.CAFile}, false},
		{redisconn.Access{TLS: true, AnyName: true}, false},
	} {
		target, err := c.Target("another.name:6379")
		if err != nil {
			t.Fatal(err)
		}
		conn, err := tls.Dial("tcp", listener.Addr().String(), target.TLS)
		if (err == nil) != c.accepted {
			t.Errorf("%+v: the handshake ends with %v", c.Access, err)
		}
		if err == nil {
			conn.Close()
		}
	}
}

func TestSecret_NeverShows(t *testing.T) {
	target := redisconn.Target{Address: "h", Password: "hunter2"}
	encoded, err := json.Marshal(target.Password)
	if err != nil {
		t.Fatal(err)
	}
	for _, shown := range []string{
		fmt.Sprint(target), fmt.Sprintf("%+v", target), fmt.Sprintf("%#v", target),
		fmt.Sprintf("%q", target.Password), fmt.Sprintf("%x", target.Password), string(encoded),
	} {
		if strings.Contains(shown, "hunter2") || strings.Contains(shown, "68756e74657232") {
			t.Errorf("a secret shows: %s", shown)
		}
	}
}
