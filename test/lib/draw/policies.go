package draw

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// key is one of per, for the overrides.
type key struct {
	*attribute
	as, policy string
	// limit is the name of a limit of the policy, and form writes a new number for it.
	limit, form string
}

func (d *drawer) team() string {
	match := pick(d, "{path_prefix: /api}", "{hosts: [api.example.com]}", "[{path_prefix: /orders}, {path_prefix: /v2}]")
	d.read = append(d.read, host)
	return mapping("directory: "+team, "match: "+match, "if_invalid: "+pick(d, "deny", "skip"))
}

func (d *drawer) policy(c *Case) string {
	id := fmt.Sprint("p", len(c.Policies))
	if len(c.Teams) > 0 && d.oneIn(2) {
		id = team + "." + id
	}
	always, costsByMapping := d.rarely(6, pick(d, "admit", "admit", "deny")), d.oneIn(6)
	match := "{}"
	if always != "" || !d.oneIn(5) {
		match = d.mappings(costsByMapping && always == "")
	}
	fields := []string{
		"endpoint_id: " + id, "match: " + match, d.rarely(5, "before_auth: true"), d.rarely(12, "shadow: true"),
	}
	if d.oneIn(3) {
		fields = append(fields, "except: "+d.mappings(false))
	}
	if len(c.Policies) > 0 && (always == "admit" || d.oneIn(6)) {
		fields = append(fields, "replaces: ["+endpointID(&c.Policies[d.IntN(len(c.Policies))])+"]")
	}
	if always != "deny" {
		fields = append(fields, "metadata: {"+id+": applies}") // It shows in Envoy which policies have allowed a request.
	}
	if always != "" {
		return mapping(append(fields, "always: "+always)...)
	}
	// The longest wait decides what a denied client is told. So all periods differ by more than a test takes.
	hours := [][]int{{5, 7, 11}, {13, 17, 19}, {23, 29, 31}, {37, 41, 43}, {47, 53, 59}}[len(c.Policies)]
	limits, first := d.limits(id, hours[0], hours[1])
	fields = append(fields, limits, d.per(first, strings.Contains(match, "{id")), pick(d,
		"fail_mode: fail_closed", "fail_mode: fail_open", "fail_mode: fail_open",
		"fail_mode: fail_open"+d.rarely(4, ", fallback_rate_per_process: 1000/s")))
	if strings.Contains(limits, "max_delay") {
		return mapping(fields...)
	}
	if !costsByMapping && d.oneIn(3) {
		fields = append(fields, "cost: "+d.cost(id), d.rarely(6, "min_cost: 2"), d.rarely(6, "max_cost: 2"))
	}
	quotasOneIn := 12
	if d.isUntidy {
		quotasOneIn = 2
	}
	return mapping(append(fields,
		d.rarely(8, fmt.Sprintf("block_for: %dh", hours[2])),
		d.rarely(10, "charge: "+pick(d, "always", "where_denied")),
		d.rarely(quotasOneIn, "quota: true"+d.rarely(3, ", quota_by: [host]")), d.rarely(20, "policy_version: 2"),
		d.rarely(5, "response: "+pick(d,
			"{status: 402}", "{status: 403, body: closed}", "{status: 401, add_headers: {link: /plans}}", "{jitter: 5s}")),
	)...)
}

// finalSlash finds the place for one in the text of a path.
var finalSlash = regexp.MustCompile(`/?("?)$`)

// mappings returns the value of match or except.
func (d *drawer) mappings(haveCosts bool) string {
	var all []string
	for range pick(d, 1, 1, 2, 3) {
		var fields []string
		example := draft{}
		if !d.oneIn(3) {
			c := pick(d, d.paths...)
			if d.untidily(2) {
				c.text = finalSlash.ReplaceAllString(c.text, "/$1")
				c.example = strings.TrimSuffix(c.example, "/") + pick(d, "/", "/", "")
			}
			fields, example[path] = append(fields, c.text), c.example
		}
		for len(fields) == 0 || d.oneIn(4) {
			a := d.attribute()
			if a.field == "" || slices.ContainsFunc(fields, func(f string) bool { return strings.HasPrefix(f, a.field) }) {
				continue
			}
			c := pick(d, a.conditions...)
			if a.name != "" {
				c.text = fmt.Sprintf("{%q: %s}", a.name, c.text)
			}
			fields, example[a], d.read = append(fields, a.field+": "+c.text), c.example, append(d.read, a)
		}
		if d.untidily(8) {
			fields = append(fields[:d.IntN(len(fields)+1)], pick(d, "headers: {}", "query: {}"))
		}
		if haveCosts {
			fields = append(fields, pick(d, "", "cost: 1", "cost: 2", "cost: 3"))
		}
		all, d.examples = append(all, mapping(fields...)), append(d.examples, example)
	}
	if len(all) == 1 {
		return all[0]
	}
	return list(all)
}

func (d *drawer) attribute() *attribute {
	if d.oneIn(4) {
		return pick(d, attributes...)
	}
	return pick(d, d.topics...)
}

