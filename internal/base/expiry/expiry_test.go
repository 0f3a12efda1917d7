package expiry

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	nomadapi "github.com/hashicorp/nomad/api"
	"github.com/prometheus/client_golang/prometheus"
	certutil "k8s.io/client-go/util/cert"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

const day = 24 * time.Hour

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func file(t *testing.T, data ...[]byte) string {
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, slices.Concat(data...), 0o600))
	return path
}

type certificate struct {
	*x509.Certificate
	key         ed25519.PrivateKey
	pem, keyPEM []byte
}

// issue returns a certificate that was issued a year ago, and has some days left. Without a CA, it is one.
func issue(t *testing.T, ca *certificate, days int) *certificate {
	public, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: rand.Text()}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-365 * day), NotAfter: time.Now().Add(time.Duration(days)*day + time.Minute),
		IsCA: ca == nil, BasicConstraintsValid: true,
	}
	if ca == nil {
		ca = &certificate{Certificate: template, key: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Certificate, public, ca.key)
	must(t, err)
	leaf, err := x509.ParseCertificate(der)
	must(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	return &certificate{leaf, key, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})}
}

// want matches the checks of credentials. Each is a line "RESULT NAME: FOUND", without dates.
func want(t *testing.T, credentials []Credential, pattern string) {
	t.Helper()
	got := ""
	for _, c := range Checks("", "", credentials) {
		got += fmt.Sprintf("%s %s: %s\n", c.Result, c.What, regexp.MustCompile(`,? at .*`).ReplaceAllString(c.Found, ""))
	}
	if !regexp.MustCompile("^" + pattern + "\n?$").MatchString(got) {
		t.Errorf("got:\n%swant:\n%s", got, pattern)
	}
}

// samples returns the values of the metrics, by "METRIC CREDENTIAL".
func samples(t *testing.T, g *gauges) map[string]float64 {
	registry := prometheus.NewPedanticRegistry()
	must(t, registry.Register(g))
	families, err := registry.Gather()
	must(t, err)
	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			values[f.GetName()+" "+m.Label[0].GetValue()] = m.Gauge.GetValue()
		}
	}
	return values
}

func TestNomadToken(t *testing.T) {
	agent := nomadtest.Start(t, "acl {\n enabled = true\n token_min_expiration_ttl = \"1s\"\n}")
	source := func(ttl time.Duration) Source {
		token, _, err := agent.Client.ACLTokens().Create(
			&nomadapi.ACLToken{Type: "client", Policies: []string{"none"}, ExpirationTTL: ttl}, nil)
		must(t, err)
		return OfNomad(config.Nomad{Address: agent.Address, TokenFile: file(t, []byte(token.SecretID))})
	}
	want(t, source(0)(t.Context()), "ok Nomad token: never expires")
	want(t, source(time.Hour)(t.Context()), `warn Nomad token: expires in \d\dm`)
	short := source(time.Second)
	time.Sleep(time.Second)
	want(t, short(t.Context()), "fail Nomad token: has expired")
}

func TestConsulToken(t *testing.T) {
	netlab.RequireRoot(t)
	server := consultest.Start(t, netlab.New(t, "consul"), true)
	var token *consulapi.ACLToken
	nomadtest.Eventually(t, time.Minute, "Consul creates tokens", func() bool {
		token, _, _ = server.Client.ACL().TokenCreate(&consulapi.ACLToken{ExpirationTTL: time.Hour}, nil)
		return token != nil
	})
	for secret, found := range map[string]string{
		token.SecretID: `warn Consul token: expires in \d\dm`, consultest.Token: "ok Consul token: never expires",
	} {
		want(t, OfConsul(config.Consul{Address: server.Address, TokenFile: file(t, []byte(secret))})(t.Context()), found)
	}
}

