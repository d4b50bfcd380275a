package envoyconf

import (
	"maps"
	"regexp"
	"slices"
)

// WaitRuntime begins the runtime keys of the generated fault filters. With keys of their own, the user's fault
// injection does not change the wait of max_delay.
const WaitRuntime = "ratelimit.wait."

// waitKey matches our own runtime keys, and fault.http.CLUSTER.delay.*. Every fault filter reads the latter if a
// request names that cluster in the header x-envoy-downstream-service-cluster.
var waitKey = regexp.MustCompile(`static_?[lL]ayer\.(` + regexp.QuoteMeta(WaitRuntime) + `(?:percent|ms|max)|` +
	`fault\.http\..+\.delay\.fixed_(?:delay_percent|duration_ms))$`)

// WaitKeys returns the keys in a decoded bootstrap or layered_runtime that can switch off the wait of max_delay.
func WaitKeys(config any) []string { return waitKeysBelow("", config) }

// waitKeysBelow joins nested keys with dots, as Envoy does.
func waitKeysBelow(path string, value any) (keys []string) {
	if found := waitKey.FindStringSubmatch(path); found != nil {
		return found[1:]
	}
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			keys = append(keys, waitKeysBelow(path, element)...)
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			keys = append(keys, waitKeysBelow(path+"."+name, value[name])...)
		}
	}
	return keys
}
