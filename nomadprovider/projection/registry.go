package projection

import (
	"encoding/json"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/registrylogin"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// podLogins returns all logins for an image from the pod's pull secrets. It skips an invalid secret, which the API
// server accepts only with a type that a kubelet ignores.
func (w *Writer) podLogins(pod *corev1.Pod, image string) []inputs.Login {
	var names []string
	for _, s := range pod.Spec.ImagePullSecrets {
		names = append(names, s.Name)
	}
	logins, _ := w.logins(pod, names, image)
	return logins
}

// registry returns the user name or the password of the first login for an image. If no secret matches, it returns ""
// and no error, because the image may be public.
func (w *Writer) registry(pod *corev1.Pod, r *translate.RegistryRef) (string, error) {
	switch logins, err := w.logins(pod, r.Secrets, r.Image); {
	case len(logins) == 0:
		return "", err
	case r.Part == "username":
		return logins[0].Username, nil
	default:
		return logins[0].Password, nil
	}
}

// logins returns the logins for an image from the valid secrets, and an error for the others.
func (w *Writer) logins(pod *corev1.Pod, secrets []string, image string) (_ []inputs.Login, err error) {
	if err := limits.VariableBytes.Check(w.pullSecretBytes(pod)); err != nil {
		return nil, fmt.Errorf("spec.imagePullSecrets: %w", err)
	}
	var all []registrylogin.Auths
	for _, name := range secrets {
		auths, invalid := w.auths(refOf(pod, secret, name))
		all, err = append(all, auths), errors.Join(err, invalid)
	}
	return registrylogin.Match(image, all...), err
}

// auths returns the credentials in an image pull secret.
func (w *Writer) auths(at ref) (registrylogin.Auths, error) {
	var file struct {
		Auths registrylogin.Auths `json:"auths"`
	}
	var err error
	if raw, ok := w.objects.value(at, corev1.DockerConfigJsonKey); ok {
		err = json.Unmarshal(raw, &file)
	} else if raw, ok := w.objects.value(at, corev1.DockerConfigKey); ok {
		err = json.Unmarshal(raw, &file.Auths)
	}
	if err != nil {
		// Do not wrap the parser's error, because it may contain the secret.
		return nil, fmt.Errorf("imagePullSecret %s/%s is not a valid Docker configuration", at.namespace, at.name)
	}
	return file.Auths, nil
}
