package envoyconf

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// While a ratelimit filter waits for the service, Envoy keeps the body that arrives, and stops reading when its buffer
// is full. It never rejects that part for its size. So a later filter that holds the whole body gets more than its
// limit allows, or waits for ever for the rest. A limit that a filter ahead of the call applies still holds.

// The words in which generate and lint report that.
const (
	LiftedLimitProblem = "a larger body can pass, or hang, in place of getting 413"
	BodyReference      = generateReference + "#request-bodies"
)

// hold says how a filter keeps the body of a request until it is complete.
type hold struct {
	// limit is the size in bytes that it is configured to accept. It is 0 if only Envoy's buffer bounds the body.
	limit     uint64
	isCertain bool
}

// holdOf returns nil if a filter lets the body pass as it arrives. OnRoute has the route's settings for it, if any.
func holdOf(c Config, onRoute *yaml.Node) *hold {
	var holds bool
	switch c.Kind {
	case "buffer":
		return &hold{sizeOf(cmp.Or(Get(onRoute, "buffer"), c.Fields)), c.Fields != nil}
	case "ext_authz":
		body := cmp.Or(Get(onRoute, "check_settings", "with_request_body"), Get(c.Fields, "with_request_body"))
		if body == nil || IsTrue(body, "allow_partial_message") ||
			IsTrue(onRoute, "check_settings", "disable_request_body_buffering") {
			return nil
		}
		return &hold{sizeOf(body), true}
	case "ext_proc":
		mode := cmp.Or(Get(onRoute, "overrides", "processing_mode"), Get(c.Fields, "processing_mode"))
		holds = HasValue(Items(Get(mode, "request_body_mode")), "BUFFERED", "2")
		if !holds && IsTrue(c.Fields, "allow_mode_override") {
			return &hold{}
		}
	case "lua":
		return holdOfLua(c.Fields, onRoute)
	case "dynamic_modules", "golang", "wasm":
		return &hold{}
	case "aws_lambda":
		holds = true
	case "aws_request_signing":
		holds = !IsTrue(cmp.Or(Get(onRoute, "aws_request_signing"), c.Fields), "use_unsigned_payload")
	case "grpc_http1_bridge":
		if IsTrue(c.Fields, "upgrade_protobuf_to_grpc") { // Only for some content types.
			return &hold{}
		}
	case "json_to_metadata", "thrift_to_metadata":
		holds = Get(cmp.Or(onRoute, c.Fields), "request_rules") != nil
	case "transform":
		holds = Get(cmp.Or(onRoute, c.Fields), "request_transformation") != nil
	}
	if !holds {
		return nil
	}
	return &hold{isCertain: true}
}

func sizeOf(config *yaml.Node) uint64 {
	n := Get(config, "max_request_bytes")
	size, _ := strconv.ParseFloat(cmp.Or(GetText(n, "value"), GetText(n)), 64) // Envoy rejects any other text.
	return uint64(size)
}

var (
	luaComment = regexp.MustCompile(`(?s:--\[\[.*?\]\])|--.*`)
	luaHandler = regexp.MustCompile(`function\s+envoy_on_`)
	luaBody    = regexp.MustCompile(`:\s*body\s*\(`)
)

// holdOfLua looks for the call that waits for the whole body. Outside envoy_on_request, it may be for a response.
func holdOfLua(config, onRoute *yaml.Node) (h *hold) {
	config = cmp.Or(Get(onRoute, "source_code"), Get(config, "source_codes", GetText(onRoute, "name")), config)
	if config == nil || hasCodeElsewhere(config) {
		h = &hold{}
	}
	for _, script := range scriptsOf(config) {
		parts := luaHandler.Split(luaComment.ReplaceAllString(script.Value, ""), -1)
		i := slices.IndexFunc(parts, func(part string) bool { return strings.HasPrefix(part, "request") })
		switch {
		case i < 0:
		case luaBody.MatchString(parts[i]) && Get(config, "source_codes") == nil:
			return &hold{isCertain: true}
		case luaBody.MatchString(parts[0] + parts[i]):
			h = &hold{}
		}
	}
	return h
}

