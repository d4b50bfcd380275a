package proxies

import (
	"fmt"
	"strings"
	"testing"
)

func TestSelect_KeepsTheManifestWithinAHeaderOfEnvoy(t *testing.T) {
	policies := make([]string, maxSelected)
	for i := range policies {
		policies[i] = fmt.Sprintf("endpoint_id: p%d, match: {path: /%[1]d/%s}", i, strings.Repeat("a", 220))
	}
	set := load(t, policies...)
	m := sidecar(set)
	m.Early = &m.Late
	if size, gaps := len(m.String()), m.Compare(set.Domain("mesh")).Gaps; size > maxManifestBytes || m.Late.All || gaps != nil {
		t.Errorf("the manifest has %d bytes, the selection %+v, and the gaps %v", size, m.Late, gaps)
	}
}

func TestCompare_NamesNoValueOfAHeader(t *testing.T) {
	const key = "endpoint_id: key, match: {path: /a, headers: {x-api-key: secret}}"
	gaps := sidecar(load(t, key)).Compare(load(t, strings.Replace(key, "/a", "/b", 1)).Domain("mesh")).Gaps
	if got := fmt.Sprint(gaps); got != "[{key does not call the service for /b}]" {
		t.Errorf("the gaps are %s", got)
	}
}
