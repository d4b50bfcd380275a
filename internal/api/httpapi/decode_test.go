package httpapi

import (
	"reflect"
	"testing"
)

func TestDecode_NamesTheInvalidFieldAndNoTextOfTheClient(t *testing.T) {
	run(t, func(f *fixture) {
		for _, c := range []struct{ operation, sent, field string }{
			{"check", body("api", `"cost":-1`), "descriptors.cost"},
			{"report", body("api", `"cost":"1"`), "descriptors.cost"},
			{"release", `{"slot_id":1.5}`, "slot_id"},
			{"finish", `{"status":true}`, "status"},
			{"check", `{"DOMAIN":1}`, "domain"},
			{"check", `{"descriptors":[{},{"entries":[{"key":1}]}]}`, "descriptors.entries.key"},
			{"check", `{"request":{"claims":{"` + identity + `":1e999}}}`, "request.claims"},
			{"finish", `{"usage":{"` + identity + `":{"status":1e999}}}`, "usage"},
		} {
			f.post(c.operation, c.sent, 400, `"`+c.field+" has the wrong type")
		}
	})
}

func TestDeclaredPath_DropsIndexesAndTheKeysOfMaps(t *testing.T) {
	for path, want := range map[string]string{
		"Descriptors.1.entries.0.key": "descriptors.entries.key",
		"request.claims.url.0":        "request.claims",
	} {
		if got := declaredPath(reflect.TypeFor[*checkRequest](), path); got != want {
			t.Errorf("%s becomes %s, want %s", path, got, want)
		}
	}
}
