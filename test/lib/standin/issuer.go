package standin

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// What envoy/envoy.yaml expects in a token.
const (
	IssuerName = "https://issuer.trial.invalid"
	Audience   = "mesh"
)

// Files of an Issuer, in its directory.
const (
	KeySetFile = "jwks.json" // public: Envoy verifies tokens with it
	KeyFile    = "key.json"  // private
)

// Issuer signs tokens. It is safe for concurrent use.
type Issuer struct {
	// KeySet is the content of KeySetFile.
	KeySet []byte
	signer jose.Signer
}

// OpenIssuer returns the issuer whose key is in dir. It makes the directory and the key if they are missing.
func OpenIssuer(dir string) (*Issuer, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("standin: %w", err)
	}
	path := filepath.Join(dir, KeyFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		text, err = newKey(path)
	}
	if err != nil {
		return nil, fmt.Errorf("standin: %w", err)
	}
	var key jose.JSONWebKey
	if err := json.Unmarshal(text, &key); err != nil {
		return nil, fmt.Errorf("standin: read %s: %w (delete it to get a new key)", path, err)
	}
	set, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key.Public()}})
	if err != nil {
		return nil, fmt.Errorf("standin: encode the key set: %w", err)
	}
	if err := os.WriteFile(filepath.Join(dir, KeySetFile), set, 0o644); err != nil {
		return nil, fmt.Errorf("standin: %w", err)
	}
	signer, err := jose.NewSigner(
		jose.SigningKey{Algorithm: jose.ES256, Key: key}, new(jose.SignerOptions).WithType("JWT"))
	if err != nil {
		return nil, fmt.Errorf("standin: use the key: %w", err)
	}
	return &Issuer{KeySet: set, signer: signer}, nil
}

func newKey(path string) (text []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	text, err = json.Marshal(jose.JSONWebKey{Key: key, KeyID: "trial", Algorithm: string(jose.ES256), Use: "sig"})
	if err != nil {
		return nil, err
	}
	return text, os.WriteFile(path, text, 0o600)
}

// Token returns a token for the tenant that expires after life. A negative life makes one that has expired.
func (i *Issuer) Token(tenant string, life time.Duration) (string, error) {
	now := time.Now()
	return i.Sign(jwt.Claims{
		Issuer: IssuerName, Audience: jwt.Audience{Audience}, Subject: tenant,
		IssuedAt: jwt.NewNumericDate(now), Expiry: jwt.NewNumericDate(now.Add(life)),
	})
}

// Sign returns a token with exactly these claims, which need not be good ones.
func (i *Issuer) Sign(claims any) (string, error) {
	text, err := jwt.Signed(i.signer).Claims(claims).Serialize()
	if err != nil {
		return "", fmt.Errorf("standin: sign: %w", err)
	}
	return text, nil
}
