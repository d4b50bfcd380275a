package generate

import (
	"fmt"

	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// limitHeader is x-ratelimit-NAME. If its format gives an empty value, the response keeps the header that it has.
type limitHeader struct{ name, format string }

// limitHeaders makes the headers with a format, which gets the key of each value in the service's metadata.
func limitHeaders(format func(key string) string) (limit, remaining, reset limitHeader) {
	return limitHeader{"limit", format(match.MetadataLimit)}, limitHeader{"remaining", format(match.MetadataRemaining)},
		limitHeader{"reset", format(match.MetadataReset)}
}

func replacingAll() []limitHeader {
	limit, remaining, reset := limitHeaders(always)
	return []limitHeader{limit, remaining, reset}
}

func keepingTighter() []limitHeader {
	limit, remaining, reset := limitHeaders(unlessTighter)
	return []limitHeader{limit, remaining, reset}
}

func keepingOtherDenials() []limitHeader {
	limit, remaining, reset := limitHeaders(unlessOtherDenial)
	// The format recognizes another filter's denial by x-ratelimit-remaining, so ours must not be there yet.
	return []limitHeader{limit, reset, remaining}
}

const (
	hasLimitHeaders = "'x-ratelimit-remaining' in response.headers"
	theirRemaining  = "response.headers['x-ratelimit-remaining']"
)

// always returns the format of an x-ratelimit header that replaces any other. It costs Envoy least.
func always(key string) string { return "%DYNAMIC_METADATA(" + answers + ":" + key + ")%" }

// unlessOtherDenial keeps the headers of a reply that another filter has made. A backend's are replaced, also if they
// come from a cache. A missing value is an error, whose result is empty too, and a test for it would double the cost.
func unlessOtherDenial(key string) string {
	const isOfBackend = "has(response.code_details) && " +
		"(response.code_details == 'via_upstream' || response.code_details.startsWith('cache.'))"
	// A denial by a filter of the user's that calls the service too has the same metadata, but nothing left.
	_, isDenial := metadataValue([]string{answers, denial.MetadataKind})
	remaining, _ := metadataValue([]string{answers, match.MetadataRemaining})
	isOurDenial := fmt.Sprintf("%s && (%s == '0' || %s != '0')", isDenial, remaining, theirRemaining)
	value, _ := metadataValue([]string{answers, key})
	return fmt.Sprintf("%%CEL(%s && !(%s) && !(%s) ? '' : %s)%%", hasLimitHeaders, isOfBackend, isOurDenial, value)
}

// unlessTighter keeps the headers of a BackendTrafficPolicy's limit, if that has less left.
func unlessTighter(key string) string {
	ours, _ := metadataValue([]string{answers, match.MetadataRemaining})
	value, exists := metadataValue([]string{answers, key})
	isTighter := fmt.Sprintf("%s && %s.matches('^[0-9]{1,18}$') && int(%[2]s) < int(%s)",
		hasLimitHeaders, theirRemaining, ours)
	return fmt.Sprintf("%%CEL(%s && !(%s) ? %s : '')%%", exists, isTighter, value)
}
