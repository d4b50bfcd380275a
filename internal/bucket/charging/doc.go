// Package charging builds and reads the charges that do more than spend tokens: those with a queue, timed refunds and
// reservations. It also tells which requests have the same policies.
package charging