// liftedBodyLimits finds the filters that hold a body behind a stage, unless one ahead of that has a limit as strict.
func (c Chain) liftedBodyLimits() (harms []Harm) {
	if c.IsForUpgrades {
		return nil
	}
	for _, v := range hostsOrAny(c.Routes) {
		for _, route := range v.routes.all {
			if route.node != nil && Get(route.node, "route") == nil {
				continue // Envoy makes no call for a redirect or a direct response.
			}
			for _, h := range c.liftedOn(v, route) {
				if !slices.Contains(harms, h) {
					harms = append(harms, h)
				}
			}
		}
	}
	return harms
}

func (c Chain) liftedOn(v *virtualHost, route *matcher) (harms []Harm) {
	var (
		isBehind bool
		// next is the first filter of the user's behind the stage, and decompressor one there that makes a body larger.
		next, decompressor *Filter
		// limitAhead is 0 if no filter ahead of the stage has one.
		limitAhead uint64
		anyHold    *hold
	)
	for _, f := range c.Filters {
		onRoute, isOn := v.settings(route, f)
		if f.isGenerated {
			isBehind = isBehind || f.isStage && isOn
			continue
		}
		if isBehind {
			next = cmp.Or(next, f)
		}
		if mayBeOn := isOn || route.node == nil && isBehind; !mayBeOn {
			continue
		}
		for _, config := range f.configs {
			h, isAlwaysRun := holdOf(config, onRoute), isOn && f.own.Kind == config.Kind
			switch anyHold = cmp.Or(anyHold, h); {
			case isBehind && decompressesRequests(config):
				decompressor = f
			case isBehind && limitAhead == 0 && config.Kind == "grpc_json_transcoder":
				harms = append(harms, floodedTranscoder(f, cmp.Or(onRoute, config.Fields))...)
			case h == nil:
			case !isBehind && isAlwaysRun && h.limit > 0:
				limitAhead = min(h.limit, cmp.Or(limitAhead, h.limit))
			case isBehind && (limitAhead == 0 || 0 < h.limit && h.limit < limitAhead):
				h.isCertain = h.isCertain && isAlwaysRun
				harms = append(harms, h.harm(f, next))
			}
		}
	}
	if decompressor != nil && anyHold != nil {
		harms = slices.Insert(harms, 0, anyHold.lifted("the filter "+decompressor.Name+" makes the body of a request larger",
			"move the filter "+decompressor.Name+" ahead of "+next.Name))
	}
	return harms
}

// floodedTranscoder describes a transcoder behind a stage. Without a size limit, it rejects a body only if it gets
// more than Envoy's buffer holds at a time.
func floodedTranscoder(f *Filter, config *yaml.Node) []Harm {
	if Get(config, "max_request_body_size") != nil {
		return nil
	}
	return []Harm{{
		Problem: "the filter " + f.Name + " gets all of a body that has arrived while the limits have paused the request, " +
			"so it can answer 413 to a large one that it has accepted in parts",
		Remedy: "set max_request_body_size in " + f.Name + " to the largest size that you accept",
	}}
}

func decompressesRequests(c Config) bool {
	enabled := Get(c.Fields, "request_direction_config", "common_config", "enabled")
	return c.Kind == "decompressor" && (enabled == nil || IsTrue(enabled, "default_value"))
}

// harm describes a filter that holds the body behind a stage, which stands directly ahead of next.
func (h hold) harm(f, next *Filter) Harm {
	problem, size := "the filter "+f.Name+" holds the body of a request", "the largest size that you accept"
	if !h.isCertain {
		problem = "the filter " + f.Name + " may hold the body of a request"
	}
	if h.limit > 0 {
		problem, size = fmt.Sprintf("%s, up to %d bytes,", problem, h.limit), fmt.Sprint(h.limit)
	}
	return h.lifted(problem,
		"on the routes concerned, put a buffer filter with max_request_bytes of "+size+" ahead of "+next.Name)
}

// lifted completes a harm. Without a limit in the file, it only concerns bodies that would have failed anyway.
func (h hold) lifted(problem, remedy string) Harm {
	return Harm{
		Problem:   problem + " after the limits have paused it, so " + LiftedLimitProblem,
		Remedy:    remedy + ", and generate again. See " + BodyReference + ", also for Istio and Envoy Gateway",
		IsCertain: h.isCertain && h.limit > 0,
	}
}
