package match

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// The plain form of the request descriptor is for proxies that can send only constants, headers and the client's
// address. Such a proxy drops a descriptor whose header is missing, so a request has several, which are merged. People
// write it by hand, so it is validated, and it may leave out whatever the policies do not read.

// Plain is the stage of the plain form. There is no other call for the request, neither before nor at its end.
const Plain Stage = "plain"

// The keys that only the plain form has.
const (
	// KeyRemoteAddress is Envoy's name for KeyClient.
	KeyRemoteAddress = "remote_address"
	// KeySends lists the attributes that the proxy sends if the request has them, between spaces.
	KeySends = "sends"
	// KeyBeforeAuth is "true" if no authentication comes before the call.
	KeyBeforeAuth = "before_auth"
)

// The values of KeyOnError.
const (
	OnErrorDeny  = "deny"
	OnErrorAllow = "allow"
)

// PreflightHeader is the header that KeyPreflight is about.
const PreflightHeader = "access-control-request-method"

// What a policy can need of a proxy besides attributes. Like those, it can be unsent.
var (
	// CallAtEnd releases a slot, or reports a usage or a refund.
	CallAtEnd = Attribute{Source: KeyAtEnd}
	// CallBeforeAuth also counts the requests that authentication rejects.
	CallBeforeAuth = Attribute{Source: KeyBeforeAuth}
)

// maxPlainAttributes bounds the attributes of a request, and those that it lists.
const maxPlainAttributes = 256

// plain is what only the plain form tells.
type plain struct {
	sends []Attribute
	// hasBareKey is true if an entry has the name of a header as its key. A misspelt key looks the same.
	hasBareKey   bool
	hasHost      bool
	isBeforeAuth bool
}

// IsPlain tells whether the request is described in the plain form.
func (r *Request) IsPlain() bool { return r.Stage == Plain }

// SetPlain is Set for the plain form. CheckPlain must follow the last entry. Errors quote no value of a request.
func (r *Request) SetPlain(key, value string) error {
	switch key {
	case KeyRequest:
		if Stage(value) != Plain {
			return fmt.Errorf("%s must be %q", KeyRequest, Plain)
		}
		r.Stage = Plain
	case KeyMethod, ":method":
		r.Method = value
	case KeyHost, ":authority":
		r.Host, r.plain.hasHost = value, true
	case KeyPath, ":path":
		if !strings.HasPrefix(value, "/") && value != "*" {
			return errors.New("path must begin with a slash: send the header :path")
		}
		r.Path = value
	case KeyClient, KeyRemoteAddress:
		return r.setAddress(value)
	case KeyPreflight, PreflightHeader:
		r.asksForMethod = true
	case KeyOnError:
		if value != OnErrorDeny && value != OnErrorAllow {
			return fmt.Errorf("%s must be %q or %q", KeyOnError, OnErrorDeny, OnErrorAllow)
		}
		r.DeniesOnError, r.AllowsOnError = value == OnErrorDeny, value == OnErrorAllow
	case KeyBeforeAuth:
		if value != "true" {
			return fmt.Errorf(`%s must be "true", or left out`, KeyBeforeAuth)
		}
		r.plain.isBeforeAuth = true
	case KeySends:
		for word := range strings.FieldsSeq(value) {
			a, _ := ParsePlainKey(word)
			r.plain.sends = append(r.plain.sends, a)
		}
	default:
		a, isBare := ParsePlainKey(key)
		r.entries, r.plain.hasBareKey = append(r.entries, entry{a, value}), r.plain.hasBareKey || isBare
	}
	if max(len(r.entries), len(r.plain.sends)) > maxPlainAttributes {
		return fmt.Errorf("a request can have %d attributes", maxPlainAttributes)
	}
	return nil
}

func (r *Request) setAddress(text string) error {
	if _, err := netip.ParseAddr(text); err == nil {
		r.Client = text
		return nil
	}
	withPort, err := netip.ParseAddrPort(text)
	if err != nil {
		return fmt.Errorf("%s must be one IP address", KeyRemoteAddress)
	}
	r.Client = withPort.Addr().String()
	return nil
}

// ParsePlainKey returns the attribute that a key names. A bare key has no source, and is the name of a header: some
// proxies do not let their users choose the key.
func ParsePlainKey(key string) (a Attribute, isBare bool) {
	switch a = ParseKey(key); {
	case a.Source == Header && a.Field != "":
		return Attribute{Header, strings.ToLower(a.Field)}, false
	case (a.Source == Claim || a.Source == Metadata) && a.Field != "", key == string(MTLSIdentity):
		return a, false
	default:
		return Attribute{Header, strings.ToLower(key)}, true
	}
}

// CheckPlain finds misspelt keys, with which every request would seem to lack an attribute.
func (r *Request) CheckPlain() error {
	if len(r.plain.sends) == 0 && !r.plain.hasBareKey {
		return nil
	}
	for _, e := range r.entries {
		if !slices.Contains(r.plain.sends, e.Attribute) {
			return fmt.Errorf("%s does not list %.100q: list it, or correct the key", KeySends, e.String())
		}
	}
	return nil
}

// InPlainForm returns the attribute of the plain form that a is read from.
func (a Attribute) InPlainForm() Attribute {
	switch a.Source {
	case Query, PathParam:
		return requestPath
	case Cookie:
		return Attribute{Header, "cookie"}
	case ClaimValues, MetadataValues:
		return a.AsText()
	case ResponseHeader, ResponseMetadata, KeyDetails:
		return CallAtEnd
	case ClientAddress, Header, Claim, MTLSIdentity, Host, Metadata:
	}
	return a
}

// sendsPlainly is Sends for the plain form.
func (r *Request) sendsPlainly(a Attribute) bool {
	switch a = a.InPlainForm(); a {
	case requestMethod:
		return r.Method != ""
	case requestHost:
		return r.plain.hasHost
	case requestPath:
		return r.Path != ""
	case Attribute{Source: ClientAddress}:
		return r.Client != ""
	default:
		_, found := r.Lookup(a)
		return found || slices.Contains(r.plain.sends, a)
	}
}

// MayFollowAuth tells whether r is in the plain form, and authentication may have rejected other requests uncounted.
func (r *Request) MayFollowAuth() bool { return r.IsPlain() && !r.plain.isBeforeAuth }

// HidesValues tells whether an attribute is in a header that may have values which the plain form does not show.
//
// Envoy sends only the first value of a repeated header. So a route overwrites the header with that value, and the
// backend reads what was counted. Envoy does not overwrite a header with an empty value.
func (r *Request) HidesValues(a Attribute) bool {
	if !r.IsPlain() || a.InPlainForm().Source != Header {
		return false
	}
	text, found := r.Lookup(a.InPlainForm())
	return found && text == ""
}
