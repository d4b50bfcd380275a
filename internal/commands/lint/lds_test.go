package lint_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRun_NamesListenersFromLDSThatItHasNotChecked(t *testing.T) {
	_, listener, _ := strings.Cut(sound, "  listeners:\n  - ")
	lds := "resources:\n  - \"@type\": type.googleapis.com/envoy.config.listener.v3.Listener\n    name: public\n    " + listener
	dir := t.TempDir()
	file, absent := filepath.Join(dir, "lds.yaml"), filepath.Join(dir, "absent.yaml")
	if err := os.WriteFile(file, []byte(lds), 0o600); err != nil {
		t.Fatal(err)
	}
	from := func(path string) string {
		return "dynamic_resources: {lds_config: {path_config_source: {path: " + path + "}}}\n"
	}
	const dump = `{"@type": type.googleapis.com/envoy.admin.v3.ListenersConfigDump, dynamic_listeners: [` +
		`{name: a, active_state: {}, warming_state: {}}, {name: b, warming_state: {}}, {name: c, error_state: {}}]}`
	for name, c := range map[string]struct{ files, want []string }{
		"a file":              {[]string{sound + from(file)}, []string{"listener public"}},
		"that file too":       {[]string{sound + from(file), lds}, nil},
		"a file elsewhere":    {[]string{sound + from(absent)}, []string{"listeners of " + absent}},
		"a copy of that":      {[]string{sound + from(absent), lds}, nil},
		"a directory":         {[]string{sound + from(dir)}, []string{"listeners of " + dir}},
		"a management server": {[]string{sound + "dynamic_resources: {lds_config: {ads: {}}}"}, []string{"listeners of the xDS management server"}},
		"only clusters":       {[]string{sound + "dynamic_resources: {cds_config: {ads: {}}}"}, nil},
		"a dump":              {[]string{sound, dump}, []string{"listener b", "listener c"}},
	} {
		got, err := run(t, nil, c.files...)
		if diff := cmp.Diff(c.want, found(got)["routes"]); err != nil || diff != "" {
			t.Errorf("%s: %v (-want +got):\n%s", name, err, diff)
		}
	}
	if _, err := run(t, nil, from(file)); err == nil || !strings.Contains(err.Error(), "listener public") {
		t.Errorf("without a static listener: %v", err)
	}
}
