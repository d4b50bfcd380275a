package envoyconf

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// The trail of a header is the list of its changes on one route, in the order in which Envoy makes them. Unlike
// HeaderEffects, which must miss nothing because the generated filters depend on it, it has only what the file names.

// change is one thing that Envoy does, or may do, to a header.
type change struct {
	// by names who makes it, such as "the filter auth".
	by string
	// filter is the element of http_filters that makes it. It is nil before the first one, and in the router.
	filter *Filter
	// removes is false if it sets the header.
	removes bool
	// isCertain is false if it depends on the request, on code or on another server.
	isCertain bool
	// isGuessed is true for code that can set any header, where nothing in the file names this one.
	isGuessed bool
	// value is the format that it sets, if the file has that. overwrites is true if no other value is left then.
	value      string
	overwrites bool
	// expectsValue is true if it looks at the header first, as ADD_IF_ABSENT does. Then clients probably send it.
	expectsValue bool
	// keep says how to keep a credential that a filter removes once it has verified it.
	keep string
}

func (c change) sets() bool { return !c.removes }

func (c change) setsByName() bool { return c.sets() && !c.isGuessed }

func (c change) isByAuthentication() bool { return c.filter != nil && c.filter.Authenticates }

var copiedHeader = regexp.MustCompile(`%(?:REQ|REQUEST_HEADER)\(([^?)]+)\)(?::\d+)?%`)

// source returns the request header from which the change takes its value, or "".
func (c change) source() string {
	if parts := copiedHeader.FindStringSubmatch(c.value); parts != nil {
		return strings.ToLower(parts[1])
	}
	return ""
}

// level is a place for headers and for the settings of filters.
type level struct {
	name string
	node *yaml.Node
}

// way has the levels that apply to a request, the most specific first, and the filters of its cluster.
type way struct {
	levels   []level
	upstream []*Filter
}

// ways returns one for each cluster of a route.
func (v *virtualHost) ways(route *matcher, upstream map[string][]*Filter) (all []way) {
	levels := []level{
		{route.name, route.node},
		{strings.TrimSpace("virtual host " + GetText(v.node, "name")), v.node},
		{"the route configuration", v.table},
	}
	for _, cluster := range Items(Get(route.node, "route", "weighted_clusters", "clusters")) {
		name := GetText(cluster, "name")
		own := level{"weighted cluster " + name + " of " + route.name, cluster}
		all = append(all, way{append([]level{own}, levels...), upstream[name]})
	}
	if all == nil {
		return []way{{levels, upstream[GetText(route.node, "route", "cluster")]}}
	}
	return all
}

// settings returns the configurations that the levels have for a filter, and whether the filter runs.
func (w way) settings(f *Filter) (all []*yaml.Node, isOn bool) {
	isOn = !IsTrue(f.Node, "disabled")
	for _, l := range slices.Backward(w.levels) {
		if fields := settingsAt(l.node, f); fields != nil {
			all, isOn = slices.Insert(all, 0, fields), !IsTrue(fields, "disabled")
		}
	}
	return all, isOn
}

// trail returns the changes of a header before and after the filter at a position.
func (c Chain) trail(header match.Attribute, w way, position int) (before, after []change) {
	ahead, behind := c.changesIn(c.Filters[:position], header, w), c.changesIn(c.Filters[position+1:], header, w)
	if header.Source == match.ResponseHeader { // A response passes the filters in reverse order.
		return slices.Concat(w.changesOnRoute("response", header.Field), behind), ahead
	}
	last := c.Filters[len(c.Filters)-1]
	var upstream []change
	for _, element := range Items(Get(last.own.Fields, "upstream_http_filters")) {
		w.upstream = append(slices.Clip(w.upstream), FilterForGenerate(element))
	}
	for _, made := range c.changesIn(w.upstream, header, w) {
		made.by, made.filter = "the upstream filter "+made.filter.Name, nil
		upstream = append(upstream, made)
	}
	return slices.Concat(c.changesOnArrival(header.Field, w), ahead),
		slices.Concat(behind, w.changesOnRoute("request", header.Field), upstream)
}

