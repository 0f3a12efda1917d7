package kubelet

import (
	"crypto"
	"crypto/tls"
	"encoding/pem"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	certutil "k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"
)

// permissions has the subresources of nodes for each path prefix. Permission for one of them is enough
// (pkg/kubelet/server/auth.go).
var permissions = map[string][]string{
	"/pods": {"pods", "proxy"}, "/runningpods/": {"pods", "proxy"},
	"/healthz": {"healthz", "proxy"}, "/configz": {"configz", "proxy"},
	"/stats/": {"stats"}, "/metrics": {"metrics"}, "/logs/": {"log"}, "/checkpoint/": {"checkpoint"},
	"/containerLogs/": {"proxy"}, "/exec/": {"proxy"}, "/attach/": {"proxy"}, "/portForward/": {"proxy"},
	"/run/": {"proxy"}, "/debug/": {"proxy"},
}

func permissionsFor(t *testing.T, path string) []string {
	t.Helper()
	for prefix, subs := range permissions {
		if strings.HasPrefix(path, prefix) {
			return subs
		}
	}
	t.Fatalf("no permissions are defined for %s", path)
	return nil
}

// clientOfOtherCA returns a client whose certificate is of another CA than the API server's.
func clientOfOtherCA(t *testing.T) *http.Client {
	t.Helper()
	certPEM, keyPEM, err := certutil.GenerateSelfSignedCertKey("system:masters", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{cert}}
	return &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
}

// clientCAFile returns the file of a new CA, which has not signed any certificate.
func clientCAFile(t *testing.T) string {
	t.Helper()
	key, err := keyutil.MakeEllipticPrivateKeyPEM()
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := keyutil.ParsePrivateKeyPEM(key)
	if err != nil {
		t.Fatal(err)
	}
	ca, err := certutil.NewSelfSignedCACert(certutil.Config{CommonName: "ca"}, parsed.(crypto.Signer))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// Each route requires authentication by the right CA or a token, and one of its permissions. Other permissions are not
// enough.
func TestEveryRoute(t *testing.T) {
	var patterns []string
	u := serve(t, &pods{pod: testPod()}, func(o *Options) {
		o.Config.ClientCAFile = clientCAFile(t)
		o.List = func() []*corev1.Pod { return nil }
		o.Stats, o.Metrics = someStats{}, Metrics{Resource: gauge("r"), CAdvisor: gauge("c"), Probes: gauge("p")}
		s := &Server{o: *o}
		s.o.Log = hclog.NewNullLogger()
		patterns = s.routes().patterns
	})
	stranger := clientOfOtherCA(t)
	do := func(c *http.Client, method, token, path string) int {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, u+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if token != "" {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		resp, err := c.Do(r)
		if err != nil {
			t.Fatalf("%s %s: %v", method, path, err)
		}
		defer resp.Body.Close()
		return resp.StatusCode
	}
	var all []string
	for _, subs := range permissions {
		for _, sub := range subs {
			if !slices.Contains(all, sub) {
				all = append(all, sub)
			}
		}
	}
	if len(patterns) < 20 {
		t.Fatalf("only %d routes", len(patterns))
	}
	for _, pattern := range patterns {
		method, path, found := strings.Cut(pattern, " ")
		if !found {
			method, path = http.MethodGet, pattern
		}
		path = strings.NewReplacer("{namespace}", "default", "{pod}", "p", "{uid}", "1", "{container}", "web",
			"/profile", "/profile?seconds=1").Replace(path)
		if got := do(insecure, method, "", path); got != http.StatusUnauthorized {
			t.Errorf("%s without credentials: %d", pattern, got)
		}
		if got := do(stranger, method, "", path); got != http.StatusUnauthorized {
			t.Errorf("%s with another CA's certificate: %d", pattern, got)
		}
		if got := do(insecure, method, "weak", path); got != http.StatusForbidden {
			t.Errorf("%s without permissions: %d", pattern, got)
		}
		for _, sub := range all {
			got := do(insecure, method, "only:"+sub, path)
			allowed := got != http.StatusForbidden && got != http.StatusUnauthorized
			if allowed != slices.Contains(permissionsFor(t, path), sub) {
				t.Errorf("%s with only the permission for nodes/%s: %d", pattern, sub, got)
			}
		}
	}
}

// After too many failed authentications from an address, its tokens are rejected without a TokenReview.
func TestFailuresAreLimited(t *testing.T) {
	u := serve(t, &pods{}, nil)
	begin := time.Now()
	for sent := 0; ; sent++ {
		resp := request(t, t.Context(), "wrong", u+"/healthz")
		_, _ = io.Copy(io.Discard, resp.Body) // frees the connection for the next request
		// The limit refills while the test runs.
		allowed := failuresBurst + int(failuresPerSecond*time.Since(begin).Seconds())
		switch got := resp.StatusCode; {
		case got == http.StatusTooManyRequests && sent >= failuresBurst:
			return
		case got != http.StatusUnauthorized || sent >= allowed:
			t.Fatalf("got code %d after %d failures, with a limit of %d", got, sent, allowed)
		}
	}
}
