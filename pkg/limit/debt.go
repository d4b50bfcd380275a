package limit

// A request finds a token bucket at most ten times its capacity in debt, and is charged to any limit only up to that.
//
// The end of a request is different. It has the limits of its start, and the bucket may have got larger ones since. So
// what looks like too much debt can be ordinary usage, and an end must neither erase it nor stop counting.

// maxDebt is the most that a request finds a bucket owing, in tokens.
func (l Limit) maxDebt() int64 { return min(10*l.Tokens(), MaxTokens) }

// forgive returns s without the debt of a token bucket that is beyond maxDebt.
func (l Limit) forgive(s State) State {
	if l.Algorithm != TokenBucket || s.Level >= 0 {
		return s
	}
	if lowest := -l.maxDebt() * Micro; s.Level < lowest {
		s.Level, s.Rest = lowest, 0
	}
	return s
}

// Advance is Limit.Advance for limit i of c, except that a report or a refund forgives no debt.
//
// MustStore is true if c is a request for which debt was forgiven. If the bucket has room for it, the store must keep
// the new state even if it charges nothing. Otherwise the report of the request would find the debt again.
func (c *Charge) Advance(i int, s State, now int64) (next State, mustStore bool) {
	l := &c.Limits[i]
	if s.Level < 0 && c.Op != Report && !c.Returns() {
		forgiven := l.forgive(s)
		s, mustStore = forgiven, forgiven.Level != s.Level && c.Op != Read
	}
	return algorithms[l.Algorithm].advance(*l, s, now), mustStore
}

// Apply is Limit.Charge for limit i of c and the amount of its Demand, except that a report counts whatever the bucket
// owes already, up to a debt of MaxTokens.
func (c *Charge) Apply(i int, s State, now int64) State {
	l, amount := c.Limits[i], c.Demand(i).Amount
	if c.Op != Report {
		return l.Charge(s, now, amount)
	}
	if l.Algorithm == TokenBucket { // Unlike that of a window, its debt does not expire, so one report is bounded too.
		amount = min(amount, l.Tokens()+l.maxDebt())
	}
	return l.chargeUpTo(s, now, amount, MaxTokens)
}
