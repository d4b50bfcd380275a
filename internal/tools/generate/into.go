package generate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/match"
)

// Into returns a configuration of Envoy with the generated parts inserted, in place of those of an earlier run. It
// changes the listeners with these names or ports, or all if none is given.
func (g *Generator) Into(content []byte, listeners []string) (string, error) {
	document, err := readDocument(content)
	if err != nil {
		return "", err
	}
	resources := get(document.Content[0], "static_resources")
	unknown, inserted := slices.Clone(listeners), map[*yaml.Node]string{}
	for _, listener := range items(get(resources, "listeners")) {
		name, port := getText(listener, "name"), getText(listener, "address", "socket_address", "port_value")
		isNamed := func(wanted string) bool { return wanted == name || wanted == port }
		if unknown = slices.DeleteFunc(unknown, isNamed); len(listeners) > 0 && !slices.ContainsFunc(listeners, isNamed) {
			continue
		}
		for _, manager := range managers(listener) {
			if err := g.intoManager(manager, inserted); err != nil {
				return "", fmt.Errorf("listener %s: %w", cmp.Or(name, port), err)
			}
		}
	}
	switch {
	case len(unknown) > 0:
		return "", fmt.Errorf("no listener has the name or port %q", unknown[0])
	case len(inserted) == 0:
		return "", errors.New("static_resources has no listener with an HttpConnectionManager: " +
			"for listeners from xDS, leave out --into and give the output to the management server")
	}
	g.intoClusters(ensure(resources, "clusters", yaml.SequenceNode))
	unfold(document)
	return writeDocument(document, json.Valid(content))
}

func isOfType(filter *yaml.Node, name string) bool {
	return strings.HasSuffix(getText(filter, "typed_config", "@type"), "."+name)
}

// managers returns the HttpConnectionManagers of a listener.
func managers(listener *yaml.Node) (found []*yaml.Node) {
	for _, field := range []string{"filter_chains", "default_filter_chain"} {
		for _, filterChain := range items(get(listener, field)) {
			for _, f := range items(get(filterChain, "filters")) {
				if isOfType(f, "HttpConnectionManager") {
					found = append(found, get(f, "typed_config"))
				}
			}
		}
	}
	return found
}

// intoManager edits one HttpConnectionManager. Inserted has what was put into each list of filters so far.
func (g *Generator) intoManager(manager *yaml.Node, inserted map[*yaml.Node]string) error {
	c := g.newChain()
	if !strings.EqualFold(getText(manager, "use_remote_address"), "true") &&
		get(manager, "original_ip_detection_extensions") == nil {
		c.address = directAddress
	}
	if c.address == directAddress && c.uses(match.ClientAddress) {
		g.warn("client_address is that of the connection. Behind a proxy, set use_remote_address: true and " +
			"xff_num_trusted_hops, and generate again")
	}
	lists := []*yaml.Node{ensure(manager, "http_filters", yaml.SequenceNode)}
	for _, upgrade := range items(get(manager, "upgrade_configs")) {
		if len(items(get(upgrade, "filters"))) > 0 { // These take the place of http_filters.
			lists = append(lists, ensure(resolved(upgrade), "filters", yaml.SequenceNode))
		}
	}
	for _, filters := range lists {
		if err := c.intoFilters(filters, inserted); err != nil {
			return err
		}
	}
	replies := ensure(manager, "local_reply_config", yaml.MappingNode)
	if replies.Kind != yaml.MappingNode {
		return errors.New("local_reply_config must be a mapping")
	}
	mappers := ensure(replies, "mappers", yaml.SequenceNode)
	mappers.Content = slices.Insert(slices.DeleteFunc(mappers.Content, func(m *yaml.Node) bool {
		return isOurs(getText(m, "filter", "extension_filter", "name"))
	}), 0, parseGenerated(c.mapper())) // The first mapper that matches is used.
	return c.checkResponseHeaders(manager)
}

func (c *chain) intoFilters(filters *yaml.Node, inserted map[*yaml.Node]string) error {
	own := slices.DeleteFunc(slices.Clone(filters.Content), func(f *yaml.Node) bool { return isOurs(getText(f, "name")) })
	if len(own) == 0 {
		return errors.New("http_filters is empty, want at least the router")
	}
	c.payloads = nil
	for _, f := range own {
		config := get(f, "typed_config")
		switch {
		case !isOfType(f, "ratelimit.v3.RateLimit"):
		case getText(config, "domain") == c.domain.Name():
			return fmt.Errorf("the filter %s uses the domain %q already: remove it, or requests may count twice",
				getText(f, "name"), c.domain.Name())
		}
		if isOfType(f, "JwtAuthentication") && c.uses(match.Claim) {
			c.notePayloads(get(config, "providers"))
		}
	}
	if c.uses(match.Claim) && len(c.payloads) == 0 {
		return errors.New("jwt_claim needs a jwt_authn filter with a provider, in http_filters and in the filters of " +
			"upgrade_configs: add one, or choose other listeners with --listener")
	}
	c.isConsumed = func(string) bool { return len(own) > 1 }
	f := c.filters()
	generated := fmt.Sprint(f)
	if earlier, ok := inserted[filters]; ok && earlier != generated {
		return errors.New("http_filters is shared by a YAML alias with a listener of other settings: write it out")
	}
	inserted[filters] = generated
	filters.Content = slices.Insert(own, len(own)-1, parseGenerated(list(f.last)).Content...)
	filters.Content = slices.Insert(filters.Content, 0, parseGenerated(list(slices.Concat(f.first, f.early))).Content...)
	return nil
}

// notePayloads has each JWT provider write its verified claims to metadata, and notes where.
func (c *chain) notePayloads(providers *yaml.Node) {
	for i := 1; providers != nil && i < len(providers.Content); i += 2 {
		if provider := resolved(providers.Content[i]); provider.Kind == yaml.MappingNode {
			key := ensure(provider, "payload_in_metadata", yaml.ScalarNode)
			if key.Value = cmp.Or(key.Value, "payload"); !slices.Contains(c.payloads, key.Value) {
				c.payloads = append(c.payloads, key.Value)
			}
		}
	}
}

// checkResponseHeaders finds a route that removes a header before Envoy reads a cost from it.
func (c *chain) checkResponseHeaders(manager *yaml.Node) (err error) {
	walk(manager, func(n *yaml.Node) {
		for _, removed := range items(get(n, "response_headers_to_remove")) {
			for _, r := range c.rules {
				name := cmp.Or(r.Route.Cost.ResponseHeader, r.Route.Cost.RefundHeader)
				if name != "" && strings.EqualFold(name, removed.Value) {
					err = fmt.Errorf("response_headers_to_remove has %s, which %s needs at the end of the stream: "+
						"keep the header, or use response_metadata", name, r.Endpoint.ID)
				}
			}
		}
	})
	return err
}

// intoClusters adds the cluster of the service. A transport_socket that the user has added to it for TLS stays.
func (g *Generator) intoClusters(clusters *yaml.Node) {
	cluster := parseGenerated(g.newChain().serviceCluster())
	i := slices.IndexFunc(clusters.Content, func(n *yaml.Node) bool { return getText(n, "name") == Name })
	if i < 0 {
		clusters.Content = slices.Insert(clusters.Content, 0, cluster)
		return
	}
	if tls := get(clusters.Content[i], "transport_socket"); tls != nil {
		*ensure(cluster, "transport_socket", yaml.MappingNode) = *tls
	}
	cluster.HeadComment, clusters.Content[i] = clusters.Content[i].HeadComment, cluster
}
