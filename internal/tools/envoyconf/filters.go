package envoyconf

// The kinds of HTTP filters that reject a request for who has sent it. A kind is the package of a filter's type.
// The stage for before_auth belongs in front of all of them.
var (
	// Authenticating are the kinds that exist for this purpose.
	Authenticating = []string{"api_key_auth", "basic_auth", "ext_authz", "jwt_authn", "oauth2"}
	// MaybeAuthenticating are the kinds that do so or not, depending on their rules or their program.
	MaybeAuthenticating = []string{"dynamic_modules", "ext_proc", "golang", "lua", "rbac", "wasm"}
)
