// Package jitter keeps replicas from acting in step. Its numbers come from the clock, whose nanoseconds differ between
// processes and repeat in a simulation.
package jitter

import "time"

// Fraction returns a number from 0 to below 1.
func Fraction() float64 {
	// This is the finalizer of SplitMix64, which spreads times that are close together.
	x := uint64(time.Now().UnixNano())
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return float64((x^x>>31)>>11) / (1 << 53)
}

// Below returns a number from 0 to below n.
func Below[T ~int | ~int64](n T) T { return T(Fraction() * float64(n)) }
