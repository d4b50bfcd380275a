package envoyconf

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// Filter describes an element of http_filters. Both generate and lint judge a user's filters by it.
type Filter struct {
	Name string
	Node *yaml.Node
	// Configs are those of the filters that it runs. A composite filter has several.
	Configs []Config

	// Authenticates is true if it exists to reject a request for who has sent it. MayAuthenticate is also true if its
	// rules or its program can do that. The stage for before_auth belongs in front of all of these.
	Authenticates, MayAuthenticate bool
	// Caches is true if it sends a request to the backend itself, past all later filters. Signs is true if it puts a
	// signature or a credential for the backend into the SignedHeaders. The late stage belongs in front of both.
	Caches, Signs bool
	SignedHeaders []string
	// AddsCORS, Transcodes and Buffers belong ahead of the late stage, which needs what they do: the CORS headers for
	// its replies, the route of a transcoded request, and the content-length of an upload.
	AddsCORS, Transcodes, Buffers bool
	// Sheds is true if it rejects requests while many responses are errors.
	Sheds bool
	// HidesCode is true if it can do anything to a request, and its configuration does not show what.
	HidesCode bool
	// RemovedCredentials are those that it removes once it has verified them. EffectsOf has all its changes to headers.
	RemovedCredentials []Credential

	// own is the typed_config of the element itself.
	own Config
	// configs are the same for both commands: those that the element has or awaits, with their own fields.
	configs []Config
	// isStage is true for a generated filter that describes requests to the service.
	isGenerated, isStage bool
	// isFirewall is true for code that is known to read request bodies.
	isFirewall bool
	// cluster is that of an upstream filter.
	cluster string
	// rules are those of jwt_authn.
	rules []*matcher
	// effects and texts remember walks through the configuration, which can have a rule for each route.
	effects map[Config]HeaderEffects
	texts   map[string]bool
}

// headerEffects returns those of one of its configurations.
func (f *Filter) headerEffects(c Config) HeaderEffects {
	e, isKnown := f.effects[c]
	if !isKnown {
		e.add(c)
		f.effects[c] = e
	}
	return e
}

// mentions tells whether its own configuration has a name or a value that is this text, in any case.
func (f *Filter) mentions(lowercase string) bool {
	if f.texts == nil {
		f.texts = map[string]bool{}
		Walk(f.own.Fields, func(n *yaml.Node) { f.texts[strings.ToLower(n.Value)] = n.Value != "" })
	}
	return f.texts[lowercase]
}

// Credential is a header that a filter removes once it has verified it, and how to keep it.
type Credential struct{ Header, Remedy string }

// The words in which both commands report a filter that disturbs the limits from either side.
const (
	ErrorPageProblem = "fetches an error page as a second request, which counts too"
	ErrorPageRemedy  = "add the page's path to except in the policies that cover it, or use a local response"
)

var (
	authenticating = []string{"api_key_auth", "basic_auth", "ext_authz", "jwt_authn", "oauth2"}
	hidingCode     = []string{"dynamic_modules", "ext_authz", "ext_proc", "golang", "wasm"}
)

// FilterForGenerate describes an element by the types of the configurations in it, or else by its name.
func FilterForGenerate(element *yaml.Node) *Filter {
	configs := configsBelow(element)
	if configs == nil && Get(element, "typed_config") == nil {
		configs = []Config{{Kind: kindOf(GetText(element, "name"))}}
	} else if configs == nil {
		configs = []Config{{Kind: Unknown}}
	}
	f := newFilter(element, configs)
	f.MayAuthenticate = f.MayAuthenticate || f.Is(Unknown)
	return f
}

// JWTFilter is the usual name of jwt_authn, and the namespace of its metadata.
const JWTFilter = "envoy.filters.http.jwt_authn"

var mentionedKind = regexp.MustCompile(`filters\.http\.(\w+)\.`)

// FilterForLint describes an element that comes from protobuf. It differs from FilterForGenerate in these ways:
//   - A kind counts wherever the configuration mentions it, also in a script or in the name of an inner filter.
//   - The name of the element says nothing, except for JWTFilter.
//   - An unknown filter does not authenticate, and neither do the rbac filters that generate has written.
//   - It reads no fields of the filters inside a composite filter, so such a signer seems to sign authorization.
//   - A filter in a plain Struct removes no credentials.
//   - An empty from_params or from_cookies counts as missing, because protobuf drops it.
func FilterForLint(element *yaml.Node, isGenerated bool) *Filter {
	var configs []Config
	typed := Get(element, "typed_config")
	Walk(cmp.Or(typed, Get(element, "config_discovery", "type_urls")), func(n *yaml.Node) {
		for _, parts := range mentionedKind.FindAllStringSubmatch(n.Value, -1) {
			configs = append(configs, Config{parts[1], unwrap(typed).Fields})
		}
	})
	f := newFilter(element, configs)
	f.Authenticates = f.Authenticates || f.Name == JWTFilter
	f.MayAuthenticate = f.Authenticates || f.MayAuthenticate && !isGenerated
	if isStruct(typed) {
		f.RemovedCredentials = nil
	}
	slices.SortFunc(f.RemovedCredentials, func(a, b Credential) int { return cmp.Compare(a.Header, b.Header) })
	return f
}

