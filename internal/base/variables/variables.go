// Package variables names the settings of drop-in mode, in which flags have no effect. It is the inverse of
// dropin.ReadEnvironment.
package variables

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
)

// Names maps flags of `ratelimit serve` to the variables that set them. Nil translates nothing.
type Names map[string]string

// Usual are the names in an environment that has only the variables of envoyproxy/ratelimit.
var Usual = In(nil, nil)

// AddMissing gives its RATELIMIT_ variable to each of these flags that has no entry.
func (v Names) AddMissing(flags []string) {
	for _, flag := range flags {
		v[flag] = cmp.Or(v[flag], ownVariable(flag))
	}
}

func ownVariable(flag string) string {
	return "RATELIMIT_" + strings.ToUpper(strings.ReplaceAll(strings.TrimPrefix(flag, "--"), "-", "_"))
}

// setting matches a flag or the variable of a password, and what is before it. One in a path is the user's text.
var setting = regexp.MustCompile(`(^|[\s(])(--[a-z][a-z-]*|RATELIMIT_[A-Z]+_PASSWORD)\b`)

// fileOrVariable matches the first of two ways to give a password. In drop-in mode, a text names only the one in use.
var fileOrVariable = regexp.MustCompile(`--[a-z]+-password-file or (RATELIMIT_)`)

// Translate replaces the flags in a text. It leaves those of other commands.
func (v Names) Translate(text string) string {
	if v == nil {
		return text
	}
	return setting.ReplaceAllStringFunc(fileOrVariable.ReplaceAllString(text, "$1"), func(found string) string {
		match := setting.FindStringSubmatch(found)
		return match[1] + cmp.Or(v[match[2]], match[2])
	})
}

// environment has the variables of the process, and those that dropin.ReadEnvironment has made of them.
type environment struct{ values, translated map[string]string }

// In returns the names that take effect in an environment.
func In(values, translated map[string]string) Names {
	e := environment{values, translated}
	v := Names{
		"--grpc": "GRPC_HOST and GRPC_PORT", "--admin": "DEBUG_HOST and DEBUG_PORT",
		"--policies": "RUNTIME_ROOT and RUNTIME_SUBDIRECTORY", "--shadow": "SHADOW_MODE=true",
		"--top": "RATELIMIT_TOP=true",
	}
	if e.values["GRPC_UDS"] != "" {
		v["--grpc"] = "GRPC_UDS"
	}
	if e.values["CONFIG_TYPE"] == "GRPC_XDS_SOTW" {
		v["--policies"] = "CONFIG_GRPC_XDS_SERVER_URL"
	}
	if e.isTrue("RATELIMIT_SHADOW") && !e.isTrue("SHADOW_MODE") {
		v["--shadow"] = "RATELIMIT_SHADOW=true"
	}
	// choose names the variables of envoyproxy/ratelimit. It names our RATELIMIT_ variable instead if theirs are not
	// read, or if ours is set and none of theirs overrides it.
	choose := func(areRead bool, theirs Names) {
		for name, variable := range theirs {
			own := ownVariable(strings.TrimPrefix(name, "RATELIMIT_"))
			if !areRead || (e.values[own] != "" && translated[own] == "") {
				variable = own
			}
			v[name] = variable
		}
	}
	hasURL := e.values["REDIS_URL"] != "" || e.values["RATELIMIT_REDIS"] == ""
	choose(true, Names{
		"--redis-key-prefix": "CACHE_KEY_PREFIX", "--log-level": "LOG_LEVEL", "--log-format": "LOG_FORMAT",
	})
	choose(hasURL, Names{"--redis": "REDIS_URL", "--redis-tls": "REDIS_TLS", "--sentinel-tls": "REDIS_TLS"})
	choose(e.isTrue("GRPC_SERVER_USE_TLS"), Names{
		"--grpc-cert": "GRPC_SERVER_TLS_CERT", "--grpc-key": "GRPC_SERVER_TLS_KEY",
		"--grpc-client-ca": "GRPC_CLIENT_TLS_CACERT",
	})
	needs := ""
	if !e.isTrue("REDIS_TLS") {
		needs = " (with REDIS_TLS)"
	}
	for _, server := range []string{"--redis", "--sentinel"} {
		choose(hasURL, Names{
			server + "-ca": "REDIS_TLS_CACERT" + needs, server + "-any-name": "REDIS_TLS_SKIP_HOSTNAME_VERIFICATION" + needs,
			server + "-cert": "REDIS_TLS_CLIENT_CERT" + needs, server + "-key": "REDIS_TLS_CLIENT_KEY" + needs,
		})
		choose(hasURL && !e.usesOwnPassword(ownVariable(server)), e.loginVariables(server))
		if password := ownVariable(server + "-password"); v[password] == password && e.values[password+"_FILE"] != "" {
			v[password] = password + "_FILE"
		}
	}
	return v
}

func (e environment) isTrue(name string) bool {
	isTrue, _ := strconv.ParseBool(e.values[name]) // dropin.ReadEnvironment reports a wrong value.
	return isTrue
}

// usesOwnPassword tells whether the password of a server comes only from the variables of this service.
func (e environment) usesOwnPassword(server string) bool {
	password, file := server+"_PASSWORD", server+"_PASSWORD_FILE"
	return e.values[password]+e.values[file] != "" && e.translated[password]+e.translated[file] == ""
}

// loginVariables are those of envoyproxy/ratelimit. Each holds user:password, or a password alone.
func (e environment) loginVariables(server string) Names {
	inUse, file := "REDIS_AUTH", "REDIS_AUTH_FILE"
	if server == "--sentinel" {
		inUse, file = "REDIS_SENTINEL_AUTH", "REDIS_SENTINEL_AUTH (which takes no file)"
	} else if e.values[file] != "" {
		inUse = file
	}
	return Names{
		server + "-username": "the user in " + inUse + " (user:password)", server + "-password-file": file,
		ownVariable(server + "-password"): inUse,
	}
}
