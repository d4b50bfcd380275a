package policy_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestParse_ShowsWhereTheNameOfAKeyGoes(t *testing.T) {
	parsePer := func(per string) error {
		_, err := policy.Parse("p.yaml", []byte("{domain: d, policies: [{endpoint_id: a, match: {path: '/{id}'}, per: "+
			per+", token_bucket: {rate: 1/s}, fail_mode: fail_open}]}"))
		return err
	}
	for per, want := range map[string]string{
		"{header: x-tenant}":                   "{tenant: {header: x-tenant}}",
		"{if_missing: skip, header: x-tenant}": "{tenant: {header: x-tenant}}",
		"{jwt_claim: sub}":                     "{user: {jwt_claim: sub}}",
		"{jwt_claim: [org, id]}":               "{user: {jwt_claim: sub}}",
		"{query: key}":                         "{key: {query: api_key}}",
		"{cookie: session}":                    "{session: {cookie: session}}",
		"{path_param: id}":                     "{item: {path_param: id}}",
		"{metadata: 'a:b'}":                    `{user: {metadata: "namespace:key"}}`,
		"{client_address: true}":               "{client: client_address}",
		"{mtls_identity: true}":                "{caller: mtls_identity}",
		"{host: true}":                         "{site: host}",
	} {
		err := parsePer(per)
		if err == nil || !strings.HasSuffix(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("per: %s: got %v, want one error that shows %s", per, err, want)
		}
		if err := parsePer(want); err != nil {
			t.Errorf("the example %s is invalid: %v", want, err)
		}
	}
	for _, per := range []string{"{host: host}", "{header: {header: x-a}}", "{query: client_address}"} {
		if err := parsePer(per); err != nil {
			t.Errorf("a key cannot have the name of a source: %v", err)
		}
	}
}
