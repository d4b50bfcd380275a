package lint

import "github.com/honestlimit/ratelimit/internal/commands/envoyconf"

// sharedPayloads notes JWT providers to which an earlier release may have given one key. It looks at every listener,
// because that key stays when the filters are removed.
func (l *linter) sharedPayloads() {
	for _, listener := range l.listeners {
		for _, filters := range l.filterLists(listener) {
			if len(envoyconf.ProvidersOf(filters)) < 2 {
				continue
			}
			if problem := envoyconf.SharedPayload(filters, l.routesOf(listener)); problem != "" {
				l.note("metadata/shared", listener.name, problem)
			}
		}
	}
}
