package console

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// question has the fields of the three forms of a look-up: for a client, a request and a descriptor.
type question struct {
	Domain, Client, Descriptor                                      string
	Request, Headers, ClientAddress, Claims, Metadata, MTLSIdentity string
}

func newQuestion(form url.Values) question {
	field := func(name string) string { return strings.TrimSpace(form.Get(name)) }
	return question{
		Domain: form.Get("domain"), Descriptor: field("descriptor"), Request: field("request"), Headers: field("headers"),
		ClientAddress: field("client_address"), Claims: field("claims"), Metadata: field("metadata"),
		MTLSIdentity: field("mtls_identity"), Client: field("client"),
	}
}

// IsOfRequest tells whether any field of a request is filled in.
func (q question) IsOfRequest() bool {
	return q.Request+q.Headers+q.ClientAddress+q.Claims+q.Metadata+q.MTLSIdentity != ""
}

// forms counts those that are filled in. A browser sends only one.
func (q question) forms() (filled int) {
	for _, isFilled := range []bool{q.Client != "", q.IsOfRequest(), q.Descriptor != ""} {
		if isFilled {
			filled++
		}
	}
	return filled
}

// inquiry returns the call that the request or the descriptor stands for.
func (q question) inquiry(domain *policy.Domain) (inquiry, error) {
	if q.Descriptor != "" {
		entries, err := readPairs("Descriptor", q.Descriptor, "tenant=acme")
		if err != nil {
			return inquiry{}, err
		}
		return descriptorInquiry(domain, entries), nil
	}
	request, err := q.request()
	if err != nil {
		return inquiry{}, err
	}
	return requestInquiry(domain, request), nil
}

// descriptorInquiry accepts the entries as ratelimit bucket does: in any order, and with a range for an address.
func descriptorInquiry(domain *policy.Domain, entries []policy.Entry) inquiry {
	in := inquiry{
		unchecked:   lookup.UncheckedBeside(domain, entries),
		explanation: explain(domain, lookup.ExplainDescriptor(domain, entries), false),
	}
	// After an error, the entries are tried as they are. The explanation says what is wrong with them.
	covered, _ := lookup.Keys(domain, evaluator.Descriptor{Entries: entries}, lookup.Options{AcceptUnlimited: true})
	for i, c := range covered {
		if i == 0 || !slices.Equal(c.Entries, covered[i-1].Entries) {
			in.calls = append(in.calls, call{descriptors: [][]policy.Entry{c.Entries}})
		}
	}
	if in.calls == nil {
		in.calls = []call{{descriptors: [][]policy.Entry{entries}}}
	}
	return in
}

func requestInquiry(domain *policy.Domain, request *match.Description) inquiry {
	in := inquiry{calls: []call{{request: request}}}
	for _, gap := range lookup.Gaps(domain, request) {
		in.unchecked = append(in.unchecked,
			fmt.Sprintf("%v. If the client has one, add it to %q", gap, labelOfSource(gap.Attribute.Source)))
	}
	e, err := lookup.Explain(domain, request)
	if err != nil {
		in.explanation = err.Error()
		return in
	}
	if in.explanation = explain(domain, e, true); slices.Contains(e.Unchecked, lookup.UncheckedAuthentication) {
		in.unchecked = append(in.unchecked, lookup.UncheckedAuthentication)
	}
	return in
}

// explain answers as the command explain does.
func explain(domain *policy.Domain, e *describe.Explanation, isRequest bool) string {
	if e.IsMatched() {
		return e.String()
	}
	return fmt.Sprintf("%v\n\n%v", lookup.UnmatchedError(domain, isRequest), e)
}

// labels has the fields of a request by the flags that the commands have for them.
var labels = map[string]string{
	lookup.MethodAndURL: "Method and URL", "--header": "Headers", "--claim": "JWT claims", "--metadata": "Metadata",
	"--client-address": "Client address", "--mtls-identity": "mTLS identity",
}

func labelOfSource(s match.Source) string { return labels[lookup.FlagOf(s)] }

// doubtfulHeader finds a header whose value is in quotes, or is followed by another header.
var doubtfulHeader = regexp.MustCompile(`^[^:]+:\s*(["'].*["']$|.*\s\w+-[\w-]+:\s)`)

func (q question) request() (*match.Description, error) {
	fields := lookup.Fields{
		Header: lines(q.Headers), ClientAddress: readValue(q.ClientAddress), MTLSIdentity: readValue(q.MTLSIdentity),
	}
	var claimErr, metadataErr error
	fields.Claim, claimErr = readNamed("JWT claims", q.Claims, `org=acme or roles=["admin", "staff"]`)
	fields.Metadata, metadataErr = readNamed("Metadata", q.Metadata, "namespace:key=value")
	request, err := fields.DescribeLine(q.Request)
	if wrong, ok := errors.AsType[*lookup.FieldError](err); ok {
		err = fieldError(labels[wrong.Flag], "%s", wrong.Problem)
	} else if i := slices.IndexFunc(fields.Header, doubtfulHeader.MatchString); i >= 0 {
		err = fieldError("Headers", "%.80q must be one header, without quotes around its value. If the client does "+
			"send that, leave the header out, or use ratelimit bucket", fields.Header[i])
	}
	return request, errors.Join(err, claimErr, metadataErr)
}

// readNamed is readPairs for a field that has each name once.
func readNamed(label, text, example string) (map[string]string, error) {
	pairs, err := readPairs(label, text, example)
	values := map[string]string{}
	for _, e := range pairs {
		if _, isRepeated := values[e.Key]; isRepeated {
			return nil, fieldError(label, `%.80q is given twice. Write several values as a list, like ["a", "b"]`, e.Key)
		}
		values[e.Key] = e.Value
	}
	return values, err
}
