package generate

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A team must not change the answers of another team in an outage. So its outage rules look more closely at an
// ambiguous path than those of the platform. It must not keep the platform from generating the proxies either.

func isOfTeam(r *policy.Policy) bool { return r.Spec != nil && r.Spec.Team != "" }

// mayHaveDotSegment is narrower than mayGoUp: the dots must begin a segment, or an escape have an escaped digit.
var mayHaveDotSegment = sharedPathTest("path_may_climb", "Decoding may make a segment begin with \"..\".",
	`(?i)\C*(?:(?:[/\\]|%(?:25)*(?:2f|5c))(?:\.|%(?:25)*2e){2}|%(?:25)*[[:xdigit:]]?%)\C*`)

// A word is a segment that every backend reads in the same way.
const (
	word = `[\w-][\w.-]*`
	// maxWords is how many of them fit into a regular expression of Envoy.
	maxWords = 4
)

var leadingWords = regexp.MustCompile(fmt.Sprintf(`^((?:/%s){0,%d})(?:/|$)`, word, maxWords))

// mayBeginLike accepts every path that does not climb and may have the leading words of one of the paths. It rules out
// a path that has another word in the place of one of them, whatever follows that word.
func mayBeginLike(paths []pathPattern) condition {
	// These have beginnings of the paths, by their number of words.
	var complete, partial [maxWords + 1][]string
	for _, p := range paths {
		text := leadingWords.FindStringSubmatch(p.text)[1]
		words := strings.Count(text, "/")
		complete[words] = append(complete[words], text)
		for words--; words >= 0; words-- {
			text = text[:strings.LastIndexByte(text, '/')]
			partial[words] = append(partial[words], text)
		}
	}
	var tests []condition
	for words := range complete {
		tests = append(tests, beginsWith(complete[words]), allOf(beginsWith(partial[words]), not(hasWords(words+1))))
	}
	return anyOf(tests...)
}

// beginsWith accepts the paths that begin with the words of one of the texts.
func beginsWith(texts []string) condition {
	var expressions []string
	for _, text := range slices.Compact(slices.Sorted(slices.Values(texts))) {
		if text == "" {
			return allOf()
		}
		expressions = append(expressions, strings.ReplaceAll(regexp.QuoteMeta(text), "/", "/+"))
	}
	return packed(pathNote, "(?i)", expressions, `(?:[/;\\%]\C*)?`, func(i int) condition {
		var tests []condition
		for quoted := range strings.SplitSeq(strings.TrimPrefix(expressions[i], "/+"), "/+") {
			tests = append(tests, pathNote.isInAnyCase(contains, "/"+strings.ReplaceAll(quoted, `\`, "")))
		}
		return allOf(tests...)
	})
}

// hasWords accepts the paths that begin with so many words.
func hasWords(count int) condition {
	return sharedPathTest(fmt.Sprint("clear_", count, "_segments"),
		fmt.Sprint("The first ", count, " segments are clear, apart from what ends the last of them."),
		fmt.Sprintf(`(?:/+%s){%d}(?:(?:[/;\\]|%%(?:2[fF]|5[cC]|3[bB]))\C*)?`, word, count))
}

// skipTeams warns of what the output lacks for Config.SkippedTeams.
func (g *Generator) skipTeams() {
	for _, team := range g.cfg.SkippedTeams {
		g.cfg.Send = SendAll // The service can then enforce the policies that need nothing more of the proxy.
		g.warn("the team %s is skipped: while the service is down, its policies neither limit nor deny any request. "+
			"The proxies call the service for all requests, but may not send the headers and claims that this team reads. "+
			"Generate again without --skip-team as soon as you can", team)
	}
}

// blame returns the end of an error that some rules cause. It names one of each team, and the way to go on without
// them. It is empty if a rule of the platform is among them.
func blame(rules []*policy.Policy) string {
	if slices.ContainsFunc(rules, func(r *policy.Policy) bool { return !isOfTeam(r) }) {
		return ""
	}
	var text string
	var teams []string
	for _, r := range rules {
		if !slices.Contains(teams, r.Spec.Team) {
			teams = append(teams, r.Spec.Team)
			text += fmt.Sprintf("\n%s of the team %s causes this", envoyconf.Locate(r), r.Spec.Team)
		}
	}
	return text + "\n" + SkipAdvice(teams)
}

// SkipAdvice tells how to generate without some teams.
func SkipAdvice(teams []string) string {
	return "to generate for the other teams, pass --skip-team " + strings.Join(teams, " --skip-team ")
}

// blameClaims is blame for the rules that read a claim.
func (c *chain) blameClaims() string {
	return blame(filtered(c.rules, func(r *policy.Policy) bool { return reads(r, match.Claim) }))
}

// greediest returns the group of rules that reads the most attributes.
func greediest(rules []*policy.Policy, key func(*policy.Policy) string) (most []*policy.Policy) {
	groups, highest := grouped(rules, key), 0
	for _, r := range rules {
		if group := groups[key(r)]; group[0] == r {
			if count := len(attributesOf(group)); count > highest {
				most, highest = group, count
			}
		}
	}
	return most
}
