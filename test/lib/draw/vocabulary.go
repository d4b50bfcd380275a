package draw

// attribute is a part of a request or of its response.
type attribute struct {
	// field is where a mapping of match has it, and source what a key calls it.
	field, source, name string
	conditions          []condition
	// values are as a client sends them. Claims and metadata are JSON, and a line break repeats a header. $uuid and
	// $number stand for a new value each time.
	values []string
}

// condition is YAML for a policy, and a value that meets it.
type condition struct{ text, example string }

const (
	safari = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/605.1.15 (KHTML, like Gecko) " +
		"Version/17.4 Safari/605.1.15"
	chrome = "Mozilla/5.0 (Linux; Android 10; K) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/124.0.0.0 " +
		"Mobile Safari/537.36"
	applebot = safari + " (Applebot/0.1; +http://www.apple.com/go/applebot)"
	gptbot   = "Mozilla/5.0 AppleWebKit/537.36 (KHTML, like Gecko; compatible; GPTBot/1.2; +https://openai.com/gptbot)"
	someUUID = "0b9e6c1a-52f4-4c7e-9d13-7a40e8b2f655"
)

// Where the proxy has the payload of a JWT, and the value of the header x-tier.
const (
	PayloadMetadata = "envoy.filters.http.jwt_authn:payload:"
	TierMetadata    = "auth:tier"
)

var (
	method = &attribute{
		field:      "methods",
		conditions: []condition{{"[POST]", "POST"}, {"[GET]", "HEAD"}, {"[GET, DELETE]", "GET"}, {"[OPTIONS]", "OPTIONS"}},
		values:     []string{"GET", "GET", "GET", "POST", "POST", "HEAD", "DELETE", "OPTIONS"},
	}
	host = &attribute{
		field: "hosts", source: "host",
		conditions: []condition{
			{"[api.example.com]", "api.example.com"},
			{`["*.example.com"]`, "eu.api.example.com"},
			{`[example.org, "*.example.org"]`, "example.org"},
		},
		values: []string{
			"api.example.com", "api.example.com:8443", "API.Example.com", "api.example.com.", "example.com",
			"shop.example.org", "t$number.example.org", "notexample.org",
		},
	}
	address = &attribute{
		field: "client_address", source: "client_address",
		conditions: []condition{
			{"[10.0.0.0/8]", "10.1.2.3"},
			{`[192.0.2.0/25, "::1"]`, "192.0.2.7"},
			{"198.51.100.23", "198.51.100.23"},
			{`["2001:db8:1::/48"]`, "2001:db8:1:a::1"},
			{`["2001:db8::/33", 172.16.0.0/12]`, "2001:db8:2::9"},
		},
		values: []string{
			"192.0.2.7", "192.0.2.8", "192.0.2.200", "198.51.100.23", "10.1.2.3", "172.20.0.4", "2001:db8:1:a::1",
			"2001:db8:1:a::2", "2001:db8:1:b::1", "2001:db8:8000::1", "64:ff9b::c000:207",
		},
	}
	identity = &attribute{source: "mtls_identity", values: Identities}
	// path has the example of a condition, in which $id stands for the value of pathParam.
	path      = &attribute{}
	pathParam = &attribute{source: "path_param", name: "id", values: []string{
		"$uuid", "$uuid", "$uuid", "$number", "$number", "7", "007", "0", "acme", "Acme", "archive", "v1.2_rc-3",
		"cus_N$number", "ann%40example.com",
	}}
	// The backend answers as these headers tell it.
	status = &attribute{source: "header", name: "x-status", values: []string{"200", "200", "401", "404", "429", "500"}}
	cached = &attribute{source: "header", name: "x-cached", values: []string{"0", "1", "2", "50"}}
	usage  = &attribute{source: "header", name: "x-used", values: []string{"0", "1", "2", "3", "1.5", "40"}}
	pages  = &attribute{source: "header", name: "x-pages", values: []string{"1", "1", "2", "3", "0", "02", "50", "many"}}

	claimValues = []string{
		`"paid"`, `"trial-7"`, `"admin"`, `"$uuid"`, `"auth0|$number"`, `"Zoë \"Z\""`, `""`, `42`, `$number`, `1000000`,
		`-1`, `4.5`, `true`, `false`, `null`, `[]`, `["paid"]`, `["user", "admin"]`, `["trial-7", 42]`, `[true]`,
		`[["admin"]]`, `[{"name": "admin"}]`, `{"name": "admin"}`,
	}
	claimConditions = []condition{
		{"paid", `"paid"`},
		{"admin", `["user", "admin"]`},
		{"[paid, 42]", "42"},
		{"1000000", "1000000"},
		{"true", "true"},
		{`{wildcard: "*"}`, "42"},
		{`{wildcard: "trial-*"}`, `"trial-7"`},
		{`{wildcard: "*ADM*", ignore_case: true}`, `["admin"]`},
		{`{wildcard: "4*"}`, "42"},
	}
)

// Identities are those that the certificates of clients have.
var Identities = []string{"spiffe://shop/ns/web/sa/default", "spiffe://shop/ns/jobs/sa/cron"}

