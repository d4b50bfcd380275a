package match

import (
	"slices"
	"strings"
)

// HasScheme tells whether a is a header with credentials, such as "Bearer TOKEN". Servers ignore the case of the
// scheme, and the number of spaces behind it.
func (a Attribute) HasScheme() bool {
	return a.Source == Header && (a.Field == "authorization" || a.Field == "proxy-authorization")
}

// usualSchemes has the spellings that clients send, where those are not a capital and small letters. They name buckets,
// so the list must not change between releases.
var usualSchemes = [...]string{
	"ApiKey", "Api-Key", "AWS4-HMAC-SHA256", "DPoP", "JWT", "NTLM", "OAuth", "SharedKey", "SSWS",
}

// WithUsualScheme returns the one spelling of credentials: "Bearer x" for "BEARER  x". A value of one word has no
// scheme, and stays as it is.
func WithUsualScheme(value string) string {
	end := strings.IndexAny(value, " \t")
	if end <= 0 {
		return value
	}
	scheme, credentials := usualScheme(value[:end]), skipBlanks(value[end:])
	if scheme == value[:end] && value[end:len(value)-len(credentials)] == " " {
		return value
	}
	return scheme + " " + credentials
}

func usualScheme(scheme string) string {
	for _, usual := range usualSchemes {
		if len(scheme) == len(usual) && strings.EqualFold(scheme, usual) {
			return usual
		}
	}
	first, rest := scheme[0], scheme[1:]
	isCapital := func(r rune) bool { return 'A' <= r && r <= 'Z' }
	switch {
	case 'a' <= first && first <= 'z':
		return string(rune(first-'a'+'A')) + lowerASCII(rest)
	case strings.ContainsFunc(rest, isCapital):
		return scheme[:1] + lowerASCII(rest)
	default:
		return scheme
	}
}

// acceptsCredentials tells whether c accepts a value of a header with a scheme, however either of them spells that.
func (c *Condition) acceptsCredentials(value string) bool {
	value = WithUsualScheme(value)
	isIt := func(own string) bool { return WithUsualScheme(own) == value }
	fits := func(w Wildcard) bool {
		if start := WithUsualScheme(w[0]); start != w[0] {
			w = slices.Concat(Wildcard{start}, w[1:])
		}
		return w.fits(value)
	}
	return value != "" && (slices.ContainsFunc(c.Values, isIt) || slices.ContainsFunc(c.Wildcards, fits) ||
		c.AnyCase != nil && fitsAny(c.AnyCase, lowerASCII(value)))
}
