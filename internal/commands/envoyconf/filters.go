package envoyconf

// The kinds of HTTP filters that reject a request for who has sent it. A kind is the package of a filter's type.
// The stage for before_auth belongs in front of all of them.
var (
	// Authenticating are the kinds that exist for this purpose.
	Authenticating = []string{"api_key_auth", "basic_auth", "ext_authz", "jwt_authn", "oauth2"}
	// MaybeAuthenticating are the kinds that do so or not, depending on their rules or their program.
	MaybeAuthenticating = []string{"dynamic_modules", "ext_proc", "golang", "lua", "rbac", "wasm"}
)

// The kinds of HTTP filters that the late stage belongs in front of.
var (
	// Caching are the kinds that send a request to the backend themselves, past all later filters.
	Caching = []string{"cache", "cache_v2"}
	// Signing are the kinds that put a signature or a credential for the backend into a header.
	Signing = []string{"aws_lambda", "aws_request_signing", "credential_injector"}
)
