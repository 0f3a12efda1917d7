package expiry

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
)

// OfKubeconfig returns the credentials that [connect.Kubernetes] uses now. Like client-go, it reads the kubeconfig only
// once, and the files that it names each time. A pod's service account has none, because the kubelet renews it.
func OfKubeconfig(path string) Source {
	c, err := connect.Kubernetes(path, "")
	if err != nil || path == "" && os.Getenv(clientcmd.RecommendedConfigPathEnvVar) == "" {
		return Join()
	}
	const certificate, ca, token = "Kubernetes client certificate", "Kubernetes CA", "Kubernetes token"
	return func(context.Context) []Credential {
		all := slices.Concat(Chain(certificate, c.CertData), File(certificate, c.CertFile, Chain),
			Bundle(ca, c.CAData), File(ca, c.CAFile, Bundle))
		if c.BearerTokenFile != "" {
			return append(all, File(token, c.BearerTokenFile, webToken)...)
		}
		return append(all, webToken(token, []byte(c.BearerToken))...)
	}
}

// webToken returns the times in a JSON Web Token. Other tokens do not tell theirs.
func webToken(name string, token []byte) []Credential {
	parts := strings.Split(strings.TrimSpace(string(token)), ".")
	if len(parts) != 3 {
		return nil
	}
	var claims struct{ Iat, Exp int64 }
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return nil
	}
	if claims.Exp == 0 {
		return []Credential{{Name: name}}
	}
	return []Credential{{Name: name, Issued: time.Unix(claims.Iat, 0), Expires: time.Unix(claims.Exp, 0)}}
}
