package kubelet

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/authenticatorfactory"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	"k8s.io/apiserver/pkg/server/dynamiccertificates"
	"k8s.io/client-go/kubernetes"
)

// The kubelet's defaults (pkg/kubelet/apis/config/v1beta1/defaults.go).
const (
	tokenCacheTTL = 2 * time.Minute
	allowCacheTTL = 5 * time.Minute
	denyCacheTTL  = 30 * time.Second
)

// reviewBackoff is the kubelet's back-off for TokenReviews and SubjectAccessReviews. Importing it from
// k8s.io/apiserver/pkg/server/options would compile most of an API server.
var reviewBackoff = wait.Backoff{Duration: 500 * time.Millisecond, Factor: 1.5, Jitter: 0.2, Steps: 5}

// auth authenticates and authorizes requests like a kubelet.
type auth struct {
	node     string
	log      hclog.Logger
	authn    authenticator.Request
	authz    authorizer.Authorizer
	ca       clientCA
	failures *failureLimiter
}

// clientCA provides the CA of client certificates, and reloads it when it changes.
type clientCA interface {
	dynamiccertificates.CAContentProvider
	Run(ctx context.Context, workers int)
}

// newClientCA returns the CA that verifies client certificates. If no file is given, it reads the cluster's client CA
// from a ConfigMap. In nearly every cluster, the API server's client certificate is signed by this CA.
func newClientCA(kube kubernetes.Interface, file string) (clientCA, error) {
	if file != "" {
		return dynamiccertificates.NewDynamicCAContentFromFile("kubelet-client-ca", file)
	}
	return dynamiccertificates.NewDynamicCAFromConfigMapController("kubelet-client-ca",
		"kube-system", "extension-apiserver-authentication", "client-ca-file", kube)
}

// newAuth sets up authentication by bearer token or client certificate. The API server authorizes each caller.
func newAuth(kube kubernetes.Interface, node, clientCAFile string, log hclog.Logger) (*auth, error) {
	if kube == nil {
		return nil, errors.New("authentication requires an API server")
	}
	a := &auth{node: node, log: log, failures: newFailureLimiter()}
	nc := authenticatorfactory.DelegatingAuthenticatorConfig{
		TokenAccessReviewClient: kube.AuthenticationV1(),
		WebhookRetryBackoff:     new(reviewBackoff),
		CacheTTL:                tokenCacheTTL,
	}
	ca, err := newClientCA(kube, clientCAFile)
	if err != nil {
		return nil, fmt.Errorf("client CA: %w", err)
	}
	a.ca, nc.ClientCertificateCAContentProvider = ca, ca
	authn, _, err := nc.New()
	if err != nil {
		return nil, fmt.Errorf("set up authentication: %w", err)
	}
	zc := authorizerfactory.DelegatingAuthorizerConfig{
		SubjectAccessReviewClient: kube.AuthorizationV1(),
		AllowCacheTTL:             allowCacheTTL,
		DenyCacheTTL:              denyCacheTTL,
		WebhookRetryBackoff:       new(reviewBackoff),
	}
	authz, err := zc.New()
	if err != nil {
		return nil, fmt.Errorf("set up authorization: %w", err)
	}
	a.authn, a.authz = authn, authz
	return a, nil
}

// wrap returns a handler that authenticates and authorizes each request, including those for unknown paths.
func (a *auth) wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		// Limit the invalid bearer tokens per IP address, because each token costs the API server a TokenReview.
		// The API server's own requests use a certificate, so the limit never blocks them.
		token := r.Header.Get("Authorization") != ""
		if token && a.failures.limiter(r).Tokens() < 1 {
			http.Error(w, "too many requests from this address were not authenticated", http.StatusTooManyRequests)
			return
		}
		who, ok, err := a.authn.AuthenticateRequest(r)
		if err != nil || !ok {
			if token {
				a.failures.limiter(r).Allow()
			}
			a.log.Debug("request not authenticated", "path", r.URL.Path, "from", r.RemoteAddr, "error", err)
			http.Error(w, "Unauthorized", http.StatusUnauthorized)
			return
		}
		var forbidden string
		for _, attrs := range attributes(who.User, r, a.node) {
			decision, _, err := a.authz.Authorize(r.Context(), attrs)
			if err != nil {
				a.log.Error("authorization failed", "user", who.User.GetName(), "path", r.URL.Path, "error", err)
				http.Error(w, fmt.Sprintf("Authorization error (user=%s, verb=%s, resource=nodes, subresource=%s)",
					who.User.GetName(), attrs.GetVerb(), attrs.GetSubresource()), http.StatusInternalServerError)
				return
			}
			if decision == authorizer.DecisionAllow {
				next.ServeHTTP(w, r)
				return
			}
			forbidden = fmt.Sprintf("Forbidden (user=%s, verb=%s, resource=nodes, subresource(s)=[%s])",
				who.User.GetName(), attrs.GetVerb(), attrs.GetSubresource())
		}
		a.log.Debug("request forbidden", "user", who.User.GetName(), "path", r.URL.Path)
		http.Error(w, forbidden, http.StatusForbidden)
	})
}

// attributes returns the permissions to check for a request, the most specific first. Any one of them is enough.
// The rules come from the kubelet (pkg/kubelet/server/auth.go, and InstallAuthFilter in server.go).
func attributes(u user.Info, r *http.Request, node string) []authorizer.Attributes {
	verb := map[string]string{
		http.MethodPost: "create", http.MethodGet: "get", http.MethodPut: "update",
		http.MethodPatch: "patch", http.MethodDelete: "delete",
	}[r.Method]
	var out []authorizer.Attributes
	for _, sub := range subresources(r.URL.Path) {
		out = append(out, authorizer.AttributesRecord{
			User: u, Verb: verb, APIVersion: "v1", Resource: "nodes", Subresource: sub,
			Name: node, ResourceRequest: true, Path: r.URL.Path,
		})
	}
	return out
}

func subresources(path string) []string {
	switch {
	case under(path, "/pods"), under(path, "/runningpods"):
		return []string{"pods", "proxy"}
	case under(path, "/healthz"):
		return []string{"healthz", "proxy"}
	case under(path, "/configz"):
		return []string{"configz", "proxy"}
	case under(path, "/stats"):
		return []string{"stats"}
	case under(path, "/metrics"):
		return []string{"metrics"}
	case under(path, "/logs"):
		return []string{"log"}
	case under(path, "/checkpoint"):
		return []string{"checkpoint"}
	}
	return []string{"proxy"}
}

func under(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }
