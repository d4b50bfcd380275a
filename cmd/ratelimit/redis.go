package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/server"
)

// redisFlags say where Redis is and how to log in. Every command that talks to Redis has them.
type redisFlags struct {
	Redis          string     `group:"Redis" placeholder:"URL" help:"redis://host:port/db, rediss:// for TLS, unix:///path, sentinel://host:port,host:port/master or cluster://host:port,host:port. In RATELIMIT_REDIS, the URL may include user:password@."`
	RedisLogin     loginFlags `embed:"" prefix:"redis-" group:"Redis" set:"password=RATELIMIT_REDIS_PASSWORD"`
	RedisNAT       []string   `name:"redis-nat" group:"Redis" placeholder:"FROM=TO" help:"Dial TO where Sentinels or the Cluster announce FROM; both are host:port. May be repeated."`
	RedisKeyPrefix string     `group:"Redis" placeholder:"TEXT" help:"Prefix for every key, so that two installations can share a Redis. The ACL must allow <TEXT>rl:*."`
	SentinelLogin  loginFlags `embed:"" prefix:"sentinel-" group:"Sentinels" set:"password=RATELIMIT_SENTINEL_PASSWORD"`
}

// loginFlags say how to log in to a server. There is no flag for the password, because everybody on the machine can
// read the flags of a process.
type loginFlags struct {
	Username     string `placeholder:"NAME" help:"ACL user."`
	PasswordFile string `placeholder:"FILE" help:"File with the password, read for every new connection. Or set ${password}."`
	UserInFile   bool   `hidden:"" help:"The password file can hold user:password."`
	TLS          bool   `name:"tls" help:"Use TLS."`
	CA           string `name:"ca" placeholder:"FILE" help:"PEM CA certificates to trust, instead of the system's."`
	AnyName      bool   `help:"Accept a certificate for another host name, as long as a trusted CA signed it. Any server with such a certificate can then get the password."`
	Cert         string `placeholder:"FILE" help:"PEM client certificate for mTLS."`
	Key          string `placeholder:"FILE" help:"PEM key of the client certificate."`
}

// access returns the login, with the password from the variable or the file. Server is "redis", "sentinel" or "admin".
func (f loginFlags) access(env environment, server string) (redisconn.Access, error) {
	variable := "RATELIMIT_" + strings.ToUpper(server) + "_PASSWORD"
	password := env.get(variable)
	if password != "" && f.PasswordFile != "" {
		return redisconn.Access{}, fmt.Errorf("--%s-password-file and %s are both given", server, variable)
	}
	return redisconn.Access{
		Username: f.Username, Password: redisconn.Secret(password), PasswordFile: f.PasswordFile,
		UserInFile: f.UserInFile,
		TLS:        f.TLS, AnyName: f.AnyName, CAFile: f.CA, CertFile: f.Cert, KeyFile: f.Key,
	}, nil
}

// fromEnvironment tells whether the URL came from its variable and is not visible in the process list as well.
func fromEnvironment(env environment, url string) bool {
	return url == env.get("RATELIMIT_REDIS") &&
		!slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasSuffix(arg, url) })
}

const maxKeyPrefix = 100

// requiredDeployment is deployment for a command that cannot work without Redis.
func (f *redisFlags) requiredDeployment(env environment) (server.Deployment, error) {
	if f.Redis == "" {
		return server.Deployment{}, cmp.Or(env.checkRedisVariables(f.Redis), errors.New("--redis: is missing"))
	}
	return f.deployment(env)
}

// deployment reads the flags, and reports every one that makes no sense by its name.
func (f *redisFlags) deployment(env environment) (server.Deployment, error) {
	d := server.Deployment{NAT: map[string]string{}, KeyPrefix: f.RedisKeyPrefix}
	if f.Redis == "" {
		if f.RedisLogin != (loginFlags{}) || f.SentinelLogin != (loginFlags{}) || len(f.RedisNAT) > 0 ||
			f.RedisKeyPrefix != "" {
			return d, errors.New("--redis: is missing, but other --redis-... or --sentinel-... flags are given")
		}
		return d, nil
	}
	var err error
	d.URL, err = redisconn.ParseURL(f.Redis)
	switch {
	case err != nil:
		return d, fmt.Errorf("--redis: %w", err)
	case d.URL.Password != "" && !fromEnvironment(env, f.Redis):
		return d, errors.New("--redis: holds a password, which everybody on this machine can read: use " +
			"--redis-password-file or RATELIMIT_REDIS_PASSWORD, or pass the URL only in RATELIMIT_REDIS")
	case d.URL.Topology != redisconn.Sentinel && f.SentinelLogin != (loginFlags{}):
		return d, errors.New("--sentinel-...: these flags are for a sentinel:// URL in --redis")
	case strings.ContainsAny(d.KeyPrefix, "{}") || len(d.KeyPrefix) > maxKeyPrefix:
		return d, fmt.Errorf("--redis-key-prefix: must have no braces, and at most %d bytes", maxKeyPrefix)
	}
	var redisErr, sentinelErr error
	d.Data, redisErr = f.RedisLogin.access(env, "redis")
	d.Data = d.URL.Login(d.Data)
	d.Sentinels, sentinelErr = f.SentinelLogin.access(env, "sentinel")
	for _, pair := range f.RedisNAT {
		from, to, _ := strings.Cut(pair, "=")
		_, _, fromErr := net.SplitHostPort(from)
		_, _, toErr := net.SplitHostPort(to)
		if fromErr != nil || toErr != nil {
			err = errors.Join(err, fmt.Errorf("--redis-nat: %q is not announced:port=dialed:port", pair))
		}
		d.NAT[from] = to
	}
	return d, errors.Join(redisErr, sentinelErr, err, d.Data.Validate(), d.Sentinels.Validate())
}
