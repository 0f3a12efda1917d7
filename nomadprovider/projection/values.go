package projection

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/hashicorp/nomad/api"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// maxVariableBytes is Nomad's limit for the keys and values of a Variable (nomad/structs/variables.go).
const maxVariableBytes = 64 << 10

// TooLargeError is the error for a pod whose environment values exceed [maxVariableBytes].
type TooLargeError struct{ Bytes int }

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("the environment from ConfigMaps and Secrets needs %d bytes (base64), but Nomad allows %d: "+
		"use fewer keys, or mount them as files", e.Bytes, maxVariableBytes)
}

// Writer prepares ConfigMap data, Secret data and tokens for pods. Data for files is encoded for the agent. Data for
// environment variables is written to Nomad Variables. No other code writes these Nomad Variables.
type Writer struct {
	objects *Objects
	clock   clock.Clock
}

// NewWriter returns a Writer that reads ConfigMaps and Secrets from the given [Objects].
func NewWriter(objects *Objects, c clock.Clock) *Writer {
	return &Writer{objects: objects, clock: c}
}

// Mode controls what [Writer.Sync] does if a pod uses a ConfigMap key or Secret key that does not exist.
type Mode int

const (
	// Fresh is the mode for a new job. Sync returns an error if a required key of a ConfigMap or Secret is missing.
	Fresh Mode = iota
	// Complete is the normal mode for an existing job: no required ConfigMap, Secret or key is missing. Deleted
	// optional keys are not kept when Sync writes the Variable.
	Complete
	// Partial is the mode for an existing job after a required object or key was deleted. It keeps the last known
	// values of deleted ConfigMaps and Secrets, as a kubelet does.
	Partial
)

// Sync stores the values of the items in the job's Nomad Variable, if they have changed. It returns the time until a
// token must be refreshed, or 0 if there are no tokens.
func (w *Writer) Sync(ctx context.Context, nomad *api.Client, namespace, jobID string, pod *corev1.Pod,
	items []translate.Item, mode Mode) (time.Duration, error) {
	if len(items) == 0 {
		return 0, nil
	}
	path := translate.VariablePath(jobID)
	var old api.VariableItems
	if mode != Fresh {
		v, _, err := nomad.Variables().GetVariableItems(path, (&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
		if err != nil && !errors.Is(err, api.ErrVariablePathNotFound) {
			return 0, fmt.Errorf("read Variable %s: %w", path, err)
		}
		old = v
	}
	values, next, err := w.values(ctx, pod, items, old, mode)
	if err != nil {
		return 0, err
	}
	size := 0
	for k, v := range values {
		size += len(k) + len(v)
	}
	if size > maxVariableBytes {
		return 0, &TooLargeError{Bytes: size}
	}
	if maps.Equal(old, values) {
		return next, nil
	}
	v := &api.Variable{Namespace: namespace, Path: path, Items: values}
	if _, _, err := nomad.Variables().Update(v, (&api.WriteOptions{Namespace: namespace}).WithContext(ctx)); err != nil {
		return 0, fmt.Errorf("write Variable %s: %w", path, err)
	}
	return next, nil
}

// values returns the new content of a job's Nomad Variable, and the time until the earliest token refresh. It reuses
// the tokens from the old content unless they need a refresh.
func (w *Writer) values(ctx context.Context, pod *corev1.Pod, items []translate.Item, old api.VariableItems,
	mode Mode) (api.VariableItems, time.Duration, error) {
	previous := map[string][]byte{}
	for key, encoded := range old {
		if data, err := base64.StdEncoding.DecodeString(encoded); err == nil {
			previous[key] = data
		}
	}
	current, next, err := w.resolve(ctx, pod, items, previous)
	if err != nil {
		return nil, 0, err
	}
	out := api.VariableItems{}
	for _, it := range items {
		data, ok := current[it.Key]
		// Keep the previous value of a deleted key, unless the key is optional. Keys from envFrom are always marked
		// optional, so also check whether their whole ConfigMap or Secret is missing.
		if !ok && (!it.Optional || mode == Partial && w.missing(pod, it)) {
			data, ok = previous[it.Key]
		}
		if ok {
			out[it.Key] = base64.StdEncoding.EncodeToString(data)
		}
	}
	return out, next, nil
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

// missing reports whether an item refers to a ConfigMap or Secret that does not exist.
func (w *Writer) missing(pod *corev1.Pod, it translate.Item) bool {
	switch {
	case it.ConfigMap != nil:
		return !w.objects.exists(refOf(pod, configMap, it.ConfigMap.Name))
	case it.Secret != nil:
		return !w.objects.exists(refOf(pod, secret, it.Secret.Name))
	}
	return false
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
