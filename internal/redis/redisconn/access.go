package redisconn

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/honestlimit/ratelimit/internal/base/textfile"
)

// Access is what a server demands of its clients: an account and TLS. The zero value is no account and plain text.
type Access struct {
	// Username is the ACL user; empty for the default user.
	Username string
	// Password is empty if the server asks for none.
	Password Secret
	// PasswordFile holds the password. It is read again for every connection, so a rotated password needs no restart.
	PasswordFile string
	// UserInFile allows PasswordFile to hold user:password.
	UserInFile bool
	// TLS is set to speak it. The certificate's name must be the host that is dialed, unless AnyName is set: then it is
	// enough that a trusted authority has signed it.
	TLS, AnyName bool
	// CAFile holds the PEM certificates that the server is verified by. Default: those of the system. All three files
	// are read again for every connection.
	CAFile string
	// CertFile and KeyFile are the PEM pair shown to a server that demands a client certificate.
	CertFile, KeyFile string
	// DB is the number of the database.
	DB int
	// Dialer opens the sockets. It is set by tests only. Default: a net.Dialer.
	Dialer Dialer
}

// Dialer opens sockets, as a net.Dialer does.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// Validate reports every contradiction. It reads no files: they may appear later.
func (a Access) Validate() error {
	var errs []error
	if !a.TLS && cmp.Or(a.CAFile, a.CertFile, a.KeyFile) != "" {
		errs = append(errs, errors.New("certificates are given, but TLS is not enabled (rediss:// or TLS)"))
	}
	if (a.CertFile == "") != (a.KeyFile == "") {
		errs = append(errs, errors.New("a client certificate needs both its certificate and its key"))
	}
	if a.Password != "" && a.PasswordFile != "" {
		errs = append(errs, errors.New("give the password or a password file, not both"))
	}
	return errors.Join(errs...)
}

// Target is a server, and the credentials and certificates as they are now.
type Target struct {
	// Address is host:port, or the path of a socket.
	Address string
	// Username and Password are empty if the server asks for none.
	Username string
	Password Secret
	// DB is the number of the database.
	DB int
	// TLS is nil for plain text.
	TLS *tls.Config
	// Dialer opens the socket. It is set by tests only. Default: a net.Dialer.
	Dialer Dialer
}

// FileError is why a file with a password or a certificate cannot be used.
type FileError struct{ error }

// Unwrap returns the error of the file system.
func (e FileError) Unwrap() error { return e.error }

// Target reads the files of a for a connection to the address, which is host:port or the path of a socket.
func (a Access) Target(address string) (Target, error) {
	t := Target{Address: address, Username: a.Username, Password: trimmed([]byte(a.Password)), DB: a.DB, Dialer: a.Dialer}
	if a.PasswordFile != "" {
		password, err := os.ReadFile(a.PasswordFile)
		if err != nil {
			return Target{}, FileError{fmt.Errorf("password file: %w", err)}
		}
		t.Password = trimmed(password)
		if user, secret, found := strings.Cut(string(t.Password), ":"); found && a.UserInFile {
			t.Username, t.Password = user, Secret(secret)
		}
	}
	if !a.TLS {
		return t, nil
	}
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return Target{}, fmt.Errorf("address of a server that speaks TLS: %w", err)
	}
	t.TLS = &tls.Config{ServerName: host, MinVersion: tls.VersionTLS12}
	if err = a.readCertificates(t.TLS); err != nil {
		return Target{}, FileError{err}
	}
	if a.AnyName {
		t.TLS.InsecureSkipVerify = true // verifySigner does all but compare the name
		t.TLS.VerifyConnection = verifySigner(t.TLS.RootCAs)
	}
	return t, nil
}

// TargetAt is Target for a server that Sentinels announce at one address, and that is reached at another. Its
// certificate must be for the announced host.
func (a Access) TargetAt(announced, reached string) (Target, error) {
	t, err := a.Target(announced)
	t.Address = reached
	return t, err
}

// trimmed removes the byte order mark and the final line ending that editors and echo add. Variables have them too
// when they are filled from a file, as with a Kubernetes Secret. Spaces stay, because a password may contain them.
func trimmed(password []byte) Secret {
	return Secret(bytes.TrimRight(textfile.Decode(password), "\r\n"))
}

// verifySigner returns a function for tls.Config.VerifyConnection that wants a certificate of the authorities.
func verifySigner(authorities *x509.CertPool) func(tls.ConnectionState) error {
	return func(s tls.ConnectionState) error {
		options := x509.VerifyOptions{Roots: authorities, Intermediates: x509.NewCertPool()}
		for _, c := range s.PeerCertificates[1:] {
			options.Intermediates.AddCert(c)
		}
		if _, err := s.PeerCertificates[0].Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
		}
		return nil
	}
}

func (a Access) readCertificates(cfg *tls.Config) error {
	if a.CAFile != "" {
		pem, err := os.ReadFile(a.CAFile)
		if err != nil {
			return fmt.Errorf("CA file: %w", err)
		}
		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(pem) {
			return fmt.Errorf("CA file: no certificate in %s", a.CAFile)
		}
	}
	if a.CertFile == "" {
		return nil
	}
	pair, err := tls.LoadX509KeyPair(a.CertFile, a.KeyFile)
	if err != nil {
		return fmt.Errorf("client certificate: %w", err)
	}
	cfg.Certificates = []tls.Certificate{pair}
	return nil
}

// network is that of the address.
func (t Target) network() string {
	if strings.HasPrefix(t.Address, "/") {
		return "unix"
	}
	return "tcp"
}

// Secret is a string that never shows itself in logs or errors.
type Secret string

// String hides the secret.
func (s Secret) String() string {
	if s == "" {
		return ""
	}
	return "[secret]"
}

// GoString hides the secret.
func (s Secret) GoString() string { return s.String() }

// MarshalText hides the secret.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