// attributes are those that a condition or a key can read, besides the path.
var attributes = []*attribute{
	method, host, address, identity,
	{
		"headers", "header", "x-tenant",
		[]condition{
			{"acme", "acme"},
			{"[globex, 7]", "7"},
			{`{wildcard: "*"}`, "acme"},
			{`{wildcard: "ac*"}`, "acme"},
			{someUUID, someUUID},
		},
		[]string{"acme", "globex", "Acme", "7", "007", "$uuid", "$uuid", someUUID, "ann@example.com", "acme\nglobex", "ACME"},
	},
	{
		"headers", "header", "x-features",
		[]condition{{"export", "export"}, {"[beta, export]", "beta, export"}, {`{wildcard: "*port"}`, "export"}},
		[]string{"export", "beta", "beta, export", "beta,export", "exports", "beta\nexport"},
	},
	{
		"headers", "header", "user-agent",
		[]condition{
			{`{wildcard: "*bot*", ignore_case: true}`, gptbot},
			{`{wildcard: "kube-probe/*"}`, "kube-probe/1.31"},
			{`{wildcard: "Mozilla/5.0 (Macintosh; Intel Mac OS X *) AppleWebKit/* (KHTML, like Gecko) *Applebot*"}`, applebot},
			{`{wildcard: "*Android*Mobile*"}`, chrome},
			{`"` + safari + `"`, safari},
			{"curl/8.5.0", "curl/8.5.0"},
		},
		[]string{safari, safari, chrome, applebot, gptbot, "curl/8.5.0", "kube-probe/1.31"},
	},
	// Its value is that of the JWT, if the request has one.
	{
		"headers", "header", "authorization",
		[]condition{{`{wildcard: "Bearer *"}`, ""}, {`{wildcard: "*"}`, ""}},
		[]string{""},
	},
	{
		"query", "query", "format",
		[]condition{
			{"pdf", "pdf"},
			{"[pdf, ps]", "ps"},
			{"text/csv", "text%2Fcsv"},
			{`{wildcard: "text/*"}`, "text/csv"},
			{`"a b"`, "a+b"},
		},
		[]string{"pdf", "PDF", "%70df", "ps", "text%2Fcsv", "text/csv", "image%2Fpng", "a%20b", "", "pdf&format=csv"},
	},
	{
		"query", "query", "api_key",
		[]condition{{`{wildcard: "sk_test_*"}`, "sk_test_51Hq"}, {`{wildcard: "*"}`, "demo"}, {"demo", "demo"}},
		[]string{"demo", "sk_test_51Hq", "sk_live_$number", "$uuid", "$number", "dGVzdA%3D%3D", "ann%40example.com"},
	},
	{"", "cookie", "sid", nil, []string{"$uuid", "$uuid", "dGVzdA==", "s%3A$number.sig", "v2,ann", "demo"}},
	{"claims", "jwt_claim", "plan", claimConditions, claimValues},
	{"claims", "jwt_claim", "org.id", claimConditions, claimValues},
	{"claims", "jwt_claim", "uid", claimConditions, []string{`"$uuid"`, `"auth0|$number"`, `$number`, `"admin"`}},
	{"metadata", "metadata", PayloadMetadata + "groups", claimConditions, claimValues},
	{
		"metadata", "metadata", TierMetadata,
		[]condition{{"gold", `"gold"`}, {"[gold, tools/call]", `"tools/call"`}, {`{wildcard: "tools/*"}`, `"tools/list"`}},
		[]string{`"gold"`, `"Gold"`, `"tools/call"`, `"tools/list"`, `"$number"`},
	},
}

// pathFamilies have paths that overlap.
var pathFamilies = [][]condition{
	{
		{"path_prefix: /api", "/api/items/$id"},
		{"path: /api/status", "/api/status"},
		{"path_prefix: /api/export", "/api/export/$id"},
		{`path: "/api/users/{id}"`, "/api/users/$id"},
		{`path: "/api/v1/workspaces/{id}/assistants/messages"`, "/api/v1/workspaces/$id/assistants/messages"},
	},
	{
		{`path: "/orders/{id}"`, "/orders/$id"},
		{`path: "/orders/archive/{id}"`, "/orders/archive/$id"},
		{`path_prefix: "/orders/{id}/items"`, "/orders/$id/items/3"},
		{"path: /orders", "/orders"},
		{`path: "/orders/{id}:cancel"`, "/orders/$id:cancel"},
	},
	{
		{`path: "/{file...}.css"`, "/assets/$id/site.css"},
		{`path: "/v2/{id...}/manifests/{ref}"`, "/v2/library/$id/manifests/latest"},
		{`path_prefix: "/{id...}/-/raw"`, "/group/$id/-/raw/main/site.css"},
		{`path: "/v2/{id}/tags"`, "/v2/$id/tags"},
		{"path_prefix: /v2", "/v2/"},
	},
	{
		{"path: /login", "/login"},
		{"path: /", "/"},
		{"path_prefix: /", "/about"},
		{"path: /Health/", "/Health/"},
		{`path: "/login/{id}.json"`, "/login/$id.json"},
	},
}
