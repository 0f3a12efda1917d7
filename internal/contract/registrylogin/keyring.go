// Package registrylogin finds the logins for an image, in pull secrets and in the configuration of a Nomad client.
package registrylogin

import (
	"cmp"
	"encoding/base64"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

// Auths is the entry "auths" of a Docker configuration. A key is a registry with an optional path.
type Auths map[string]struct {
	Username string `json:"username"`
	Password string `json:"password"`
	// Auth is USERNAME:PASSWORD in base64. It takes precedence.
	Auth string `json:"auth"`
}

// Match returns all logins for an image, by the kubelet's rules (pkg/credentialprovider/keyring.go). The most specific
// key comes first, and then the order of the configurations decides.
func Match(image string, configurations ...Auths) (logins []inputs.Login) {
	ref, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return nil
	}
	byKey := map[string][]inputs.Login{}
	for _, auths := range configurations {
		for _, key := range slices.Sorted(maps.Keys(auths)) {
			a := auths[key]
			if plain, err := base64.StdEncoding.DecodeString(a.Auth); err == nil && len(plain) > 0 {
				a.Username, a.Password, _ = strings.Cut(string(plain), ":")
			}
			if key = normalize(key); matches(key, ref) && a.Username+a.Password != "" {
				byKey[key] = append(byKey[key], inputs.Login{Username: a.Username, Password: a.Password})
			}
		}
	}
	// In reverse order, a longer path comes before its prefix, and a name before a wildcard. A key that ends in the
	// middle of a name comes last, because "team" is hardly meant for "teams".
	var keys, partial []string
	for _, key := range slices.Backward(slices.Sorted(maps.Keys(byKey))) {
		_, prefix, _ := strings.Cut(key, "/")
		if strings.HasPrefix("/"+reference.Path(ref)+"/", path.Join("/", prefix)+"/") || prefix == "" {
			keys = append(keys, key)
		} else {
			partial = append(partial, key)
		}
	}
	for _, key := range append(keys, partial...) {
		for _, login := range byKey[key] {
			if !slices.Contains(logins, login) {
				logins = append(logins, login)
			}
		}
	}
	return logins
}

const dockerHub = "docker.io"

// normalize converts a key to the form HOST/PATH. The path can be empty.
func normalize(key string) string {
	key = strings.TrimPrefix(strings.TrimPrefix(key, "https://"), "http://")
	host, rest, _ := strings.Cut(key, "/")
	if version, after, _ := strings.Cut(rest, "/"); version == "v1" || version == "v2" {
		rest = after
	}
	if host == "index."+dockerHub || host == "registry-1."+dockerHub {
		host = dockerHub
	}
	return host + "/" + rest
}

// matches reports whether a normalized key applies to an image. Each label of the host can be a pattern such as "*".
// The port must be equal, and the path must be a prefix.
func matches(key string, image reference.Named) bool {
	pattern, prefix, _ := strings.Cut(key, "/")
	host := reference.Domain(image)
	// With slashes, a wildcard matches neither several labels nor the port.
	labels := strings.NewReplacer(".", "/", ":", "/:")
	matched, _ := path.Match(labels.Replace(pattern), labels.Replace(host)) // an invalid pattern matches nothing
	return cmp.Or(matched, pattern == host) && strings.HasPrefix(reference.Path(image), prefix)
}
