package telemetry

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Loaded logs what the first load of the policy files has rejected, as Reloaded does.
func (e *Events) Loaded(s policy.Status, now *policy.Set) {
	e.logFaults(s)
	for _, d := range s.Domains {
		if d.LastError != "" {
			e.logDomain(d, now, now)
		}
	}
	e.logTeams(s)
	e.policies = s
}

// Reloaded logs what a load of the policy files changed, from the policies before it to those that are active now.
// Calls must not overlap.
func (e *Events) Reloaded(s policy.Status, before, now *policy.Set) {
	e.logFaults(s)
	for _, d := range s.Domains {
		e.logDomain(d, before, now)
	}
	e.logTeams(s)
	e.policies = s
}

func (e *Events) logFaults(s policy.Status) {
	faults := PlatformFaults(s)
	for _, fault := range faults {
		e.log.Error().Str("fault", fault).Msg("policy fault")
	}
	if len(faults) == 0 && len(PlatformFaults(e.policies)) > 0 {
		e.log.Info().Msg("rejected policy files are valid again")
	}
}

func (e *Events) logDomain(d policy.DomainStatus, before, now *policy.Set) {
	line, message := e.log.Info(), "policies reloaded"
	switch d.Outcome {
	case policy.Unchanged:
		wasRejected := slices.ContainsFunc(e.policies.Domains, func(old policy.DomainStatus) bool {
			return old.Name == d.Name && old.LastError != ""
		})
		if !wasRejected {
			line = e.log.Debug()
		}
	case policy.Kept:
		line, message = e.log.Error(), "policies rejected, the last valid ones stay active"
	case policy.Rejected:
		line, message = e.log.Error(), "policies rejected, the domain has none"
	case policy.Installed, policy.Removed:
	}
	line = line.Str("domain", d.Name).Stringer("outcome", d.Outcome).Str("version", d.Version)
	LogOverrides(line, before.Domain(d.Name), now.Domain(d.Name)).Msg(message)
}

// logTeams logs the teams whose errors or state have changed, so that the edits of others do not repeat them.
func (e *Events) logTeams(s policy.Status) {
	previous := Teams(e.policies)
	for _, t := range Teams(s) {
		old := policy.TeamStatus{State: policy.TeamValid}
		if i := slices.IndexFunc(previous, func(p Team) bool { return p.Domain == t.Domain && p.Name == t.Name }); i >= 0 {
			old = previous[i].TeamStatus
		}
		if t.State == old.State && t.LastError == old.LastError {
			continue
		}
		log := e.log.With().Str("domain", t.Domain).Str("team", t.Name).Logger()
		if t.IsValid() {
			log.Info().Str("state", string(t.State)).Msg("a team's policies are valid again")
			continue
		}
		for _, fault := range lines(t.LastError) {
			log.Error().Str("fault", fault).Msg("policy fault")
		}
		log.Error().Str("state", string(t.State)).Msg("a team's policies are rejected: " + t.Text)
	}
}

// PlatformFaults returns the faults of the last load that are not a team's.
func PlatformFaults(s policy.Status) []string {
	ofTeams := map[string]bool{}
	for _, t := range Teams(s) {
		for _, fault := range lines(t.LastError) {
			ofTeams[fault] = true
		}
	}
	return slices.DeleteFunc(lines(s.LastError), func(fault string) bool { return ofTeams[fault] })
}

func lines(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}

// Team is a team as the status page, /state and the log show it.
type Team struct {
	Domain string `json:"domain"`
	policy.TeamStatus
	// Text says what applies to the team's requests.
	Text string `json:"text"`
}

// IsValid tells whether the team's newest files are active.
func (t Team) IsValid() bool { return t.State == policy.TeamValid }

// IsEnforced tells whether any version of the team's files is active.
func (t Team) IsEnforced() bool { return t.IsValid() || t.State == policy.TeamKept }

var teamTexts = map[policy.TeamState]string{
	policy.TeamValid:   "its newest policies are active",
	policy.TeamKept:    "its last valid policies stay active",
	policy.TeamDenied:  "its requests get 503",
	policy.TeamSkipped: "only the platform's policies apply to its requests",
}

// Teams returns the teams of all domains. The result is not nil.
func Teams(s policy.Status) []Team {
	teams := []Team{}
	for _, d := range s.Domains {
		for _, t := range d.Teams {
			teams = append(teams, Team{Domain: d.Name, TeamStatus: t, Text: teamTexts[t.State]})
		}
	}
	return teams
}

// ConsideringTeams also judges by the teams that have no valid version. Problems that e already has come first.
func (e Enforcement) ConsideringTeams(teams []Team) Enforcement {
	lacking := slices.DeleteFunc(slices.Clone(teams), Team.IsEnforced)
	if e.Enforced != Fully || len(lacking) == 0 {
		return e
	}
	var reasons []string
	for _, t := range lacking {
		reasons = append(reasons, fmt.Sprintf("Team %s in domain %s: %s.", t.Name, t.Domain, t.Text))
	}
	text := fmt.Sprintf("team %s has no valid policies", lacking[0].Name)
	if len(lacking) > 1 {
		text = fmt.Sprintf("%d teams have no valid policies", len(lacking))
	}
	return Enforcement{Enforced: Partly, Text: text, Why: strings.Join(reasons, " ")}
}
