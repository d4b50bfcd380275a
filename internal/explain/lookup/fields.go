package lookup

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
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

// MethodAndURL stands for the flag in a FieldError that is about the arguments.
const MethodAndURL = "the request"

// FieldError says what is wrong with a field, which it names by the flag of the commands.
type FieldError struct{ Flag, Problem string }

func (e *FieldError) Error() string { return e.Flag + ": " + e.Problem }

var (
	// requestStart finds a method and a URL in one argument.
	requestStart = regexp.MustCompile(`^[^\s=]+\s+[^\s=]*/`)
	// methodForm allows only the usual methods in lower case, so that a command such as curl is none.
	methodForm  = regexp.MustCompile(`^([A-Z][A-Z_-]*|(?i:get|head|post|put|patch|delete|options|connect|trace))$`)
	urlForm     = regexp.MustCompile(`^(/|[\pL\pN\[][^"']*/)(.*[^"\p{Pf}])?$`)
	versionForm = regexp.MustCompile(`^(?i)HTTP/[0-9.]+$`)
	headerName  = regexp.MustCompile(`^\w[\w!#$%&*+.^|~-]*$`)
)

// IsRequest tells whether the arguments are a method and a URL instead of a descriptor.
func IsRequest(args []string) bool {
	if len(args) == 1 {
		return requestStart.MatchString(args[0])
	}
	return len(args) > 1 && !strings.Contains(args[0], "=") && strings.Contains(args[1], "/")
}

// DescribeLine is Describe for a line as a log has it, like "POST /ocr HTTP/1.1". The quotes, the method and the
// version can be missing. Any other text is an error, because it would match no policy, and so seem to have no limit.
func (f *Fields) DescribeLine(line string) (*match.Description, error) {
	words := strings.Fields(unquoted(strings.TrimSpace(line)))
	if last := len(words) - 1; last >= 0 && versionForm.MatchString(words[last]) {
		words = words[:last]
	}
	if len(words) == 1 {
		words = []string{http.MethodGet, words[0]}
	}
	switch {
	case len(words) == 0:
		return nil, &FieldError{MethodAndURL, "is missing. Give one like POST /ocr"}
	case len(words) != 2 || !methodForm.MatchString(words[0]) || !urlForm.MatchString(unquoted(words[1])):
		return nil, &FieldError{MethodAndURL, fmt.Sprintf("%.80q must be only a method and a URL, like POST /ocr or "+
			"GET https://api.example.com/search?q=a%%20b. Give headers separately", line)}
	default:
		return f.Describe(words[0], unquoted(words[1]))
	}
}

func unquoted(text string) string {
	if last := len(text) - 1; last > 0 && text[0] == text[last] && (text[0] == '"' || text[0] == '\'') {
		return text[1:last]
	}
	return text
}

// assumedOrigin completes a URL that is only a path.
const assumedOrigin = "http://localhost"

// Describe returns the request. An error is a *FieldError.
func (f *Fields) Describe(method, url string) (*match.Description, error) {
	isPath := strings.HasPrefix(url, "/")
	if isPath {
		url = assumedOrigin + url
	} else if !strings.Contains(url, "://") {
		url = "http://" + url
	}
	if _, err := netip.ParseAddr(f.ClientAddress); err != nil && f.ClientAddress != "" {
		return nil, &FieldError{"--client-address", fmt.Sprintf("%.80q must be an IP address", f.ClientAddress)}
	}
	request := &match.Description{
		Method: strings.ToUpper(method), URL: url, Header: http.Header{}, Claims: f.claims(), Metadata: map[string]any{},
		ClientAddress: f.ClientAddress, MTLSIdentity: f.MTLSIdentity, IsHostAssumed: isPath,
	}
	for _, text := range f.Header {
		name, value, ok := strings.Cut(text, ":")
		if !ok || !headerName.MatchString(name) {
			return nil, &FieldError{"--header", fmt.Sprintf("%.80q must be of the form 'NAME: VALUE'", text)}
		}
		request.Header.Add(name, value)
	}
	for name, text := range f.Metadata {
		if !strings.Contains(name, ":") {
			return nil, &FieldError{"--metadata", fmt.Sprintf("%.80q must be of the form NAMESPACE:KEY", name)}
		}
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
