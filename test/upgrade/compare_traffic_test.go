//go:build slow

package upgrade_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// drawnCases is the number of random policy sets beside those of a release.
const drawnCases = 12

// round is what two replicas with an empty Redis have done with the workloads.
type round struct {
	responses map[*workload][]response
	// left is the usage at the end, for every few steps.
	left map[*workload][]string
}

// replicaFor says which of two replicas gets a step. Some denials in a row reach the same one, and so its cache.
func replicaFor(step int) int { return step / 3 % 2 }

func TestComparison_EnvoyGivesTheSameAnswers(t *testing.T) {
	forComparedReleases(t, func(t *testing.T, r release) {
		all := append(r.writtenWorkloads(t), r.drawnWorkloads(t, drawnCases)...)
		gateways := [2]*gateway{startGateway(t, r.program, all), startGateway(t, r.program, all)}
		all = slices.DeleteFunc(all, func(w *workload) bool { return gateways[0].listeners[w] == "" })
		r.compareRounds(t, "Envoy", func(programs [2]string) round {
			defer func() {
				for _, g := range gateways {
					awaitHealth(t, g.admin, g.grpc, "/failed_active_hc")
				}
			}()
			return playRound(t, programs, [2]string{gateways[0].grpc, gateways[1].grpc}, all, func([2]server) map[*workload][]response {
				for _, g := range gateways {
					g.awaitService(t)
				}
				return inStep(all,
					func(w *workload, step int) response { return gateways[replicaFor(step)].send(t, w, w.requests[step]) },
					func(step int) { gateways[replicaFor(step)].awaitEnds(t) })
			})
		})
	})
}

func TestComparison_TheHTTPAPIGivesTheSameAnswers(t *testing.T) {
	forComparedReleases(t, func(t *testing.T, r release) {
		all := append(r.writtenWorkloads(t), r.drawnWorkloads(t, drawnCases)...)
		r.compareRounds(t, "the HTTP API", func(programs [2]string) round {
			return playRound(t, programs, [2]string{}, all, func(servers [2]server) map[*workload][]response {
				return inStep(all,
					func(w *workload, step int) response { return servers[replicaFor(step)].check(t, w, step) },
					func(int) {})
			})
		})
	})
}

// playRound runs two replicas, at the gRPC addresses if those are given, while play sends the workloads.
func playRound(t *testing.T, programs, grpc [2]string, all []*workload, play func([2]server) map[*workload][]response) round {
	redis := kit.Redis(t).URL()
	servers := [2]server{startServer(t, programs[0], grpc[0], redis, all), startServer(t, programs[1], grpc[1], redis, all)}
	result := round{responses: play(servers), left: map[*workload][]string{}}
	for _, s := range servers {
		kit.Check(t, s.Stop()) // This returns the tokens that it has prefetched.
	}
	reader := startServer(t, programs[1], "", redis, all)
	for _, w := range all {
		for step := 0; step < w.steps(); step += 8 {
			result.left[w] = append(result.left[w], reader.usage(t, w.checkBody(step)))
		}
	}
	kit.Check(t, reader.Stop())
	return result
}

// compareRounds plays the workloads with the release, in the middle of an upgrade, and after it.
func (r release) compareRounds(t *testing.T, through string, play func(programs [2]string) round) {
	labtest.AvoidMidnight(t, time.UTC)
	before := play([2]string{r.program, r.program})
	statuses := map[int]int{}
	for _, responses := range before.responses {
		for _, response := range responses {
			statuses[response.status]++
		}
	}
	t.Logf("%d workloads got these statuses from the release: %v", len(before.responses), statuses)
	if statuses[http.StatusOK] < 300 || statuses[http.StatusTooManyRequests] < 300 {
		t.Error("too few requests were allowed or denied, so the test shows little")
	}
	for replicas, first := range map[string]string{"mixed": r.program, "new": thisBuild(t)} {
		now := play([2]string{first, thisBuild(t)})
		isOfThisBuild := func(step int) bool { return first != r.program || replicaFor(step) == 1 }
		for w := range before.responses {
			if difference := firstDifference(w, before, now, isOfThisBuild); difference != "" {
				r.differs(t, "%s, through %s with %s replicas: %s\n%s", w.name, through, replicas, difference, kit.Output(t, "grep", "-rh", "", w.dir))
			}
		}
	}
}

// firstDifference returns "" if a workload has got the same in two rounds. Later differences may follow from the first.
// Only this build must have all fields, because which of them a release has can depend on timing.
func firstDifference(w *workload, before, now round, isOfThisBuild func(step int) bool) string {
	for step, was := range before.responses[w] {
		is := now.responses[w][step]
		if is.status != was.status {
			return fmt.Sprintf("%d instead of %d\nin step %d: %v", is.status, was.status, step, w.checkBody(step))
		}
		if lost := was.shape.lostIn(is.shape); len(lost) > 0 && isOfThisBuild(step) {
			return fmt.Sprintf("a %d lacks %s\nin step %d: %v", is.status, strings.Join(lost, ", "), step, w.checkBody(step))
		}
	}
	for i, was := range before.left[w] {
		if is := now.left[w][i]; is != was {
			return fmt.Sprintf("other usage is left\nbefore: %s\nnow:    %s", was, is)
		}
	}
	return ""
}
