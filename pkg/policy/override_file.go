package policy

import "regexp"

// rangeForm is what an author means as a CIDR range.
var rangeForm = regexp.MustCompile(`^(\d+(\.\d+){2,3}|[[:xdigit:].]*:[[:xdigit:]:.]*:[[:xdigit:].]*)/\d+$`)
