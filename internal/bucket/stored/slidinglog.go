// This file has the numbers that decide which admissions a sliding window stores. They are part of the format in Redis,
// so the Go algorithm, its refunds and the Lua script all take them from here.

package stored

// A charge is joined with the newest admission, so that the log stays short. Its tokens then return later.
const (
	// WindowParts bounds how long the return of a token is delayed: by at most 1/WindowParts of the period.
	WindowParts = 20
	// LimitParts bounds how many tokens are delayed at one time: at most 1/LimitParts of the capacity.
	LimitParts = 16
	// LongLog is the number of admissions from which only WindowParts counts. The two bounds alone open at most 42 and
	// 15 admissions, so a log gets there only by refunds, debt or an edit.
	LongLog = 57
	// MaxAdmissions is the most that released versions read. Only an edit of the period can lead beyond it.
	MaxAdmissions = 99
)
