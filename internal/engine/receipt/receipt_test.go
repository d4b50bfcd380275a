package receipt_test

import (
	"encoding/base64"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func sample() receipt.Receipt {
	month := limit.NewCalendarWindow(50_000, 1)
	month.Calendar.DayShift, month.Calendar.Zone = 14, "Europe/Berlin"
	return receipt.Receipt{Domain: "shop", Slot: 900_000_002, Lines: []receipt.Line{{
		Policy: "chat", Version: 2, FailMode: limit.FailOpen, MaxCost: 99, Charged: 20, ChargedAt: 1_800_000_000_000_000,
		Usage: match.Usage{
			Attribute: match.Attribute{Source: match.ResponseMetadata, Field: "a.b:c"}, Times: 7, Statuses: []int64{401, 403},
			Resets: []int64{2, 302}, Plus: []match.Term{{Attribute: match.Attribute{Source: match.ResponseMetadata, Field: "a:d"}, Times: 9}},
		},
		Tokens: receipt.Bucket{Key: "rl:v1:{a}:chat:2", Limits: []receipt.Limit{
			{Limit: month, Name: "month", IsOverridden: true}, {Limit: limit.NewSlidingWindow(5, time.Second), Name: "rate"},
		}},
		Slots: receipt.Bucket{Key: "rl:v1:{a}:chat:2:running", Limits: []receipt.Limit{
			{Limit: limit.Limit{Algorithm: limit.Running, Capacity: 3, Period: limit.Micro}, Name: "running"},
		}},
	}}}
}

func TestParse_ReadsWhatStringWrites(t *testing.T) {
	amount := match.Usage{Attribute: match.Attribute{Source: match.ResponseHeader, Field: "x"}, Times: 7}
	for _, usage := range []match.Usage{sample().Lines[0].Usage, amount, {}} {
		for _, holder := range []receipt.Holder{0, receipt.Store, receipt.FallbackLimiter} {
			want := sample()
			want.Lines[0].Usage, want.Lines[0].SlotHolder = usage, holder
			got, err := receipt.Parse(want.String())
			if diff := cmp.Diff(want, got); diff != "" || err != nil {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
		}
	}
}

// Each text is what that commit has written for the sample, with the usage that it knew.
func TestParse_ReadsTheReceiptsOfEveryRelease(t *testing.T) {
	whole := sample().Lines[0].Usage
	other := match.Term{Attribute: whole.Plus[0].Attribute, Times: 300_000}
	for _, c := range []struct {
		commit, text string
		usage        match.Usage
	}{
		{
			"13bffd4", "AQRzaG9wgtKTrQOlAQRjaGF0AgFjEHJsOnYxOnthfTpjaGF0OjICBW1vbnRoAQAD0IYDAICA9fm3SwEADg1FdXJvcGUvQmVybGluBHJhdGUAAAIFAMCEPQAAAAAYcmw6djE6e2F9OmNoYXQ6MjpydW5uaW5nAQdydW5uaW5nAAAEAwDAhD0AAAAAF3Jlc3BvbnNlX21ldGFkYXRhLmEuYjpjBwKRA5MDABSAgOLE8qKZAw",
			match.Usage{Attribute: whole.Attribute, Times: whole.Times, Statuses: whole.Statuses},
		},
		{
			"5582e66", "AQRzaG9wgtKTrQPDAQRjaGF0AgFjEHJsOnYxOnthfTpjaGF0OjICBW1vbnRoAQAD0IYDAICA9fm3SwEADg1FdXJvcGUvQmVybGluBHJhdGUAAAIFAMCEPQAAAAAYcmw6djE6e2F9OmNoYXQ6MjpydW5uaW5nAQdydW5uaW5nAAAEAwDAhD0AAAAAF3Jlc3BvbnNlX21ldGFkYXRhLmEuYjpjBwKRA5MDABSAgOLE8qKZAwAAAgKuAgEVcmVzcG9uc2VfbWV0YWRhdGEuYTpkCQ",
			whole,
		},
		{
			"1e1f5bf7", "AQRzaG9wgtKTrQPiAQRjaGF0AgFjEHJsOnYxOnthfTpjaGF0OjICBW1vbnRoAQAD0IYDAICA9fm3SwEADg1FdXJvcGUvQmVybGluBHJhdGUAAAIFAMCEPQAAAAAYcmw6djE6e2F9OmNoYXQ6MjpydW5uaW5nAQdydW5uaW5nAAAEAwDAhD0AAAAAF3Jlc3BvbnNlX21ldGFkYXRhLmEuYjpjwI23AQAAFICA4sTyopkDAAAAARVyZXNwb25zZV9tZXRhZGF0YS5hOmQAwI23AeCnEgEBABhyZXNwb25zZV9tZXRhZGF0YS5hOmRvbmU",
			match.Usage{
				Attribute: whole.Attribute, Times: 3_000_000, Plus: []match.Term{other},
				Included: []match.Inclusion{{Part: 1, Whole: 0}}, Final: match.ParseKey("response_metadata.a:done"),
			},
		},
	} {
		want := sample()
		want.Lines[0].Usage = c.usage
		got, err := receipt.Parse(c.text)
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("%s: %v (-want +got):\n%s", c.commit, err, diff)
		}
	}
}

func TestParse_ReadsAStoredReceiptThatCountsStatuses(t *testing.T) {
	r, err := receipt.Parse("AQFkAHEFbG9naW4BAgAmcmw6djE6ezVfT3VRTGJNZU5mbnNzeHA5TW5JYWd9OmxvZ2luOjEBBWxvZ2luAAACBQCAyM60DQAAAAAAABtyZXNwb25zZV9oZWFkZXIuZ3JwYy1zdGF0dXMAAZEDAAGOltHx0PCYAw")
	if err != nil {
		t.Fatal(err)
	}
	want := match.Usage{Attribute: match.GRPCStatus, Statuses: []int64{401}}
	if diff := cmp.Diff(want, r.Lines[0].Usage); diff != "" || r.Lines[0].Charged != 1 {
		t.Errorf("%d is charged (-want +got):\n%s", r.Lines[0].Charged, diff)
	}
}

func TestParse_RejectsWhatNoStoreShouldGet(t *testing.T) {
	for name, edit := range map[string]func(*receipt.Receipt){
		"a foreign key":     func(r *receipt.Receipt) { r.Lines[0].Tokens.Key = "session:1" },
		"a key twice":       func(r *receipt.Receipt) { r.Lines = append(r.Lines, r.Lines[0]) },
		"no limits":         func(r *receipt.Receipt) { r.Lines[0].Tokens.Limits = nil },
		"a window of 0":     func(r *receipt.Receipt) { r.Lines[0].Tokens.Limits[1].Period = 0 },
		"an unknown zone":   func(r *receipt.Receipt) { r.Lines[0].Tokens.Limits[0].Calendar.Zone = "Mars" },
		"slots as tokens":   func(r *receipt.Receipt) { r.Lines[0].Tokens.Limits = r.Lines[0].Slots.Limits },
		"a negative charge": func(r *receipt.Receipt) { r.Lines[0].Charged = -1 },
		"no lines":          func(r *receipt.Receipt) { r.Lines = nil },
	} {
		r := sample()
		edit(&r)
		if _, err := receipt.Parse(r.String()); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	whole := new(sample()).String()
	for i := range whole {
		if _, err := receipt.Parse(whole[:i]); err == nil {
			t.Errorf("the first %d characters are accepted", i)
		}
	}
}

func FuzzParse(f *testing.F) {
	raw, _ := base64.RawURLEncoding.DecodeString(new(sample()).String())
	f.Add(raw)
	f.Fuzz(func(t *testing.T, raw []byte) {
		r, err := receipt.Parse(base64.RawURLEncoding.EncodeToString(raw))
		if err != nil {
			return
		}
		if again, err := receipt.Parse(r.String()); err != nil || !cmp.Equal(r, again) {
			t.Errorf("%+v becomes %+v, %v", r, again, err)
		}
	})
}
