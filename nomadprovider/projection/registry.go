package projection

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// dockerHub is the name of Docker Hub in Docker's configuration.
const dockerHub = "index.docker.io"

type dockerAuth struct {
	Username string `json:"username"`
	Password string `json:"password"`
	Auth     string `json:"auth"`
}

// registry returns the user name or the password for an image, from the pod's pull secrets. If no secret matches, it
// returns "" and no error, because the image may be public.
func (w *Writer) registry(pod *corev1.Pod, r *translate.RegistryRef) (string, error) {
	for _, name := range r.Secrets {
		auths, err := w.auths(refOf(pod, secret, name))
		if err != nil {
			return "", err
		}
		if a, ok := match(auths, r.Image); ok {
			if r.Part == "username" {
				return a.Username, nil
			}
			return a.Password, nil
		}
	}
	return "", nil
}

// auths returns the credentials in an image pull secret. The map key is the registry.
func (w *Writer) auths(at ref) (map[string]dockerAuth, error) {
	auths := map[string]dockerAuth{}
	var err error
	if raw, ok := w.objects.value(at, corev1.DockerConfigJsonKey); ok {
		var file struct {
			Auths map[string]dockerAuth `json:"auths"`
		}
		err = json.Unmarshal(raw, &file)
		auths = file.Auths
	} else if raw, ok := w.objects.value(at, corev1.DockerConfigKey); ok {
		err = json.Unmarshal(raw, &auths)
	}
	if err != nil {
		// Do not wrap the parser's error, because it may contain the secret.
		return nil, fmt.Errorf("imagePullSecret %s/%s is not a valid Docker configuration", at.namespace, at.name)
	}
	for k, a := range auths {
		if a.Username == "" && a.Auth != "" {
			if plain, err := base64.StdEncoding.DecodeString(a.Auth); err == nil {
				a.Username, a.Password, _ = strings.Cut(string(plain), ":")
				auths[k] = a
			}
		}
	}
	return auths, nil
}

// match returns the credentials for an image. The longest matching map key wins: "example.com/team" wins over
// "example.com". Unlike the kubelet (pkg/credentialprovider/keyring.go), it does not support globs.
func match(auths map[string]dockerAuth, image string) (dockerAuth, bool) {
	host, rest, ok := strings.Cut(image, "/")
	switch {
	case ok && host == "docker.io":
		host = dockerHub
	case !ok || !strings.ContainsAny(host, ".:") && host != "localhost":
		host, rest = dockerHub, image
	}
	full := host + "/" + rest
	var best dockerAuth
	length := -1
	for key, a := range auths {
		k := strings.TrimPrefix(strings.TrimPrefix(key, "https://"), "http://")
		k = strings.TrimSuffix(strings.TrimSuffix(strings.TrimSuffix(k, "/"), "/v1"), "/v2")
		if k == "docker.io" {
			k = dockerHub
		}
		if contains(k, full) && len(k) > length {
			best, length = a, len(k)
		}
	}
	return best, length >= 0
}

// contains reports whether an image is under prefix, which is a registry with an optional path. A registry with a
// different port is a different registry.
func contains(prefix, image string) bool {
	rest, ok := strings.CutPrefix(image, prefix)
	if !ok {
		return false
	}
	return rest == "" || rest[0] == '/' || strings.Contains(prefix, "/") && (rest[0] == ':' || rest[0] == '@')
}
