package main

import (
	"os"
	"strings"
	"time"
)

// This file has the flags and variables of commit 9bc9875 (1 December 2026) that have another name today, or
// none. They still work, so that an upgrade needs no preparation, and can go with version 1.0. Neither the help nor the
// documentation shows them.

// Old names of flags and variables, with those of today.
var (
	oldFlags = map[string]string{
		"--redis-lanes":   "--redis-connections",
		"--deny-cache":    "--bucket-cache",
		"--no-deny-cache": "--no-bucket-cache",
		"--hurry":         "--fast-sentinels",
	}
	oldVariables = map[string]string{
		"RATELIMIT_REDIS_LANES": "RATELIMIT_REDIS_CONNECTIONS",
		"RATELIMIT_DENY_CACHE":  "RATELIMIT_BUCKET_CACHE",
	}
)

// acceptOldNames returns args with today's names of flags, and sets today's variables from the old ones. If a variable
// is set under both names, today's counts.
func acceptOldNames(args []string) []string {
	for old, now := range oldVariables {
		value, given := os.LookupEnv(old)
		if _, known := os.LookupEnv(now); given && !known {
			_ = os.Setenv(now, value) // a value that was in the environment can be in it
		}
	}
	renamed := make([]string, len(args))
	for i, arg := range args {
		renamed[i] = arg
		name, _, _ := strings.Cut(arg, "=")
		if now, old := oldFlags[name]; old {
			renamed[i] = now + arg[len(name):]
		}
	}
	return renamed
}

// oldServeFlags are flags of serve that have no effect but a warning.
type oldServeFlags struct {
	RedisInfoInterval time.Duration `hidden:""`
}
