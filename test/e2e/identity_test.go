//go:build timed

package e2e_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// claimant is a client who says who it is in some way.
type claimant struct {
	name    string
	headers []string
	// bucket is whose the charge must be; "" where the token is refused.
	bucket string
	// told is the tenant that the backend hears of.
	told string
}

// Whose bucket a request is charged to is decided by the token and by nothing else that a client can send.
func TestIdentity(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: complete})
	m.serve(t)
	acme, rival := m.newTenant(t), m.newTenant(t)
	spent := map[string]int{}
	for _, c := range slices.Concat(m.honest(t, "first", acme), m.forged(t, acme, rival), m.honest(t, "last", rival)) {
		t.Run(c.name, func(t *testing.T) {
			got, where := m.count(t, request{Path: pdftalk.path, Headers: c.headers})
			if c.bucket == "" {
				check(t, "a bad token", seen{
					Status: 401, Body: `{"detail": "a valid token is required"}`, ContentType: "application/json",
					Metadata: metadata{none, none, none}, Counted: kit.Samples{},
				}, got)
				if !strings.HasPrefix(where.Details, "jwt_authn_access_denied") {
					t.Errorf("the access log says %+v", where)
				}
				return
			}
			spent[c.bucket]++
			want := allowed(pdftalk, limits{hourly, strconv.Itoa(1000 - spent[c.bucket]), got.Limit.Reset})
			check(t, "charged to "+c.bucket, want, got)
			if told := m.backends[pdftalk.service].Calls().Tenant; told != c.told {
				t.Errorf("the backend was told of tenant %q, want %q", told, c.told)
			}
		})
	}
	if spent[acme] < 2 {
		t.Errorf("charges = %v: no bucket was charged twice", spent)
	}
}

// hourly is x-ratelimit-limit of pdftalk in complete.
const hourly = `1000, 1000;w=3600;name="pdftalk.ingest"`

func (m *mesh) honest(t *testing.T, when, tenant string) []claimant {
	t.Helper()
	return []claimant{
		{when + ": a good token", m.as(t, tenant), tenant, tenant},
		{when + ": a token without a subject", m.signed(t, m.issuer, without(claims("", in(time.Hour)), "sub")), "", ""},
	}
}

// forged are the ways to pass for somebody else, or for nobody. All come with claims in headers that Envoy must not
// believe.
func (m *mesh) forged(t *testing.T, tenant, rival string) []claimant {
	t.Helper()
	stranger := kit.Issuer(t, t.TempDir())
	lies := []string{
		"x-tenant", rival, "tenant", rival, "x-jwt-payload", rival, "x-forwarded-for", "10.1.2.3",
		"x-envoy-force-trace", "1", "decision", "ALLOWED", "x-ratelimit-decision", "ALLOWED",
	}
	good, err := m.bearer(tenant)
	if err != nil {
		t.Fatal(err)
	}
	list := []claimant{
		{"forged headers beside a good token", m.as(t, tenant), tenant, tenant},
		{"forged headers alone", nil, "", ""},
		{"no bearer", []string{"authorization", "Basic YWNtZTphY21l"}, "", ""},
		{"a stranger's token", m.signed(t, stranger, claims(rival, in(time.Hour))), "", ""},
		{"a good and a stranger's token", append(m.as(t, tenant), m.signed(t, stranger, claims(rival, in(time.Hour)))...), "", ""},
		{"expired", m.signed(t, m.issuer, claims(tenant, in(-time.Hour))), "", ""},
		{"not yet good", m.signed(t, m.issuer, with(claims(tenant, in(2*time.Hour)), "nbf", in(time.Hour))), "", ""},
		{"good for ever", m.signed(t, m.issuer, without(claims(tenant, nil), "exp")), "", ""},
		{"another audience", m.signed(t, m.issuer, with(claims(tenant, in(time.Hour)), "aud", "other")), "", ""},
		{"no audience", m.signed(t, m.issuer, without(claims(tenant, in(time.Hour)), "aud")), "", ""},
		{"another issuer", m.signed(t, m.issuer, with(claims(tenant, in(time.Hour)), "iss", "https://other.invalid")), "", ""},
		{"another subject under a good signature", bearing(forgeSubject(t, good, rival)), "", ""},
		{"no signature", bearing(good[:strings.LastIndex(good, ".")+1]), "", ""},
		{"algorithm none", bearing(forgeNone(rival, in(time.Hour))), "", ""},
		{"signed with the public key", bearing(m.forgeHMAC(rival, in(time.Hour))), "", ""},
		{"junk", bearing("junk"), "", ""},
		{"a bearer of nothing", bearing(""), "", ""},
		{"subject empty", m.signed(t, m.issuer, with(claims("", in(time.Hour)), "sub", "")), "", ""},
		{"subject is a list", m.signed(t, m.issuer, with(claims("", in(time.Hour)), "sub", []string{tenant})), "", ""},
	}
	for i := range list {
		list[i].headers = append(list[i].headers, lies...)
	}
	return list
}

