// Package accesslog reads the requests in access logs, in the order in which they began.
//
//	request.go   what a line says about a request
//	reader.go    merging and sorting the inputs
//	source.go    the lines of one input
//	decode.go    gzip, UTF-16 and line ends
//	fields.go    the fields that all formats are split into, and which of them a log lacks
//	text.go      the text formats
//	json.go      the JSON formats
//	values.go    the meaning of each field
//	unit.go      whether request_time has seconds or milliseconds
//	result.go    how far a request has got
//	periodic.go  the several lines that Envoy can write for one request
package accesslog

import "time"

// Request is what a line says about a request.
type Request struct {
	// Start is when the request began, in microseconds since the epoch.
	Start    int64
	Duration time.Duration
	// Path has the query, and Client is an IP address.
	Method, Host, Path, Client string
	// Status is 0 if there was no response. GRPCStatus is a number, and Details are Envoy's response code details. Both
	// are empty if the line has none.
	Status              int
	GRPCStatus, Details string
	Result              Result
	// IsResultAssumed is true if the request counts as Limited by its status alone.
	IsResultAssumed bool
	// Values has the text of each of Config.Attributes, which is empty if the request has none.
	Values []string
	// IsJSON tells which Values are JSON of another type than a string. It is nil if none is.
	IsJSON []bool
	Format *Format
}

// Result says how far a request has got.
type Result uint8

// The results.
const (
	// Served requests have reached a backend, or the log does not tell.
	Served Result = 1 + iota
	// Unreached requests have passed all filters, but found no backend.
	Unreached
	// Limited requests were denied by a rate limit.
	Limited
	// Rejected requests were denied by another filter of the proxy, such as authentication.
	Rejected
	// Unrouted requests had no route to a backend, such as a redirect, or were answered ahead of all limits, such as a
	// CORS preflight. Envoy asks no rate limit service about those.
	Unrouted
)

// The fields that a format can lack, besides Config.Attributes.
const (
	FieldHost     = "host"
	FieldClient   = "client_address"
	FieldDuration = "duration"
	FieldStatus   = "status"
)

// FieldQuery is lacking if the paths of a log may have lost their queries. It is reported only if Config.Attributes
// has it.
const FieldQuery = "query"

// Format is what some lines have in common. It is immutable, and there are few, so its address can be a key.
type Format struct {
	// Lacks has the fields and attributes that these lines do not have, whatever their requests had.
	Lacks []string
}
