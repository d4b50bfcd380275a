package policy

import "github.com/honestlimit/ratelimit/internal/policy/match"

// Team is one entry of teams.
type Team struct {
	Name, Directory string
	Match           []match.Alternative
	// IfInvalid is "deny" or "skip".
	IfInvalid string
}

// Teams returns the teams of d by name. There are none if d is nil.
func (d *Domain) Teams() map[string]Team {
	if d == nil {
		return nil
	}
	all := make(map[string]Team, len(d.teams))
	for _, t := range d.teams {
		team := Team{Name: t.name, Directory: t.directory(), Match: t.scope, IfInvalid: "skip"}
		if t.denies {
			team.IfInvalid = "deny"
		}
		all[t.name] = team
	}
	return all
}
