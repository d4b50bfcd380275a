package match

// A client must not be able to make its request much more expensive than a plain one. So work that grows faster than
// the bytes of a request is counted in steps of about 10 ns. The work for an ordinary request is not counted, so that
// no number of policies uses up its budget.

// maxSteps bounds the work for the readings of a path, and separately that for the conditions and keys.
const maxSteps = 12_000

// An ordinary attribute has at most so many values and bytes.
const (
	ordinaryValues = 16
	ordinaryBytes  = 1 << 10
)

// maxPairs bounds the parameters of a query, the cookies, and the elements of a repeated header that are read.
const maxPairs = 4096

// budget counts the steps for the conditions and keys of one request, and its buckets.
type budget struct {
	steps int
	// buckets are those of the team of the latest match. The matches of a team follow each other, as their IDs do.
	team    string
	buckets int
}

// addBuckets counts buckets of a team, or of the platform for "", and tells whether the request may have them.
func (b *budget) addBuckets(team string, count int) bool {
	if team != b.team {
		b.team, b.buckets = team, 0
	}
	b.buckets += count
	return team == "" || b.buckets <= MaxTeamLimits
}

// spend tells whether there is room for so many steps, and counts them if there is.
func (b *budget) spend(steps int) bool {
	if b.steps+steps > maxSteps {
		return false
	}
	b.steps += steps
	return true
}

// budgetFor returns the budget of the enforced policies, or that of the shadow policies. They have their own, because
// they must not change any answer.
func (r *Request) budgetFor(isShadow bool) *budget {
	if isShadow {
		return &r.shadowBudget
	}
	return &r.budget
}