// The server is a mock, because the certificates must have expired. test/install has the real one.
func TestCertificatesOfAServer(t *testing.T) {
	for _, c := range []struct {
		client, server, ca int // days
		want               string
	}{
		{100, 200, 300, "ok.*client.* 100d\nok.*server.* 200d\nok.*CA.* 300d"},
		{20, 21, 3, "warn.*client.* 20d\nok.*server.* 21d\nwarn.*CA.* 3d"},
		{-1, 200, 300, "fail.*client.*has expired\nok.*server.* 200d\nok.*CA.* 300d"},
		{100, -1, 300, "ok.*client.* 100d\nfail.*server.*has expired\nok.*CA.* 300d"},
		{100, 200, -1, "ok.*client.* 100d\nok.*server.* 200d\nfail.*CA.*has expired"},
	} {
		ca := issue(t, nil, c.ca)
		client, own := issue(t, ca, c.client), issue(t, ca, c.server)
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "ACL support disabled", http.StatusUnauthorized)
		}))
		server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{own.Raw}, PrivateKey: own.key}}}
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.StartTLS()
		defer server.Close()
		// The other CAs in the file do not count.
		cas := file(t, issue(t, nil, -5).pem, ca.pem, issue(t, nil, 700).pem)
		cert, key := file(t, client.pem), file(t, client.keyPEM)
		nomad := OfNomad(config.Nomad{Address: server.URL, CAFile: cas, CertFile: cert, KeyFile: key})
		consul := OfConsul(config.Consul{Address: server.URL, CAFile: cas, CertFile: cert, KeyFile: key})
		want(t, nomad(t.Context()), c.want)
		want(t, consul(t.Context()), c.want)
	}
}

func TestChainEndsWithItsFirstCertificate(t *testing.T) {
	ca := issue(t, nil, 10)
	want(t, Chain("c", slices.Concat(issue(t, ca, 100).pem, ca.pem)), "warn c: expires in 10d")
	want(t, slices.Concat(File("c", file(t), Chain), File("c", "", Chain), Chain("c", []byte("garbage"))), "")
}

func TestKubeconfig(t *testing.T) {
	ca, encode := issue(t, nil, 300), base64.StdEncoding.EncodeToString
	client := issue(t, ca, 5)
	claims := fmt.Appendf(nil, `{"iat": 1, "exp": %d}`, time.Now().Add(30*day+time.Minute).Unix())
	token := "a." + base64.RawURLEncoding.EncodeToString(claims) + ".b"
	embedded := "client-certificate-data: " + encode(client.pem) + ", client-key-data: " + encode(client.keyPEM)
	files := "client-certificate: " + file(t, client.pem) + ", client-key: " + file(t, client.keyPEM)
	const withCertificate, withToken = "warn.*client.* 5d\nok.*CA.* 300d", "ok.*CA.* 300d\nok.*token.* 30d"
	for user, found := range map[string]string{
		embedded: withCertificate, files: withCertificate, "token: opaque": "ok.*CA.* 300d",
		"token: " + token: withToken, "tokenFile: " + file(t, []byte(token)): withToken,
	} {
		kubeconfig := file(t, fmt.Appendf(nil, `
clusters: [{name: c, cluster: {server: "https://cluster.invalid", certificate-authority-data: %s}}]
users: [{name: u, user: {%s}}]
contexts: [{name: d, context: {cluster: c, user: u}}]
current-context: d`, encode(ca.pem), user))
		want(t, OfKubeconfig(kubeconfig)(t.Context()), found)
	}
}

func TestServing(t *testing.T) {
	// nomad-kubelet renews a requested certificate in the last 10 to 30 % of its life.
	leaf := &x509.Certificate{NotBefore: time.Now().Add(-8 * day), NotAfter: time.Now().Add(2 * day)}
	want(t, []Credential{Serving("n", leaf, true), Serving("n", leaf, false)}, "ok kubelet certificate of n.*\nwarn.*")
	leaf.NotAfter = time.Now().Add(day / 2)
	want(t, []Credential{Serving("n", leaf, true)}, "warn.*")

	own, _, err := certutil.GenerateSelfSignedCertKey("n", nil, nil)
	must(t, err)
	chain, err := certutil.ParseCertsPEM(own)
	must(t, err)
	want(t, []Credential{Serving("n", chain[0], true)}, "")
}

// A credential can become unreadable because it has expired. Its alert must then go on.
func TestGauges(t *testing.T) {
	g, now := newGauges("x_"), time.Now()
	g.set([]Credential{
		{Name: "a", Issued: now.Add(-2 * time.Hour), Expires: now.Add(-time.Hour)}, {Name: "never"}, {Name: "dropped"},
	})
	g.set([]Credential{{Name: "a", Unknown: true}, {Name: "never"}, {Name: "unread", Unknown: true}})
	got := samples(t, g)
	if left := got["x_credential_expires_in_seconds a"]; len(got) != 4 || left > -3600 || left < -3900 ||
		got["x_credential_lifetime_seconds a"] != 3600 || !math.IsInf(got["x_credential_expires_in_seconds never"], 1) {
		t.Errorf("got %v", got)
	}
}