// changesOnArrival returns those that the connection manager makes before any filter runs.
func (c Chain) changesOnArrival(header string, w way) (all []change) {
	table := w.levels[len(w.levels)-1].node
	if slices.Contains(HeaderNames(Items(Get(table, "internal_only_headers"))), header) {
		all = append(all, change{by: "internal_only_headers", removes: true})
	}
	for _, made := range mutated(FindAll(Get(c.Manager, "early_header_mutation_extensions"), "mutations"), header) {
		made.by = "early_header_mutation_extensions"
		all = append(all, made)
	}
	return all
}

// changesOnRoute returns those that the router makes to the "request" or the "response".
func (w way) changesOnRoute(message, header string) (all []change) {
	toRemove, toAdd := message+"_headers_to_remove", message+"_headers_to_add"
	for _, l := range w.levels {
		if slices.Contains(HeaderNames(Items(Get(l.node, toRemove))), header) {
			all = append(all, change{by: toRemove + " of " + l.name, removes: true, isCertain: true})
		}
		for _, option := range Items(Get(l.node, toAdd)) {
			if made, isNamed := appended(option, header); isNamed {
				made.by = toAdd + " of " + l.name
				all = append(all, made)
			}
		}
		if header == "x-forwarded-host" && IsTrue(l.node, "route", "append_x_forwarded_host") {
			all = append(all, change{by: "append_x_forwarded_host of " + l.name, isCertain: true})
		}
	}
	return all
}

// idleMutation returns the name under which a level configures a header_mutation filter that the chain lacks, if that
// would set the header. Envoy ignores such a configuration.
func (c Chain) idleMutation(header match.Attribute, w way) string {
	for _, l := range w.levels {
		configs := Get(l.node, "typed_per_filter_config")
		for i := 0; configs != nil && i+1 < len(configs.Content); i += 2 {
			name, changes := configs.Content[i].Value, mutated(FindAll(configs.Content[i+1], "request_mutations"), header.Field)
			isMissing := !slices.ContainsFunc(c.Filters, func(f *Filter) bool { return f.Name == name })
			if isMissing && header.Source == match.Header && slices.ContainsFunc(changes, change.sets) {
				return name
			}
		}
	}
	return ""
}

// changesIn returns those that the user's filters in a list make.
func (c Chain) changesIn(filters []*Filter, header match.Attribute, w way) (all []change) {
	filters = usersFilters(filters)
	if header.Source == match.ResponseHeader {
		slices.Reverse(filters)
	}
	for _, f := range filters {
		onRoute, isOn := w.settings(f)
		lacksRoutes := w.levels[0].node == nil
		if !isOn && !lacksRoutes || f.own.Kind == "router" {
			continue
		}
		var made []change
		for _, config := range f.configs {
			made = append(made, f.changesBy(config, onRoute, header)...)
		}
		if made == nil && lacksRoutes && f.Is("lua", "header_mutation") {
			made = []change{{isGuessed: true}}
		}
		isComposite := len(f.configs) != 1 || f.configs[0].Kind != f.own.Kind
		for _, m := range made {
			m.by, m.filter, m.isCertain = "the filter "+f.Name, f, m.isCertain && isOn && !isComposite
			all = append(all, m)
		}
	}
	return all
}

