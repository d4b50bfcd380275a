package failure

// SetRand replaces the random numbers, from 0 to 1, that shorten a quarantine.
func SetRand(b *Breaker, f func() float64) { b.rand = f }
