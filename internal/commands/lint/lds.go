package lint

import (
	"cmp"
	"os"
	"slices"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/honestlimit/ratelimit/internal/commands/report"
)

// discovered is what the files say about listeners that come from LDS.
type discovered struct {
	// sources are the lds_config of the bootstraps.
	sources []*corev3.ConfigSource
	// hasListeners: the files have listeners from outside a bootstrap, as a dump or a file for LDS does.
	hasListeners bool
	// inactive names the listeners of a dump that Envoy has rejected, or does not use yet.
	inactive []string
}

func (d *discovered) addSource(dynamicResources any) error {
	if dynamicResources == nil {
		return nil
	}
	resources := &bootstrapv3.Bootstrap_DynamicResources{}
	err := envoyDialect.decode(dynamicResources, resources)
	if source := resources.GetLdsConfig(); source != nil {
		d.sources = append(d.sources, source)
	}
	return err
}

// addInactive reads the dynamic_listeners of a dump.
func (d *discovered) addInactive(listeners any) {
	for _, v := range listOf(listeners) {
		states, _ := v.(map[string]any)
		if name, _ := states["name"].(string); states["active_state"] == nil && states["activeState"] == nil {
			d.inactive = append(d.inactive, "listener "+name)
		}
	}
}

// unchecked names the listeners from LDS that are not in the files.
func (l *linter) unchecked() {
	for _, name := range l.lds.inactive {
		l.add(report.Skip, "routes/inactive", name, "it comes from LDS and is not active, so it was not checked")
	}
	for _, source := range l.lds.sources {
		file := cmp.Or(source.GetPathConfigSource().GetPath(), source.GetPath()) //nolint:staticcheck // Envoy still reads it.
		names, isRead := listenersIn(file)
		for _, name := range names {
			if !slices.ContainsFunc(l.listeners, func(known *listener) bool { return known.name == name }) {
				l.add(report.Skip, "routes/file", name, "it comes from the LDS file "+file+", which was not checked")
			}
		}
		switch {
		case isRead || l.lds.hasListeners:
		case file != "":
			l.add(report.Skip, "routes/file", "listeners of "+file, "they come from LDS, and were not checked")
		default:
			l.add(report.Skip, "routes", "listeners of the xDS management server", "they come from LDS, and were not checked")
		}
	}
}

// listenersIn names the HTTP listeners in a file for LDS. It returns false if that is not here, or cannot be read.
func listenersIn(file string) (names []string, ok bool) {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil, false
	}
	c := newConfig()
	if content, err := readBounded(file); err != nil || c.read(content) != nil {
		return nil, false
	}
	for _, l := range c.listeners {
		names = append(names, l.name)
	}
	return names, true
}
