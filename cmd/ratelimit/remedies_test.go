package main

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestServe_NamesTheSettingOfAFailedLogin(t *testing.T) {
	t.Parallel()
	secrets := lab.NewSecrets()
	set := labtest.NewSentinel(t, lab.Config{Secrets: secrets})
	secured := labtest.NewServer(t, lab.Config{TLS: labtest.NewCertificates(t)})
	wrong := kit.TempFile(t, "wrong", "wrong")
	with := func(flags ...string) []string {
		return append([]string{
			"--redis", set.URL(), "--redis-username=ratelimit", "--sentinel-username=ratelimit",
			"--redis-password-file", kit.TempFile(t, "redis", secrets.Service),
			"--sentinel-password-file", kit.TempFile(t, "sentinel", secrets.SentinelService),
		}, flags...)
	}
	for remedy, flags := range map[string][]string{
		"Correct --redis-username, and the password":    with("--redis-password-file", wrong),
		"Correct --sentinel-username, and the password": with("--sentinel-username=typo"),
		"Correct --redis-ca":                            {"--redis", secured.URL()},
	} {
		s := startServe(t, nil, append(flags, "--policies", policyFile(t, mesh))...)
		kit.AwaitPage(t, s.Admin, "/state", `"remedy": "`+remedy)
	}

	running := startServe(t, nil, with("--policies", policyFile(t, mesh))...)
	kit.AwaitPage(t, running.Admin, "/state", `"id_since"`)
	for _, n := range set.Sentinels() {
		kit.Check(t, n.Client().Do(t.Context(), "acl", "setuser", "ratelimit", "resetpass", ">another").Err())
		kit.Check(t, n.Client().Do(t.Context(), "client", "kill", "user", "ratelimit").Err())
	}
	kit.AwaitPage(t, running.Admin, "/state", `"remedy": "Correct --sentinel-username`)
}
