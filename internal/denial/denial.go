// Package denial has what a policy says about the requests that it denies: the fields block_for and response.
package denial

import "github.com/honestlimit/ratelimit/pkg/limit"

// Options are those of one policy. The zero value changes nothing.
type Options struct {
	// Block has one sliding window, for one token, that is as long as block_for. A key is blocked while that token is
	// spent. It is nil without block_for.
	Block []limit.Limit
	// BlockEndpoint is the endpoint of that window. It has no fallback rate, so the fallback limiter keeps blocks by key.
	BlockEndpoint limit.Endpoint
	// Body is that of the 429, and ContentType says what it is.
	Body, ContentType string
	// HidesNumbers keeps the limit and what is left of it from clients.
	HidesNumbers bool
}

// Attached lets policy.Policy carry Options, although its exported API is frozen. It embeds this under an unexported
// name, so that only Of can read it.
type Attached struct{ options *Options }

// Attach returns the field that carries options.
func Attach(o *Options) Attached { return Attached{o} }

func (a *Attached) denial() *Options { return a.options }

var none Options

// Of returns the options of a *policy.Policy. They must not be changed.
func Of(policy interface{ denial() *Options }) *Options {
	if o := policy.denial(); o != nil {
		return o
	}
	return &none
}