// limits returns the fields with the limits of a policy, and what an override needs to know of one.
func (d *drawer) limits(id string, firstHours, secondHours int) (string, key) {
	one := func(hours int) (text, form string) {
		n := pick(d, 1, 2, 3, 3, 4, 6, 10, 1000)
		switch d.IntN(3) {
		case 0:
			return fmt.Sprintf("token_bucket: {rate: 1/%dh, burst: %d}", hours, n),
				fmt.Sprintf("{rate: 1/%dh, burst: %%d}", hours)
		case 1:
			return fmt.Sprintf("sliding_window: {limit: %d, window: %dh}", n, hours), "%d"
		default:
			month := strings.ToLower(time.Now().AddDate(0, 6, 0).Month().String()) // The window does not end soon.
			return fmt.Sprintf("fixed_window: {limit: %d, window: 12mo, starts: %s%s}", n, month,
				d.rarely(4, ", start_day: 15, time_zone: Asia/Tokyo")), "%d"
		}
	}
	const running = "running: {limit: 1, for_at_most: 1h}"
	text, form := one(firstHours)
	switch d.IntN(16) {
	case 0:
		return running, key{policy: id, limit: "running", form: "%d"}
	case 1:
		text += ", " + running
	case 2: // Short waits depend on the speed of the machine, so this limit is never reached and shows no numbers.
		return "token_bucket: {rate: 1000/s}, max_delay: 1s, response: {headers: false}",
			key{policy: id, limit: id, form: "%d000/s"}
	case 3, 4, 5:
		second, _ := one(secondHours)
		text = "limits: " + list([]string{
			mapping("name: first", text), mapping("name: second", second, d.rarely(3, "counts: requests")),
		})
		return text, key{policy: id, limit: "first", form: form}
	}
	return text, key{policy: id, limit: id, form: form}
}

// per draws the keys of the policy that k describes.
func (d *drawer) per(k key, hasParam bool) string {
	var fields []string
	for range pick(d, 0, 1, 1, 1, 1, 2, 2) {
		k.attribute = pick(d, d.attribute(), d.attribute(), d.attribute(), address)
		if hasParam && d.oneIn(2) {
			k.attribute = pathParam
		}
		if k.source == "" {
			continue
		}
		source := k.source + ": true"
		if k.as = k.source; k.name != "" {
			source = fmt.Sprintf("%s: %q", k.source, k.name)
			k.as = strings.NewReplacer("-", "_", ".", "_").Replace(k.name[strings.LastIndex(k.name, ":")+1:])
		}
		options := pick(d, "", "if_missing: deny", "if_missing: share", "if_missing: skip")
		switch k.attribute {
		case address:
			options = d.rarely(3, "ipv4_prefix: 24, ipv6_prefix: 48")
		case host, pathParam:
			options = ""
		}
		if k.attribute != address {
			source += d.rarely(3, ", ignore_case: true")
		}
		fields = append(fields, k.as+": "+mapping(source, options, d.rarely(10, "shared: true")))
		d.read, d.keys = append(d.read, k.attribute), append(d.keys, k)
	}
	if fields == nil {
		return ""
	}
	return "per: " + mapping(fields...)
}

func (d *drawer) cost(id string) string {
	d.read = append(d.read, status, usage, pages)
	estimate := d.rarely(2, fmt.Sprint("estimate: ", 1+d.IntN(2)))
	if d.oneIn(3) {
		return d.pricedCost(id, estimate)
	}
	return pick(d,
		"2", "{header: x-pages}", "{header: x-pages}", "{header: x-pages, refund_header: x-used}",
		mapping("response_header: x-used", estimate, d.rarely(4, "times: 2")),
		mapping("response_metadata: "+pick(d, `"llm:tokens"`, `{"llm:tokens": 2, "llm:cached": 1}`), estimate),
		mapping("response_status: "+pick(d, "[401, 403]", "[4xx]", "[5xx]"), estimate, d.rarely(3, "reset_status: [200]")),
		mapping("response_status: "+pick(d, "[429]", "[402, 429]")),
	)
}

// pricedCost draws a sum, with prices for some values of the keys of a policy.
func (d *drawer) pricedCost(id, estimate string) string {
	d.read = append(d.read, cached)
	source, whole, part, final := "response_header", "x-used", "x-cached", ""
	if d.oneIn(2) {
		source, whole, part = "response_metadata", "llm:tokens", "llm:cached"
		final = d.rarely(2, `final: "llm:done"`)
	}
	sum := func() string {
		ofWhole, ofPart := pick(d, "0", "0.5", "1", "2"), pick(d, "0", "0.3", "3")
		return fmt.Sprintf("%s: {%q: %s, %q: %s}", source, whole, ofWhole, part, ofPart)
	}
	var entries []string
	for _, k := range d.keys {
		for i := 0; k.policy == id && i < 2; i++ {
			entries = append(entries, mapping(d.when(k), sum(), d.rarely(2, fmt.Sprint("estimate: ", 1+d.IntN(3)))))
		}
	}
	prices := ""
	if entries != nil {
		prices = "prices: " + list(entries)
	}
	return mapping(sum(), estimate, d.rarely(2, fmt.Sprintf("included: {%q: %q}", part, whole)), final, prices)
}

// when draws the field when for a key.
func (d *drawer) when(k key) string {
	value := fmt.Sprintf("%q", strings.Trim(pick(d, k.values...), `"`))
	if k.attribute == address {
		value = pick(d, address.conditions...).text
	} else if d.untidily(2) {
		value = list([]string{value, pick(d, `""`, `""`, `" "`)})
	}
	return "when: {" + k.as + ": " + value + "}"
}

func (d *drawer) override() string {
	if len(d.keys) == 0 || d.oneIn(8) {
		return mapping("when: {client_address: "+pick(d, address.conditions...).text+"}", "always: "+pick(d, "admit", "deny"))
	}
	k := pick(d, d.keys...)
	when := d.when(k)
	effect := fmt.Sprintf("policy: %s, limits: {%s: "+k.form+"}", k.policy, k.limit, pick(d, 0, 1, 5, 8, 20))
	if d.oneIn(2) {
		effect = d.rarely(2, "policy: "+k.policy+", ") +
			pick(d, "always: admit", "always: deny", "always: deny, response: {status: 403}")
	}
	return mapping(when, effect, d.rarely(5, "until: "+pick(d, "2020-01-01", "2099-01-01")))
}