// changesBy reads one configuration of a filter, and the settings that a route has for the filter.
func (f *Filter) changesBy(c Config, onRoute []*yaml.Node, header match.Attribute) []change {
	name, message := header.Field, "request"
	if header.Source == match.ResponseHeader {
		message = "response"
	}
	switch {
	case slices.Contains(headerKeeping, c.Kind):
		return nil
	case c.Fields == nil:
		return []change{{isGuessed: true}}
	case c.Kind == "header_mutation":
		if IsTrue(c.Fields, "most_specific_header_mutations_wins") {
			onRoute = slices.Clone(onRoute)
			slices.Reverse(onRoute)
		}
		var mutations []*yaml.Node
		for _, config := range append([]*yaml.Node{c.Fields}, onRoute...) {
			mutations = append(mutations, Items(Get(config, "mutations", message+"_mutations"))...)
		}
		return mutated(mutations, name)
	case c.Kind == "lua":
		return scripted(luaConfig(c.Fields, cmp.Or(onRoute...)), message, name)
	case message == "request":
		return f.changesOfRequest(c, header)
	case slices.Contains(hidingCode, c.Kind) && c.Kind != "ext_authz":
		return []change{{isGuessed: true}}
	default:
		return nil
	}
}

func (f *Filter) changesOfRequest(c Config, header match.Attribute) (all []change) {
	for _, removed := range f.RemovedCredentials {
		if removed.Header == header.Field {
			all = append(all, change{removes: true, isCertain: true, keep: removed.Remedy})
		}
	}
	effects := f.headerEffects(c)
	answers := Get(c.Fields, "http_service", "authorization_response")
	passed := FindAll(Get(answers, "allowed_upstream_headers"), "patterns")
	switch isNamed := func(text string) bool { return text == header.Field }; {
	case slices.Contains(effects.Set, header.Field) || slices.Contains(HeaderNames(passed, "exact"), header.Field):
		return append(all, change{isCertain: true})
	case c.Kind == "header_to_metadata" && slices.Contains(effects.Removed, header.Field):
		return append(all, change{removes: true, isCertain: true})
	case c.Kind == "ext_authz" && Get(c.Fields, "http_service") != nil:
		isAllowed := func(pattern *yaml.Node) bool { return matchesName(pattern, header.Field) }
		if slices.ContainsFunc(FindAll(answers, "patterns"), isAllowed) {
			return append(all, change{})
		}
	case effects.SetsAny:
		return append(all, change{isGuessed: true})
	case !slices.Contains(authenticating, c.Kind) && c.Kind != "header_to_metadata" && hasText(c.Fields, isNamed):
		return append(all, change{}) // Such as geoip and transform.
	}
	return all
}

// mutated reads a list of HeaderMutation messages.
func mutated(mutations []*yaml.Node, header string) (all []change) {
	for _, m := range mutations {
		pattern := Get(m, "remove_on_match", "key_matcher")
		if made, isNamed := appended(Get(m, "append"), header); isNamed {
			all = append(all, made)
		} else if strings.EqualFold(GetText(m, "remove"), header) || matchesName(pattern, header) {
			all = append(all, change{removes: true, isCertain: true})
		}
	}
	return all
}

// appended reads a HeaderValueOption.
func appended(option *yaml.Node, header string) (made change, isNamed bool) {
	made = change{isCertain: true, value: GetText(option, "header", "value")}
	action := Items(Get(option, "append_action"))
	made.expectsValue = HasValue(action, "ADD_IF_ABSENT", "1", "OVERWRITE_IF_EXISTS", "3")
	made.overwrites = HasValue(action, "OVERWRITE_IF_EXISTS_OR_ADD", "2") ||
		Get(option, "append") != nil && !IsTrue(option, "append")
	return made, strings.EqualFold(GetText(option, "header", "key"), header)
}

// matchesName tells whether a StringMatcher accepts the name of a header, in any case.
func matchesName(pattern *yaml.Node, header string) bool {
	for field, test := range map[string]func(string, string) bool{
		"exact": strings.EqualFold, "prefix": strings.HasPrefix, "suffix": strings.HasSuffix, "contains": strings.Contains,
	} {
		if text := GetText(pattern, field); text != "" {
			return test(header, strings.ToLower(text))
		}
	}
	if pattern == nil {
		return false
	}
	regex := CompileRegex(GetText(pattern, "safe_regex", "regex"))
	return regex != nil && regex.MatchString(header)
}
