package fingerprint

// Released lets the tests compare the list with the types. They are in another package, because pkg/policy imports
// this one.
var Released = released
