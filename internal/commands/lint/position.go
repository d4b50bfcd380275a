package lint

import (
	"cmp"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

var (
	caching     = ofKinds(envoyconf.Caching)
	signing     = ofKinds(envoyconf.Signing)
	addingCORS  = ofKinds([]string{"cors"})
	transcoding = ofKinds([]string{"grpc_json_transcoder"})
	shedding    = ofKinds([]string{"admission_control"})
)

// position finds filters of the user's that defeat a stage from where they stand, or that the stage disturbs.
func (l *linter) position(r *route, s stage, where string) {
	for _, f := range r.filters[:s.position] {
		if caching.MatchString(typeOf(f)) {
			l.fail("position/ahead", where, s.filter+" is behind the cache "+f.GetName()+
				", so the requests that it handles are not limited, and pass in an outage")
		}
		if header := signedHeader(f); header != "" && s.readsHeader(header) {
			l.warn("position/ahead", where, f.GetName()+" replaces the header "+header+" before "+s.filter+
				" reads it, so the policies see the backend's credential")
		}
	}
	if s.name == match.Late {
		l.behindLateStage(r, s, where)
		l.sideEffects(r, s, where)
	}
}

// signedHeader returns the header into which a filter puts a signature or a credential, "" if it does not.
func signedHeader(f *hcmv3.HttpFilter) string {
	if !signing.MatchString(typeOf(f)) {
		return ""
	}
	fields := &structpb.Struct{}
	_ = f.GetTypedConfig().UnmarshalTo(fields) // It stays empty if the configuration is elsewhere.
	credential := fields.GetFields()["credential"].GetStructValue().GetFields()
	config := cmp.Or(credential["typed_config"], credential["typedConfig"]).GetStructValue().GetFields()
	return strings.ToLower(cmp.Or(config["header"].GetStringValue(), "authorization"))
}

// readsHeader tells whether a stage sends a header as the filters ahead of it have left it.
func (s stage) readsHeader(name string) bool {
	return slices.ContainsFunc(s.request.source.GetActions(), func(a *routev3.RateLimit_Action) bool {
		return strings.EqualFold(a.GetRequestHeaders().GetHeaderName(), name)
	})
}

// behindLateStage finds filters that belong ahead of it.
func (l *linter) behindLateStage(r *route, s stage, where string) {
	isBehindBarrier := false
	for _, f := range r.filters[s.position+1:] {
		problem := s.filter + " is in front of " + f.GetName()
		switch kind := typeOf(f); {
		case caching.MatchString(kind) || signing.MatchString(kind):
			isBehindBarrier = true
		case addingCORS.MatchString(kind):
			l.warn("position/behind", where, problem+", so its 429 and 503 have no CORS headers")
		case transcoding.MatchString(kind):
			l.warn("position/behind", where, problem+", so a request that has a route only after transcoding is not limited")
		case isBehindBarrier && (authenticates(f) || mayAuthenticate(f)):
			l.warn("position/behind", where, problem+", so it does not see the headers or metadata which that sets")
		}
	}
}

// sideEffects finds filters that get in the way of a stage on either side of it.
func (l *linter) sideEffects(r *route, s stage, where string) {
	for _, f := range r.filters {
		if shedding.MatchString(typeOf(f)) && l.mayFailClosed(s) {
			l.warn("position/shedding", where, "in an outage, "+f.GetName()+
				" takes the 503s of fail_closed for failures of the backend, and rejects other requests too")
		}
		if r.mentions(f, ".custom_response.redirect_policy.") {
			l.warn("position/error-page", where, f.GetName()+" fetches an error page as a second request, which counts too")
		}
	}
}

func (l *linter) mayFailClosed(s stage) bool {
	if l.set == nil || l.set.Domain(s.domain) == nil {
		return true
	}
	return failModes(l.set.Domain(s.domain), s.name, "")[limit.FailClosed] != ""
}
