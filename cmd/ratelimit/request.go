package main

import (
	"fmt"
	"strings"

	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// requestFlags describe an HTTP request beyond its method and URL.
type requestFlags struct {
	Header        []string          `env:"-" short:"H" sep:"none" placeholder:"'NAME: VALUE'" help:"Header of the request. Repeatable."`
	Claim         map[string]string `env:"-" mapsep:"none" placeholder:"NAME=VALUE" help:"Claim of the request's JWT, like org.id=acme or roles=[\"admin\"]. Repeatable."`
	Metadata      map[string]string `env:"-" mapsep:"none" placeholder:"NAMESPACE:KEY=VALUE" help:"Dynamic metadata of the request. Repeatable."`
	ClientAddress string            `env:"-" help:"IP address of the client."`
	MTLSIdentity  string            `env:"-" name:"mtls-identity" placeholder:"URI" help:"Identity in the client's certificate."`
}

// refuseAll is for arguments that are a descriptor, which the flags would not change.
func (f *requestFlags) refuseAll() error {
	isSet := len(f.Header)+len(f.Claim)+len(f.Metadata) > 0 || f.ClientAddress+f.MTLSIdentity != ""
	return refuse(isSet, "the flags that describe a request need a method and a URL in place of KEY=VALUE")
}

func (f *requestFlags) request(args []string) (*match.Description, error) {
	return (*lookup.Fields)(f).DescribeLine(strings.Join(args, " "))
}

// printUnchecked tells what a command has left out of its answer.
func (s *streams) printUnchecked(sentences ...string) {
	for _, sentence := range sentences {
		fmt.Fprintln(s.err, wrapFor(s.err, "not checked: "+sentence))
	}
}
