package drill

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestMakeWorkDir_IsInMemoryUnlessTMPDIRIsSet(t *testing.T) {
	if _, err := os.Stat(inMemory); err != nil {
		t.Skip(err)
	}
	chosen := t.TempDir()
	for tmpdir, want := range map[string]string{"": inMemory, chosen: chosen} {
		t.Setenv("TMPDIR", tmpdir)
		dir, err := makeWorkDir()
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Remove(dir); err != nil || filepath.Dir(dir) != want {
			t.Errorf("with TMPDIR=%s, the directory is %s (%v), want one in %s", tmpdir, dir, err, want)
		}
	}
}

func TestConfig_ValidateNamesEveryFault(t *testing.T) {
	err := Config{Rate: 7, Margin: -1, DownAfter: time.Millisecond}.WithDefaults().Validate()
	if err == nil {
		t.Fatal("a config full of faults is valid")
	}
	for _, want := range []string{"program", "rate", "margin", "down-after"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not told in: %v", want, err)
		}
	}
	if got := strings.Count(err.Error(), "\n") + 1; got != 4 {
		t.Errorf("%d faults, want 4: %v", got, err)
	}
	if err := (Config{Program: "ratelimit"}).WithDefaults().Validate(); err != nil {
		t.Error(err)
	}
}

func TestFaults_AreComplete(t *testing.T) {
	seen := map[string]bool{}
	var all []Drill
	for _, f := range Faults {
		for _, on := range f.On {
			all = append(all, Drill{Fault: f, On: on})
		}
	}
	for _, d := range all {
		name := d.On.String() + "/" + d.Name
		if seen[name] {
			t.Errorf("%s is there twice", name)
		}
		seen[name] = true
		if d.Title == "" || d.Does == "" || d.outcome() == 0 {
			t.Errorf("%s lacks something that tables need", name)
		}
		injected := 0
		for _, s := range d.steps {
			if s.kind == Injected {
				injected++
			}
		}
		if injected != 1 {
			t.Errorf("%s injects %d faults, want 1", name, injected)
		}
	}
	commands := map[string]int{}
	for _, d := range Commands() {
		commands[d.Category]++
		if !seen[d.On.String()+"/"+d.Name] {
			t.Errorf("%s / %s is not played on %v", d.Category, d.Variant, d.On)
		}
	}
	want := map[string]int{
		"master-exit": 1, "master-crash": 2, "partition": 3, "replica-lag": 2, "sentinel-loss": 2, "cluster": 4,
	}
	if diff := cmp.Diff(want, commands); diff != "" {
		t.Errorf("variants of the command (-want +have):\n%s", diff)
	}
}

// What the drill judges by must be what the service enforces.
func TestPolicies_EnforceTheStreams(t *testing.T) {
	for _, on := range Topologies {
		cfg := Config{}.WithDefaults()
		set, err := policy.Parse("policies.yaml", []byte(cfg.policies(on)))
		if err != nil {
			t.Fatal(err)
		}
		offer := cfg.offer(on, "target", nil)
		sum := 0.0
		for i, s := range offer.streams {
			sum += s.PerSecond
			descriptor := []policy.Entry{}
			for _, e := range offer.descriptors[i][0] {
				descriptor = append(descriptor, policy.Entry{Key: e.Key, Value: e.Value})
			}
			p := set.Domain(domain).Match(descriptor)
			if p == nil {
				t.Fatalf("no policy matches %s", s.Name)
			}
			if p.Endpoint.ID != s.Name || p.Endpoint.FailMode.String() != s.FailMode {
				t.Errorf("%s is governed by %s, %v", s.Name, p.Endpoint.ID, p.Endpoint.FailMode)
			}
			if s.Limit != nil && float64(p.Limits[0].Capacity) != s.Limit.Burst*1e6 {
				t.Errorf("%s has a burst of %d, want %v", s.Name, p.Limits[0].Capacity, s.Limit.Burst)
			}
			if s.Limit != nil && offer.keys[i] != 1 {
				t.Errorf("the limit of %s is shared by %d buckets", s.Name, offer.keys[i])
			}
			if s.Fallback*1e6 != float64(p.Endpoint.Fallback.Micro) {
				t.Errorf("%s falls back to %d, want %v", s.Name, p.Endpoint.Fallback.Micro, s.Fallback)
			}
		}
		if sum != cfg.Rate {
			t.Errorf("the streams offer %v, want %v", sum, cfg.Rate)
		}
	}
}

func TestOffer_PlacesTheOnlyTenant(t *testing.T) {
	offer := Config{}.WithDefaults().offer(Sentinel, "target", map[string]string{open: "t77"})
	if got := offer.descriptors[1][0][1].Value; got != "t77" || offer.keys[1] != 1 {
		t.Errorf("%s asks for %s of %d, want t77 alone", open, got, offer.keys[1])
	}
	if got := offer.descriptors[0][0][1].Value; got != "t"+load.KeyPlaceholder || offer.keys[0] != tenants {
		t.Errorf("%s asks for %s of %d, want all", steady, got, offer.keys[0])
	}
}

func TestRecording_ReadsAnswers(t *testing.T) {
	for _, c := range []struct {
		name, answer, reason string
		want, wantReason     string
	}{
		{"admitted by Redis", "OK", "ALLOWED", admitted, "ALLOWED"},
		{"denied by the table", "OVER_LIMIT", "FAIL_CLOSED", denied, "FAIL_CLOSED"},
		{"a 503 without a reason", "error", "FailedPrecondition", denied, DeniedWithoutReason},
		{"a service that is gone", "error", "Unavailable", failed, "Unavailable"},
		{"no answer at all", "unanswered", "", failed, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := &recording{Report: Report{Started: time.Now()}}
			due := r.Started.Add(time.Second)
			r.answer(3, load.Observation{Due: due, Sent: due, Answered: due.Add(time.Millisecond), Answer: c.answer, Reason: c.reason})
			want := []answer{{Stream: 3, Due: second, Sent: second, At: 1001 * ms, Result: c.want, Reason: c.wantReason}}
			if diff := cmp.Diff(want, r.answers); diff != "" {
				t.Errorf("(-want +have):\n%s", diff)
			}
		})
	}
}