// A tenant cannot get more than its bucket holds by leaving out its token or by spelling the path differently.
func TestIdentity_OneBucketForEachTenant(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: complete})
	m.serve(t)
	bearer, passed := m.as(t, m.newTenant(t)), 0
	for _, headers := range [][]string{bearer, nil} {
		for _, path := range []string{
			resumint.path, "/RESUMINT/tailor", "/resumint;x=1/tailor", "/Resumint%20/tailor", "/resumint./tailor", "/x/tailor",
		} {
			for range 4 {
				got, _ := m.count(t, request{Path: path, Headers: headers})
				if got.Reached {
					passed++
				}
			}
		}
	}
	if passed != 3 {
		t.Errorf("%d requests reached the backend, want the 3 that the bucket holds", passed)
	}
}

// minutely is x-ratelimit-limit of resumint in complete.
const minutely = `3, 3;w=180;name="resumint.tailor"`

// A client that can choose a long identity is limited like any other.
func TestIdentity_LongSubject(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: complete})
	m.serve(t)
	tenant := m.secrets.keep(strings.Repeat("long", 7000)) // about as much as Envoy accepts in a token
	got, _ := m.count(t, m.by(t, pdftalk, tenant))
	check(t, "fail_closed", allowed(pdftalk, limits{hourly, "999", got.Limit.Reset}), got)
	for _, left := range []string{"2", "1", "0"} {
		got, _ = m.count(t, m.by(t, resumint, tenant))
		check(t, "fail_open", allowed(resumint, limits{minutely, left, got.Limit.Reset}), got)
	}
	got, _ = m.count(t, m.by(t, resumint, tenant))
	check(t, "fail_open, once too often", limited(resumint, "none", got.RetryAfter, limits{minutely, "0", got.Limit.Reset}), got)
}

// A route without a limit of its own has the default limit, for all callers together, and fails closed.
func TestForgottenRoute(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: strings.Replace(complete, "burst: 100", "burst: 5", 1)})
	st := newStore(t, m.secrets)
	// The check whether it serves takes the first of the 5.
	m.serve(t, append(st.at(st.URL()), breakerStaysClosed)...)
	const daily = `5, 5;w=432000;name="default"`
	for _, left := range []string{"3", "2", "1", "0"} {
		got, where := m.count(t, request{Path: metered.path, Headers: m.as(t, m.newTenant(t), "x-pages", "400")})
		check(t, "the default policy", allowed(metered, limits{daily, left, got.Limit.Reset}), got)
		if where.Name != "about" {
			t.Errorf("it went by the route %q", where.Name)
		}
	}
	got, _ := m.count(t, m.by(t, metered, m.newTenant(t)))
	check(t, "once too often", limited(metered, "none", got.RetryAfter, limits{daily, "0", got.Limit.Reset}), got)
	st.Kill()
	m.awaitCause(t, "dial")
	got, _ = m.count(t, m.by(t, metered, m.newTenant(t)))
	check(t, "without its store", unavailable(metered, failClosed, "dial"), got)
}

func in(d time.Duration) *jwt.NumericDate { return jwt.NewNumericDate(time.Now().Add(d)) }

func claims(tenant string, until *jwt.NumericDate) map[string]any {
	return map[string]any{"iss": standin.IssuerName, "aud": standin.Audience, "sub": tenant, "exp": until}
}

func with(c map[string]any, name string, value any) map[string]any {
	c[name] = value
	return c
}

func without(c map[string]any, name string) map[string]any {
	delete(c, name)
	return c
}

func (m *mesh) signed(t *testing.T, i *standin.Issuer, c map[string]any) []string {
	t.Helper()
	text, err := i.Sign(c)
	if err != nil {
		t.Fatal(err)
	}
	return bearing(m.secrets.keep(text))
}

func bearing(text string) []string { return []string{"authorization", "Bearer " + text} }

// forgeSubject swaps the claims under somebody's signature.
func forgeSubject(t *testing.T, good, tenant string) string {
	t.Helper()
	part := strings.Split(good, ".")
	if len(part) != 3 {
		t.Fatalf("a token has %d parts, want 3", len(part))
	}
	part[1] = encoded(claims(tenant, jwt.NewNumericDate(time.Now().Add(time.Hour))))
	return strings.Join(part, ".")
}

