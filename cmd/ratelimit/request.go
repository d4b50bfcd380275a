package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strings"

	"github.com/honestlimit/ratelimit/internal/match"
)

// requestFlags describe an HTTP request beyond its method and URL. A command sets the default of the address.
type requestFlags struct {
	Header        []string          `env:"-" short:"H" sep:"none" placeholder:"'NAME: VALUE'" help:"Header of the request. Repeatable."`
	Claim         map[string]string `env:"-" mapsep:"none" placeholder:"NAME=VALUE" help:"Claim of the request's JWT, like org.id=acme or roles=[\"admin\"]. Repeatable."`
	Metadata      map[string]string `env:"-" mapsep:"none" placeholder:"NAMESPACE:KEY=VALUE" help:"Dynamic metadata of the request. Repeatable."`
	ClientAddress string            `env:"-" default:"${client_address}" help:"IP address of the client."`
	MTLSIdentity  string            `env:"-" name:"mtls-identity" placeholder:"URI" help:"Identity in the client's certificate."`
}

// isRequest tells whether the arguments are a method and a URL instead of a descriptor.
func isRequest(args []string) bool {
	return len(args) == 2 && !strings.Contains(args[0], "=") && strings.Contains(args[1], "/")
}

func (f *requestFlags) isSet() bool {
	return len(f.Header)+len(f.Claim)+len(f.Metadata) > 0 || f.ClientAddress+f.MTLSIdentity != ""
}

func (f *requestFlags) request(method, url string) (*match.Description, error) {
	if strings.HasPrefix(url, "/") {
		url = "http://localhost" + url
	} else if !strings.Contains(url, "://") {
		url = "http://" + url
	}
	if _, err := netip.ParseAddr(f.ClientAddress); err != nil && f.ClientAddress != "" {
		return nil, fmt.Errorf("--client-address: %q must be an IP address", f.ClientAddress)
	}
	request := &match.Description{
		Method: strings.ToUpper(method), URL: url, Header: http.Header{}, Claims: f.claims(), Metadata: map[string]any{},
		ClientAddress: f.ClientAddress, MTLSIdentity: f.MTLSIdentity,
	}
	for _, text := range f.Header {
		name, value, ok := strings.Cut(text, ":")
		if !ok || name == "" {
			return nil, fmt.Errorf("--header: %q must be of the form 'NAME: VALUE'", text)
		}
		request.Header.Add(name, value)
	}
	for name, value := range f.Metadata {
		request.Metadata[name] = value
	}
	return request, nil
}

// claims returns the payload of the JWT. A name with dots stands both at the top and nested, so that it is found
// however a policy writes it.
func (f *requestFlags) claims() map[string]any {
	payload := map[string]any{}
	for name, text := range f.Claim {
		var value any = text
		if list := []any{}; json.Unmarshal([]byte(text), &list) == nil && strings.HasPrefix(text, "[") {
			value = list
		}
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
