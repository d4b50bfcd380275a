package generate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// spec has what generate reads of the spec of a Kubernetes object. The parts of other kinds stay empty.
type spec struct {
	classSpec
	proxySpec
	gatewaySpec
	targetSpec
	timeoutSpec
	clientSpec
	backendSpec
	patchSpec
	routeFilterSpec
	extensionSpec
	security
}

// partsOf returns pointers to the parts that a kind has.
func (s *spec) partsOf(kind string) []any {
	return map[string][]any{
		"GatewayClass":         {&s.classSpec},
		"EnvoyProxy":           {&s.proxySpec},
		"Gateway":              {&s.gatewaySpec},
		"ListenerSet":          {&s.gatewaySpec},
		"ClientTrafficPolicy":  {&s.targetSpec, &s.timeoutSpec, &s.clientSpec},
		"BackendTrafficPolicy": {&s.targetSpec, &s.timeoutSpec, &s.backendSpec},
		"EnvoyPatchPolicy":     {&s.targetSpec, &s.patchSpec},
		"HTTPRouteFilter":      {&s.routeFilterSpec},
		"EnvoyExtensionPolicy": {&s.targetSpec, &s.extensionSpec},
		"SecurityPolicy":       {&s.targetSpec, &s.security},
	}[kind]
}

type classSpec struct {
	Controller string     `yaml:"controllerName"`
	Parameters *reference `yaml:"parametersRef"`
}

type proxySpec struct {
	Merges    *bool `yaml:"mergeGateways"`
	Bootstrap *struct{}
	Telemetry yaml.Node
}

type gatewaySpec struct {
	Class     string    `yaml:"gatewayClassName"`
	Parent    reference `yaml:"parentRef"`
	Listeners []struct {
		Name, Protocol string
		Port           int
	}
	AllowedListeners struct{ Namespaces struct{ From string } } `yaml:"allowedListeners"`
}

type targetSpec struct {
	TargetRef  reference        `yaml:"targetRef"`
	TargetRefs []reference      `yaml:"targetRefs"`
	Selectors  []targetSelector `yaml:"targetSelectors"`
}

type timeoutSpec struct{ Timeout yaml.Node }

type clientSpec struct {
	HTTP3 *struct{}
	TLS   struct {
		ClientValidation *struct{} `yaml:"clientValidation"`
	}
	HTTP2 struct {
		StreamWindow     string `yaml:"initialStreamWindowSize"`
		ConnectionWindow string `yaml:"initialConnectionWindowSize"`
		MaxStreams       string `yaml:"maxConcurrentStreams"`
	}
}

type backendSpec struct {
	MergeType        string                         `yaml:"mergeType"`
	RateLimit        struct{ Global *struct{} }     `yaml:"rateLimit"`
	ResponseOverride []struct{ Redirect *struct{} } `yaml:"responseOverride"`
	RequestBuffer    *struct{ Limit string }        `yaml:"requestBuffer"`
}

type patchSpec struct {
	Patches yaml.Node `yaml:"jsonPatches"`
}

type routeFilterSpec struct {
	Injection *struct{ Header string } `yaml:"credentialInjection"`
}

type extensionSpec struct {
	Lua, Wasm []any
	Modules   []any `yaml:"dynamicModule"`
	ExtProc   []struct {
		Mode struct{ Request struct{ Body string } } `yaml:"processingMode"`
	} `yaml:"extProc"`
}

// injectedHeader returns the header into which an HTTPRouteFilter puts a credential, "" if there is none.
func (s *spec) injectedHeader() string {
	if s.Injection == nil {
		return ""
	}
	return strings.ToLower(cmp.Or(s.Injection.Header, "authorization"))
}

// heldBody tells whether the filters of a policy may hold the body of a request, and up to which size if it says that.
func (s *spec) heldBody() (size uint32, holds bool) {
	if s.ExtAuth != nil && s.ExtAuth.Body != nil {
		return s.ExtAuth.Body.Size, true
	}
	return 0, s.sendsBody("Buffered") || len(s.Lua)+len(s.Wasm)+len(s.Modules) > 0
}

// sendsBody tells whether an external processor gets the body of a request in a mode.
func (s *spec) sendsBody(mode string) bool {
	for _, processor := range s.ExtProc {
		if processor.Mode.Request.Body == mode {
			return true
		}
	}
	return false
}

func (s *spec) hasFirewall() bool { return envoyconf.NamesFirewall(fmt.Sprint(s.Wasm, s.Modules)) }

// security is the spec of a SecurityPolicy.
type security struct {
	JWT *struct {
		Providers []struct {
			ClaimToHeaders []struct{ Header string } `yaml:"claimToHeaders"`
		}
	}
	APIKeyAuth *struct {
		ExtractFrom []struct{ Headers []string } `yaml:"extractFrom"`
		Forwarded   string                       `yaml:"forwardClientIDHeader"`
		Sanitize    bool
	} `yaml:"apiKeyAuth"`
	BasicAuth *struct {
		Forwarded string `yaml:"forwardUsernameHeader"`
	} `yaml:"basicAuth"`
	ExtAuth *struct {
		HTTP struct {
			Forwarded []string `yaml:"headersToBackend"`
		}
		Body *struct {
			Size uint32 `yaml:"maxRequestBytes"`
		} `yaml:"bodyToExtAuth"`
	} `yaml:"extAuth"`
	OIDC *struct{}
}

// checksSecrets tells whether the policy rejects wrong passwords or keys.
func (s *security) checksSecrets() bool {
	return s.BasicAuth != nil || s.APIKeyAuth != nil || s.ExtAuth != nil
}

// authentication returns the first filter that authenticates for the policy, "" if none does, and the effects of all.
func (s *security) authentication() (filter string, e *envoyconf.HeaderEffects) {
	e = &envoyconf.HeaderEffects{}
	if s.ExtAuth != nil {
		filter, e.Set = "ext_authz", slices.Clone(s.ExtAuth.HTTP.Forwarded)
	}
	if s.APIKeyAuth != nil {
		filter, e.Set = cmp.Or(filter, "api_key_auth"), append(e.Set, s.APIKeyAuth.Forwarded)
		for _, source := range s.APIKeyAuth.ExtractFrom {
			if s.APIKeyAuth.Sanitize {
				e.Removed = append(e.Removed, source.Headers...)
			}
		}
	}
	if s.BasicAuth != nil {
		filter, e.Set = cmp.Or(filter, "basic_auth"), append(e.Set, s.BasicAuth.Forwarded)
	}
	if s.OIDC != nil {
		filter = cmp.Or(filter, "oauth2")
	}
	if s.JWT != nil {
		filter = cmp.Or(filter, "jwt_authn")
		for _, provider := range s.JWT.Providers {
			for _, claim := range provider.ClaimToHeaders {
				e.Set = append(e.Set, claim.Header)
			}
		}
	}
	for _, names := range [][]string{e.Set, e.Removed} {
		for i, name := range names {
			names[i] = strings.ToLower(name)
		}
	}
	return filter, e
}