// newFilter has the rules on which both commands agree.
func newFilter(element *yaml.Node, configs []Config) *Filter {
	f := &Filter{Name: GetText(element, "name"), Node: element, Configs: configs, effects: map[Config]HeaderEffects{}}
	f.own, f.configs = unwrap(Get(element, "typed_config")), configsBelow(element)
	// Only generated filters send receipts, so that finds them under any name.
	sendsReceipts := f.own.Kind == "ratelimit" && hasValue(f.own.Fields, match.KeyReceipt)
	f.isGenerated = sendsReceipts || f.Name == Generated || strings.HasPrefix(f.Name, Generated+".")
	f.isStage = sendsReceipts && hasValue(f.own.Fields, match.KeyRequest) || f.Name == Generated ||
		f.Name == Generated+".early"
	f.rules = f.jwtRules()
	f.Authenticates = f.Is(authenticating...)
	f.MayAuthenticate = f.Authenticates || f.Is("dynamic_modules", "ext_proc", "golang", "lua", "rbac", "wasm")
	f.Caches = f.Is("cache", "cache_v2")
	f.AddsCORS = f.Is("cors")
	f.Transcodes = f.Is("grpc_json_transcoder")
	f.Buffers = f.Is("buffer")
	f.Sheds = f.Is("admission_control")
	f.HidesCode = f.Is(hidingCode...)
	f.isFirewall = f.HidesCode && hasText(element, NamesFirewall)
	for _, c := range configs {
		switch c.Kind {
		case "aws_lambda", "aws_request_signing", "credential_injector":
			header := cmp.Or(GetText(c.Fields, "credential", "typed_config", "header"), "authorization")
			f.Signs, f.SignedHeaders = true, append(f.SignedHeaders, header)
		case "jwt_authn":
			f.addCredentials(removedTokens(c.Fields), ForwardToken)
		case "api_key_auth":
			if IsTrue(c.Fields, "forwarding", "hide_credentials") {
				f.addCredentials(HeaderNames(FindAll(c.Fields, "key_sources"), "header"), "remove hide_credentials")
			}
		}
	}
	return f
}

func (f *Filter) addCredentials(headers []string, remedy string) {
	for _, header := range headers {
		f.RemovedCredentials = append(f.RemovedCredentials, Credential{header, remedy})
	}
}

// Is tells whether the element runs a filter of one of these kinds.
func (f *Filter) Is(kinds ...string) bool {
	return slices.ContainsFunc(f.Configs, func(c Config) bool { return slices.Contains(kinds, c.Kind) })
}

// usersFilters returns those that are not generated.
func usersFilters(all []*Filter) []*Filter {
	return slices.DeleteFunc(slices.Clone(all), func(f *Filter) bool { return f.isGenerated })
}

// runsUnseenCode tells whether the element runs a program in Envoy that the configuration does not have.
func (f *Filter) runsUnseenCode() bool {
	return f.Is("dynamic_modules", "golang", "wasm") || f.Is("lua") && hasCodeElsewhere(f.Node)
}

// Config is one configuration of an HTTP filter.
type Config struct {
	// Kind is the package of the filter's type, such as "jwt_authn", or Unknown.
	Kind string
	// Fields is nil if the file does not have them.
	Fields *yaml.Node
}

// Unknown is the kind of a type that is none of Envoy's HTTP filters.
const Unknown = "unknown"

var filterKind = regexp.MustCompile(`^(?:.*/)?envoy\.(?:extensions\.)?filters\.http\.(\w+)`)

func kindOf(typeURL string) string {
	if parts := filterKind.FindStringSubmatch(typeURL); parts != nil {
		return parts[1]
	}
	return Unknown
}

// ConfigOf reads a typed_config.
func ConfigOf(typed *yaml.Node) Config {
	typeURL, fields := Unpack(typed)
	return Config{kindOf(typeURL), fields}
}

// unwrap is ConfigOf that also looks into a plain Struct, which lint makes of each type that is not linked in.
func unwrap(typed *yaml.Node) Config {
	if isStruct(typed) {
		return unwrap(Get(typed, "value"))
	}
	return ConfigOf(typed)
}

func isStruct(typed *yaml.Node) bool {
	return strings.HasSuffix(GetText(typed, "@type"), "google.protobuf.Struct")
}

// configsBelow returns the configurations of filters at any depth: a composite filter or a route can have several.
func configsBelow(n *yaml.Node) (found []Config) {
	Walk(n, func(n *yaml.Node) {
		if c := ConfigOf(n); c.Kind != Unknown && c.Kind != "composite" {
			found = append(found, Config{c.Kind, cmp.Or(c.Fields, n)})
		}
		for _, typeURL := range Items(Get(n, "config_discovery", "type_urls")) {
			found = append(found, Config{Kind: kindOf(typeURL.Value)})
		}
	})
	return found
}
