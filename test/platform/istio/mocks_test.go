//go:build controlplane

package istio_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// kubernetes is an API server whose objects never change. They are listed by resource, such as "pods". istiod needs
// one even if it reads its own resources from files.
type kubernetes map[string][]any

func (k kubernetes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	list := map[string]any{"metadata": map[string]string{"resourceVersion": "1"}, "items": k[path.Base(r.URL.Path)]}
	switch {
	case r.URL.Path == "/version":
		fmt.Fprint(w, `{"major": "1", "minor": "34", "gitVersion": "v1.34.0"}`)
	case r.URL.Query().Has("watch"):
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	case strings.Contains(r.Header.Get("Accept"), "PartialObjectMetadataList"):
		list["kind"], list["apiVersion"] = "PartialObjectMetadataList", "meta.k8s.io/v1"
		fallthrough
	default:
		_ = json.NewEncoder(w).Encode(list) // A failure shows as an istiod that is not ready.
	}
}

// certificate returns one for a service account, signed by ca. Without a ca it returns a CA.
func certificate(t *testing.T, ca *tls.Certificate, namespace, account string) *tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	kit.Check(t, err)
	c := &x509.Certificate{NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	if ca == nil {
		c.Subject, c.IsCA, c.BasicConstraintsValid = pkix.Name{CommonName: "mesh"}, true, true
		ca = &tls.Certificate{Leaf: c, PrivateKey: key}
	} else {
		c.URIs = []*url.URL{{Scheme: "spiffe", Host: "cluster.local", Path: "/ns/" + namespace + "/sa/" + account}}
	}
	der, err := x509.CreateCertificate(rand.Reader, c, ca.Leaf, key.Public(), ca.PrivateKey)
	kit.Check(t, err)
	leaf, err := x509.ParseCertificate(der)
	kit.Check(t, err)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// agent serves the secrets of one pod over SDS, as pilot-agent does.
type agent struct {
	secretv3.UnimplementedSecretDiscoveryServiceServer

	secrets map[string]*tlsv3.Secret
}

func startAgent(t *testing.T, ca *tls.Certificate, p pod) {
	t.Helper()
	inline := func(kind string, der []byte) *corev3.DataSource {
		text := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
		return &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: text}}
	}
	own := certificate(t, ca, p.namespace, p.account)
	key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	kit.Check(t, err)
	server := grpc.NewServer()
	secretv3.RegisterSecretDiscoveryServiceServer(server, &agent{secrets: map[string]*tlsv3.Secret{
		"default": {Name: "default", Type: &tlsv3.Secret_TlsCertificate{TlsCertificate: &tlsv3.TlsCertificate{
			CertificateChain: inline("CERTIFICATE", own.Leaf.Raw), PrivateKey: inline("PRIVATE KEY", key),
		}}},
		"ROOTCA": {Name: "ROOTCA", Type: &tlsv3.Secret_ValidationContext{
			ValidationContext: &tlsv3.CertificateValidationContext{TrustedCa: inline("CERTIFICATE", ca.Leaf.Raw)},
		}},
	}})
	listener, err := net.Listen("unix", "/run/"+p.name+".sds")
	kit.Check(t, err)
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(listener) }() // A failure shows as a proxy that is not ready.
	t.Cleanup(func() {
		server.Stop()
		<-done
	})
}

func (a *agent) StreamSecrets(stream secretv3.SecretDiscoveryService_StreamSecretsServer) error {
	var sent []string
	for {
		request, err := stream.Recv()
		if err != nil {
			return err
		}
		if slices.Equal(sent, request.GetResourceNames()) {
			continue
		}
		sent = request.GetResourceNames()
		response := &discoveryv3.DiscoveryResponse{TypeUrl: request.GetTypeUrl(), VersionInfo: "1", Nonce: "1"}
		for _, name := range sent {
			secret, err := anypb.New(a.secrets[name])
			if err != nil {
				return err
			}
			response.Resources = append(response.Resources, secret)
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}
