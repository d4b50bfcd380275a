package labtest_test

import (
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// A provider refuses its commands in its own words, and passes on all others, several at a time as well.
func TestManaged(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	for _, tt := range []struct {
		provider labtest.Provider
		command  string
		refusal  string // How the error begins; "" if the server answers.
	}{
		{labtest.ElastiCacheServerless, "EVAL return{} 0", "ERR Lua scripts without any input keys are not supported."},
		{labtest.ElastiCacheServerless, "EVAL return{KEYS[1],{}} 1 k", ""},
		{labtest.ElastiCacheServerless, "ROLE", ""},
		{labtest.ElastiCache, "CONFIG GET port", "ERR unknown command 'config', with args beginning with: 'GET' 'port'"},
		{labtest.ElastiCache, "EVAL return{} 0", ""},
		{labtest.MemoryDB, "SAVE", "ERR unknown command 'save'"},
		{labtest.Memorystore, "CONFIG GET port", "NOPERM User default has no permissions to run the 'config|get' command"},
		{labtest.RedisCloud, "ROLE", "ERR unknown command 'role'"},
		{labtest.RedisCloud, "PING", ""},
		{labtest.Upstash, "ROLE", "ERR unknown command 'role'"},
		{labtest.Upstash, "ACL WHOAMI", ""},
		{labtest.Aiven, "ACL WHOAMI", "ERR unknown command 'acl'"},
	} {
		t.Run(tt.provider.String()+": "+tt.command, func(t *testing.T) {
			t.Parallel()
			managed := labtest.NewManaged(t, tt.provider, server.Network(), server.Addr())
			client := redis.NewClient(&redis.Options{Addr: managed.Addr(), MaxRetries: -1})
			defer client.Close()
			var args []any
			for word := range strings.FieldsSeq(tt.command) {
				args = append(args, word)
			}
			pipe := client.Pipeline()
			before, asked, after := pipe.Echo(t.Context(), "a"), pipe.Do(t.Context(), args...), pipe.Echo(t.Context(), "b")
			_, _ = pipe.Exec(t.Context()) // Each command has its own error.
			if before.Val() != "a" || after.Val() != "b" {
				t.Errorf("the answers around it are %v and %v", before, after)
			}
			err := asked.Err()
			if tt.refusal == "" && err != nil || tt.refusal != "" && (err == nil || !strings.HasPrefix(err.Error(), tt.refusal)) {
				t.Errorf("the error is %v, want %q", err, tt.refusal)
			}
		})
	}
}
