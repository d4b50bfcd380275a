package console

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func openNames(t *testing.T, file, content string) (*Names, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), file)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return OpenNames(path)
}

func tenantPolicies(t *testing.T) *policy.Set {
	t.Helper()
	set, err := policy.Parse("shop.yaml", []byte(`{domain: shop, overrides: [{policy: api, when: {plan: pro}, limits: {api: 9}}],
		policies: [{endpoint_id: api, per: {plan: {header: x-plan, shared: true}, tenant: {header: x-tenant}},
		sliding_window: {limit: 1, window: 1h}, fail_mode: fail_open}]}`))
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func TestNames_ReadPlainLinesAndWhatSpreadsheetsSave(t *testing.T) {
	t.Parallel()
	set := tenantPolicies(t)
	utf16 := func(order unicode.Endianness, text string) string {
		encoded, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(text)
		return encoded
	}
	for _, c := range []struct{ file, content, tenant, want string }{
		{"a.txt", "t-1\tAcme, Inc; \"A\"\nt-2\n", "t-1", `Acme, Inc; "A"`},
		{"a.txt", "CN=a,O=b\nCN=c,O=d\n", "CN=a,O=b", "CN=a,O=b"},
		{"a.txt", "t-1\nt-1,old\nt-2\n", "t-1", "t-1"},
		{"a.csv", "plan=pro\ttenant=t-1\n", "t-1", "plan=pro tenant=t-1"},
		{"a.txt", "t-1,Acme\nt-2,Globex", "t-1", "Acme"},
		{"a.csv", "t-1, Acme\nt-2\nt-3\n", "t-1", "Acme"},
		{"a.csv", "\ufeff\"t-1\",\"Acme, \"\"A\"\"\"\r\n,\r\n", "t-1", `Acme, "A"`},
		{"a.csv", "\"t,1\"\r\n", "t,1", "t,1"},
		{"a.csv", "t-1,\"Acme\r\nInc\"\r\n", "t-1", "Acme Inc"},
		{"a.csv", "Kunde;Firma\rt-1;Acme, Inc\rt-2;Globex, Ltd\r", "t-1", "Acme, Inc"},
		{"a.csv", "t-1;Acme, Inc\n", "t-1", "Acme, Inc"},
		{"a.csv", "t-1,Acme; Inc\nt-2,Globex\n", "t-1", "Acme; Inc"},
		{"a.csv", "t-1\n12\" pipe\n", `12" pipe`, `12" pipe`},
		{"a.csv", "\"t-2\nt-1\n", "t-1", "t-1"},
		{"a.csv", "sep=|\nt-1|Acme\n", "t-1", "Acme"},
		{"a.csv", "t-1;Müller\r\n", "t-1", "Müller"},
		{"a.txt", "t-1\t\"Big\" Acme\t2020\nCN=a,O=b\nCN=c,O=d\n", "t-1", `"Big" Acme`},
		{"a.txt", utf16(unicode.LittleEndian, "Customers\t\r\nname\tid\r\n\"Acme\r\nInc\"\tt-1\r\n"), "t-1", "Acme Inc"},
		{"a.csv", "Customers,,\n,,\nName,ID,Since\nAcme,t-1,2020\n", "t-1", "Acme"},
		{"a.csv", "plan,Tenant,customer_name\npro,t-1,Acme\n", "t-1", "Acme"},
		{"a.csv", "tenant,plan,company\nt-1,pro,Acme\n", "t-1", "Acme"},
		{"a.csv", "id;Plan;Firma\nt-1;pro;Acme\n", "t-1", "Acme"},
		{"a.csv", "t-0,Plan\nt-1,Acme\n", "t-1", "Acme"},
		{"a.txt", "\"t-1\"\t\"Acme \"\"A\"\"\"\n", "t-1", `Acme "A"`},
		{"a.txt", "\"t-1\"\tAcme\n", `"t-1"`, "Acme"},
		{"a.txt", "tenant='t 1' plan=pro\tAcme\n", "t 1", "Acme"},
		{"a.csv", "c2VjcmV0==,Acme\n", "c2VjcmV0==", "Acme"},
		{"a.txt", utf16(unicode.LittleEndian, "id\tname\r\nt-1\t\"Müller, Inc\"\r\n"), "t-1", "Müller, Inc"},
		{"a.csv", utf16(unicode.BigEndian, "t-1;Müller\r\n"), "t-1", "Müller"},
	} {
		names, err := openNames(t, c.file, c.content)
		if err != nil {
			t.Errorf("%q: %v", c.content, err)
			continue
		}
		entries := []policy.Entry{{Key: policy.RouteKey, Value: "api"}, {Key: "plan", Value: "pro"}, {Key: "tenant", Value: c.tenant}}
		hash := top.Hash(evaluator.Lookup(set.Domain("shop"), entries)[0].Key())
		if got, _ := names.Find(set, summary.Query{Domain: "shop", Policy: "api"}, hash); got.Name != c.want {
			t.Errorf("%q names the client %q, want %q", c.content, got.Name, c.want)
		}
	}
}

func TestNames_GiveTheColumnsOfAHeaderToALookup(t *testing.T) {
	t.Parallel()
	domain := tenantPolicies(t).Domain("shop")
	for _, content := range []string{"name,id,plan\nAcme,t-1,pro\n", "Plan,Tenant,Label\npro,t-1,Acme\n"} {
		names, err := openNames(t, "a.csv", content)
		if err != nil {
			t.Fatal(err)
		}
		client, _ := names.labelled("acme")
		in := clientInquiry(domain, client.keysIn(domain))
		if len(in.calls) != 1 || in.calls[0].descriptors[0][1].Value != "pro" || in.calls[0].descriptors[0][2].Value != "t-1" {
			t.Errorf("%q gives %+v", content, in)
		}
	}
}

func TestNames_RejectWhatTheyWouldMisread(t *testing.T) {
	t.Parallel()
	for content, want := range map[string]string{
		"t-1,\"Acme\nsk-secret,Globex\n": "line 1", "t\x00-\x001\x00": "save the file as CSV in UTF-8", "PK\x03\x04\x00": "line 1 has a character that is not UTF-8",
		"t-1;Acme\rsk-secret;M\xfcller\r": "line 2 has a character that is not UTF-8, as in a file in Windows-1252",
		"\ufeffsk-secret;M\xfcller\n":     "line 1 has a character that is not UTF-8",
		"t-1,The \"Big\" Acme\n":          "put the cell between quotes",
	} {
		if _, err := openNames(t, "a.csv", content); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want an error with %q", content, err, want)
		}
	}
}

