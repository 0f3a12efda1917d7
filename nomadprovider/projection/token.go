package projection

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"
)

// tokenRefresh makes nomad-kubelet replace a token after 80 % of its lifetime, like the kubelet
// (pkg/kubelet/token/token_manager.go).
const tokenRefresh = 0.8

// minTokenRefresh is the minimum time between two requests for the same token.
const minTokenRefresh = 10 * time.Second

// refreshIn returns the time until a token must be replaced: after 80 % of its lifetime, but at most 24 hours after it
// was issued. The result is 0 or negative if the token must be replaced now or cannot be parsed. The rule is the
// kubelet's (requiresRefresh in pkg/kubelet/token/token_manager.go).
func refreshIn(token string, now time.Time) time.Duration {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return 0
	}
	raw, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return 0
	}
	var claims struct {
		IssuedAt int64 `json:"iat"`
		Expires  int64 `json:"exp"`
		// The API server extends a default token to a year. WarnAfter is then the end of the requested lifetime.
		Kubernetes struct {
			WarnAfter int64 `json:"warnafter"`
		} `json:"kubernetes.io"`
	}
	err = json.Unmarshal(raw, &claims)
	claims.Expires = cmp.Or(claims.Kubernetes.WarnAfter, claims.Expires)
	if err != nil || claims.Expires <= claims.IssuedAt {
		return 0
	}
	issued := time.Unix(claims.IssuedAt, 0)
	life := time.Duration(float64(claims.Expires-claims.IssuedAt) * tokenRefresh * float64(time.Second))
	return issued.Add(min(life, 24*time.Hour)).Sub(now)
}
