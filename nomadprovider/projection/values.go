package projection

import (
	"context"
	"fmt"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Writer prepares ConfigMap data, Secret data and tokens for pods, and encodes them for the agent. It also writes the
// Nomad Variables of jobs with the first layout. No other code writes these.
type Writer struct {
	objects *Objects
	clock   clock.Clock
}

// NewWriter returns a Writer that reads ConfigMaps and Secrets from the given [Objects].
func NewWriter(objects *Objects, c clock.Clock) *Writer {
	return &Writer{objects: objects, clock: c}
}

// resolve returns the current data of the items by key, and the time until a token must be refreshed. The result omits
// keys that do not exist.
func (w *Writer) resolve(ctx context.Context, pod *corev1.Pod, items []translate.Item, previous map[string][]byte) (
	current map[string][]byte, next time.Duration, err error) {
	current = map[string][]byte{}
	for _, it := range items {
		data, wait, ok, err := w.value(ctx, pod, it, previous)
		if err != nil {
			return nil, 0, err
		}
		if wait > 0 && (next == 0 || wait < next) {
			next = wait
		}
		if ok {
			current[it.Key] = data
		}
	}
	return current, next, nil
}

// value returns the current data of an item, such as a Secret key or a token. For a token, `next` is the time until its
// refresh. `ok` is false if the key does not exist.
func (w *Writer) value(ctx context.Context, pod *corev1.Pod, it translate.Item, previous map[string][]byte) (
	data []byte, next time.Duration, ok bool, err error) {
	old, hasOld := previous[it.Key]
	fromObject := func(k kind, r *translate.KeyRef) ([]byte, time.Duration, bool, error) {
		v, ok := w.objects.value(refOf(pod, k, r.Name), r.Key)
		// A missing required key is an error only if the pod has no old value to keep.
		if !ok && !it.Optional && !hasOld {
			message := fmt.Sprintf("couldn't find key %s in %s %s/%s", r.Key, k, pod.Namespace, r.Name)
			return nil, 0, false, &translate.MissingError{Messages: []string{message}}
		}
		return v, 0, ok, nil
	}
	switch {
	case it.ConfigMap != nil:
		return fromObject(configMap, it.ConfigMap)
	case it.Secret != nil:
		return fromObject(secret, it.Secret)
	case it.Field != "":
		s, err := translate.FieldValue(pod, it.Field)
		return []byte(s), 0, true, err
	case it.Token != nil:
		token, next, err := w.token(ctx, pod, it.Token, string(old))
		return []byte(token), next, true, err
	case it.Registry != nil:
		s, err := w.registry(pod, it.Registry)
		return []byte(s), 0, true, err
	}
	return nil, 0, false, fmt.Errorf("item %s has no source", it.Key)
}

// token returns a service account token and the time until its next refresh. If the old token needs a refresh or is
// empty, the method requests a new token that is bound to the pod.
func (w *Writer) token(ctx context.Context, pod *corev1.Pod, t *translate.TokenRef, old string) (
	string, time.Duration, error) {
	if left := refreshIn(old, w.clock.Now()); left > 0 {
		return old, left, nil
	}
	req := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID},
	}}
	if t.Audience != "" {
		req.Spec.Audiences = []string{t.Audience}
	}
	if t.ExpirationSeconds > 0 {
		req.Spec.ExpirationSeconds = &t.ExpirationSeconds
	}
	account := pod.Spec.ServiceAccountName
	if account == "" {
		account = "default"
	}
	accounts := w.objects.asNode[pod.Spec.NodeName].CoreV1().ServiceAccounts(pod.Namespace)
	got, err := retryForbidden(func() (*authenticationv1.TokenRequest, error) {
		return accounts.CreateToken(ctx, account, req, metav1.CreateOptions{})
	})
	if err != nil {
		return "", 0, fmt.Errorf("request a token for service account %s/%s: %w", pod.Namespace, account, err)
	}
	return got.Status.Token, max(refreshIn(got.Status.Token, w.clock.Now()), minTokenRefresh), nil
}
