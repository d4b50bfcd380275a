package httpapi

import "testing"

func TestFinish_PaysThePricesOfTheModel(t *testing.T) {
	const chat = `{endpoint_id: chat, per: {model: {metadata: "llm:model", shared: true, if_missing: share}},
		cost: {response_metadata: {"llm:in": 3, "llm:cached": 1}, included: {"llm:cached": "llm:in"}, final: "llm:done",
			estimate: 50, prices: [{when: {model: small}, response_metadata: {"llm:in": 1, "llm:cached": 0}, estimate: 20}]}, ` +
		hourly + `}`
	for _, c := range []struct{ model, final, running, ended string }{
		{"small", "", "80", "94"},
		{"other", "", "50", "78"},
		{"small", `,"llm:done":1`, "80", "94"},
		{"small", `,"llm:done":true`, "80", "94"},
		{"small", `,"llm:done":false`, "80", "80"},
	} {
		run(t, func(f *fixture) {
			f.use(chat)
			wantLeft := func(left string) {
				f.t.Helper()
				f.post("usage", `{"domain":"mesh","request":{"method":"GET","url":"/"}}`, 200, `"remaining":`+left+",")
			}
			receipt := f.checkURL("/", 200, `"metadata":{"llm:model":"`+c.model+`"}`).Receipt
			wantLeft(c.running)
			f.finish(receipt, 204, `"usage":{"chat":{"llm:in":10,"llm:cached":4`+c.final+`}}`)
			wantLeft(c.ended)
		})
	}
}