func TestNames_RefuseAFileThatIsTooLargeAndKeepTheLastValidOne(t *testing.T) {
	t.Parallel()
	names, err := openNames(t, "a.csv", "t-1,Acme\n")
	if err != nil {
		t.Fatal(err)
	}
	// The file is sparse, and all its NULs would cause another error if they were read.
	if err := errors.Join(os.Truncate(names.path, maxNamesBytes+1), os.Chtimes(names.path, time.Time{}, time.Unix(1, 0))); err != nil {
		t.Fatal(err)
	}
	if warning := names.Warning(nil, nil); !strings.Contains(warning, "larger than 256 MiB") {
		t.Errorf("the warning is %q", warning)
	}
	if _, isKept := names.labelled("acme"); !isKept {
		t.Error("the last valid file is forgotten")
	}
	for _, path := range []string{names.path, "/dev/zero"} {
		if _, err := OpenNames(path); !errors.Is(err, errTooLarge) {
			t.Errorf("%s: got %v", path, err)
		}
	}
}

func TestNames_ReadACorrectedFileThatHasTheOldTime(t *testing.T) {
	t.Parallel()
	names, err := openNames(t, "a.csv", "t-1,Acme\n")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		content string
		isValid bool
	}{{"t-2,\"Globex\n", false}, {"t-2,Globex\n", true}} {
		if err := errors.Join(os.WriteFile(names.path, []byte(c.content), 0o600), os.Chtimes(names.path, time.Time{}, time.Unix(1, 0))); err != nil {
			t.Fatal(err)
		}
		warning := names.Warning(nil, nil)
		if _, isKnown := names.labelled("globex"); isKnown != c.isValid || (warning == "") != c.isValid {
			t.Errorf("%q: the client is known: %t, and the warning is %q", c.content, isKnown, warning)
		}
	}
}

func TestNames_FindEachOfManyRowsAndNoOther(t *testing.T) {
	t.Parallel()
	set, content := tenantPolicies(t), "name,tenant\n"
	for i := range 3000 {
		content += fmt.Sprintf("Company %d,t-%[1]d\n", i)
	}
	names, err := openNames(t, "a.csv", content+`"The ""Last""",t-0`)
	if err != nil {
		t.Fatal(err)
	}
	for tenant, want := range map[string]string{"t-0": `The "Last"`, "t-1023": "Company 1023", "t-2999": "Company 2999", "t-3000": ""} {
		entries := []policy.Entry{{Key: policy.RouteKey, Value: "api"}, {Key: "plan", Value: "a"}, {Key: "tenant", Value: tenant}}
		hash := top.Hash(evaluator.Lookup(set.Domain("shop"), entries)[0].Tokens.Key)
		if c, _ := names.Find(set, summary.Query{Domain: "shop", Policy: "api"}, hash); c.Name != want {
			t.Errorf("%s is %q, want %q", tenant, c.Name, want)
		}
	}
}