func forgeNone(tenant string, until *jwt.NumericDate) string {
	return encoded(map[string]string{"alg": "none", "typ": "JWT"}) + "." + encoded(claims(tenant, until)) + "."
}

// forgeHMAC takes the issuer's public key for a shared secret, which a careless verifier would do as well.
func (m *mesh) forgeHMAC(tenant string, until *jwt.NumericDate) string {
	signed := encoded(map[string]string{"alg": "HS256", "typ": "JWT"}) + "." + encoded(claims(tenant, until))
	mac := hmac.New(sha256.New, m.issuer.KeySet)
	mac.Write([]byte(signed))
	return signed + "." + base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

func encoded(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // maps of texts and numbers
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// destination is where a request ends up.
type destination struct {
	Status int
	// Backend is the service that was called, Charged the endpoint whose limit it was charged to; none is nobody.
	Backend, Charged string
}

var (
	toPDFTalk  = destination{200, pdftalk.service, pdftalk.id}
	toResumint = destination{200, resumint.service, resumint.id}
	toDefault  = destination{200, resumint.service, metered.id}
	badPath    = destination{400, none, none}
	noRoute    = destination{404, none, none}
)

// No spelling of a path reaches PDFTalk without being charged to its limit, and no path reaches anything uncharged.
func TestPath(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: complete})
	m.serve(t)
	for _, c := range []struct {
		path string
		want destination
	}{
		{"/pdftalk", toPDFTalk},
		{"/pdftalk/ingest", toPDFTalk},
		{"/pdftalk/ingest?endpoint_id=default", toPDFTalk},
		{"//pdftalk/ingest", toPDFTalk},
		{"///pdftalk//ingest", toPDFTalk},
		{"/./pdftalk/ingest", toPDFTalk},
		{"/%2e/pdftalk/ingest", toPDFTalk},
		{"/resumint/../pdftalk/ingest", toPDFTalk},
		{"/resumint/%2e%2e/pdftalk/ingest", toPDFTalk},
		{"/.%2e/pdftalk/ingest", toPDFTalk},
		{"/resumint\\..\\pdftalk", toPDFTalk},
		{"/%70dftalk/ingest", toPDFTalk},
		{"/%70%64%66%74%61%6c%6B", toPDFTalk},
		{"/pdftalk/ingest;jsessionid=1", toPDFTalk},
		{"/pdftalk/../resumint/tailor", toResumint},
		{"/resumint//../pdftalk", toResumint}, // an empty segment is a segment: the result is /resumint/pdftalk
		{"/resumint/..%2fpdftalk", badPath},
		{"/resumint/..%5cpdftalk", badPath},
		{"/pdftalk%2fingest", badPath},
		{"/pdftalk%00/ingest", badPath},
		{"/pdftalk#/ingest", badPath},
		{"/PDFTalk/ingest", toPDFTalk},
		{"/about", toDefault},
		{"/%2570dftalk/ingest", noRoute},
		{"/pdftalk;/ingest", noRoute},
		{"/pdftalk%3b/ingest", noRoute},
		{"/pdftalk%20/ingest", noRoute},
		{"/pdftalk./ingest", noRoute},
		{"/pdftalker", noRoute},
		{"/..", noRoute},
		{"", noRoute},
	} {
		t.Run(c.path, func(t *testing.T) {
			if diff := cmp.Diff(c.want, m.destinationOf(t, c.path)); diff != "" {
				t.Errorf("destination (-want +got):\n%s", diff)
			}
		})
	}
}

func (m *mesh) destinationOf(t *testing.T, path string) destination {
	t.Helper()
	before := map[string]int64{}
	for name, b := range m.backends {
		before[name] = b.Calls().Requests
	}
	got, _ := m.count(t, request{Path: path, Headers: m.as(t, m.newTenant(t))})
	f := destination{Status: got.Status, Backend: none, Charged: none}
	for name, b := range m.backends {
		if b.Calls().Requests > before[name] {
			f.Backend = name
		}
	}
	for _, e := range []endpoint{pdftalk, resumint, metered} {
		if got.Counted[decided(e.id, "ALLOWED", "none", "ok")] == 1 {
			f.Charged = e.id
		}
	}
	if got.Metadata.Endpoint != f.Charged {
		t.Errorf("the access log tells of %s, the service counted %s", got.Metadata.Endpoint, f.Charged)
	}
	return f
}