func TestSentinelEvent_ReadsWhatSentinelsPublish(t *testing.T) {
	for _, c := range []struct {
		channel, payload string
		want             Event
	}{
		{"+sdown", "master mymaster 127.0.0.1 6379", Event{Name: "+sdown", Kind: "master", Text: "mymaster 127.0.0.1 6379"}},
		{"+switch-master", "mymaster 127.0.0.1 6379 127.0.0.1 6380", Event{Name: "+switch-master", Text: "mymaster 127.0.0.1 6379 127.0.0.1 6380"}},
		{"+new-epoch", "4", Event{Name: "+new-epoch", Text: "4"}},
	} {
		if got := sentinelEvent(c.channel, c.payload); got != c.want {
			t.Errorf("sentinelEvent(%s) = %+v, want %+v", c.channel, got, c.want)
		}
	}
}

func TestFollows_KnowsAReplicaThatKeepsUp(t *testing.T) {
	for line, want := range map[string]bool{
		"ip=h,port=2,state=online,offset=890,lag=1":              true,
		"ip=h,port=2,state=online,offset=890,lag=0,type=replica": true,
		"ip=h,port=2,state=online,offset=890,lag=10":             false,
		"ip=h,port=2,state=wait_bgsave,offset=0,lag=0":           false,
	} {
		if got := follows(line); got != want {
			t.Errorf("follows(%s) = %v, want %v", line, got, want)
		}
	}
}

const nodesBefore = `a h:1@1,, master - 0 0 1 connected 0-5460
b h:2@2 myself,master - 0 0 2 connected 5461-10922
c h:3@3 slave a 0 0 1 connected
`

func TestChanges_TellWhatNodesThinkOfEachOther(t *testing.T) {
	me := server{name: "redis-1", address: "h:2"}
	names := map[string]string{"h:1": "redis-0", "h:2": "redis-1", "h:3": "redis-3"}
	before := opinions(nodesBefore)
	if got := changes(me, names, nil, before); got != nil {
		t.Errorf("the first look makes events: %v", got)
	}
	for _, c := range []struct {
		name, from, to string
		want           []Event
	}{
		{"nothing", "", "", nil},
		{"a silence", "a h:1@1,, master -", "a h:1@1,, master,fail? -", []Event{
			{Source: "redis-1", Name: "pfail", Kind: "master", Text: "redis-0"},
		}},
		{"a death", "a h:1@1,, master -", "a h:1@1,, master,fail -", []Event{
			{Source: "redis-1", Name: "fail", Kind: "master", Text: "redis-0"},
		}},
		{"a replica that takes over", "slave a 0 0 1 connected", "master - 0 0 9 connected 0-5460", []Event{
			{Source: "redis-1", Name: "new-owner", Kind: "master", Text: "redis-3"},
		}},
		{"an owner that gives a slot away", "connected 0-5460", "connected 0-5459", nil},
		{"a slot on its way", "slave a 0 0 1 connected", "master - 0 0 9 connected [5460-<-a]", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			now := opinions(strings.Replace(nodesBefore, c.from, c.to, 1))
			if diff := cmp.Diff(c.want, changes(me, names, before, now)); diff != "" {
				t.Errorf("(-want +have):\n%s", diff)
			}
		})
	}
	me.address = "h:3"
	now := opinions(strings.Replace(nodesBefore, "slave a 0 0 1 connected", "master - 0 0 9 connected 0-5460", 1))
	if got := changes(me, names, before, now); len(got) != 1 || got[0].Name != "taken-over" {
		t.Errorf("a node that takes over says %v", got)
	}
}

func TestSkipsDetection_KnowsAnOrderedFailover(t *testing.T) {
	for command, want := range map[string]bool{
		"redis-cli -p 26379 SENTINEL FAILOVER mymaster": true,
		"redis-cli sentinel  failover mymaster":         true,
		`redis-cli "sentinel" "failover" m`:             true,
		"redis-cli cluster failover takeover":           true,
		"kubectl delete pod redis-0":                    false,
		"systemctl kill -s KILL redis-sentinel.service": false,
	} {
		if got := SkipsDetection(command); got != want {
			t.Errorf("SkipsDetection(%q) = %v, want %v", command, got, want)
		}
	}
}

func TestService_ReadsItsState(t *testing.T) {
	for _, c := range []struct {
		name, page string
		want       serviceState
	}{
		{
			"under Sentinels", `{"decisions_in_flight":4,"redis":{"address":"h:1"},"breaker":{"state":"open"}}`,
			serviceState{InFlight: 4, Address: "h:1", Breaker: "open"},
		},
		{"the worst shard that owns slots", `{"cluster":{"shards":[{"slots":1,"breaker":{"state":"closed"}},
			{"breaker":{"state":"open"}},{"slots":1,"breaker":{"state":"half_open"}}]}}`, serviceState{Breaker: "half_open"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			admin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(c.page)) }))
			defer admin.Close()
			got, err := service{&lab.Service{Admin: admin.Listener.Addr().String()}}.state(t.Context())
			if err != nil || got != c.want {
				t.Errorf("state = %+v, %v, want %+v", got, err, c.want)
			}
		})
	}
}
