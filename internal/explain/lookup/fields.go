package lookup

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// Fields describe an HTTP request beyond its method and URL, as a person types them.
type Fields struct {
	// Header has lines like "name: value".
	Header                      []string
	Claim, Metadata             map[string]string
	ClientAddress, MTLSIdentity string
}

// IsRequest tells whether the arguments are a method and a URL instead of a descriptor.
func IsRequest(args []string) bool {
	return len(args) == 2 && !strings.Contains(args[0], "=") && strings.Contains(args[1], "/")
}

// assumedOrigin completes a URL that is only a path.
const assumedOrigin = "http://localhost"

// Describe returns the request. Its errors name the flags of the commands.
func (f *Fields) Describe(method, url string) (*match.Description, error) {
	isPath := strings.HasPrefix(url, "/")
	if isPath {
		url = assumedOrigin + url
	} else if !strings.Contains(url, "://") {
		url = "http://" + url
	}
	if _, err := netip.ParseAddr(f.ClientAddress); err != nil && f.ClientAddress != "" {
		return nil, fmt.Errorf("--client-address: %q must be an IP address", f.ClientAddress)
	}
	request := &match.Description{
		Method: strings.ToUpper(method), URL: url, Header: http.Header{}, Claims: f.claims(), Metadata: map[string]any{},
		ClientAddress: f.ClientAddress, MTLSIdentity: f.MTLSIdentity, IsHostAssumed: isPath,
	}
	for _, text := range f.Header {
		name, value, ok := strings.Cut(text, ":")
		if !ok || name == "" {
			return nil, fmt.Errorf("--header: %q must be of the form 'NAME: VALUE'", text)
		}
		request.Header.Add(name, value)
	}
	for name, text := range f.Metadata {
		request.Metadata[name] = listOrText(text)
	}
	return request, nil
}

// listOrText returns the value of a claim or of metadata.
func listOrText(text string) any {
	if list := []any{}; strings.HasPrefix(text, "[") && json.Unmarshal([]byte(text), &list) == nil {
		return list
	}
	return text
}

// claims returns the payload of the JWT. A name with dots stands both at the top and nested, so that it is found
// however a policy writes it.
func (f *Fields) claims() map[string]any {
	payload := map[string]any{}
	for name, text := range f.Claim {
		value := listOrText(text)
		object, names := payload, strings.Split(name, ".")
		for _, step := range names[:len(names)-1] {
			inner, ok := object[step].(map[string]any)
			if !ok {
				inner = map[string]any{}
			}
			object[step] = inner
			object = inner
		}
		payload[name], object[names[len(names)-1]] = value, value
	}
	return payload
}
