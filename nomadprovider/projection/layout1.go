package projection

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// This file has what only jobs with [translate.LayoutVersion] need: their Nomad Variables.

// maxVariableBytes is Nomad's limit for the keys and values of a Variable (nomad/structs/variables.go).
const maxVariableBytes = 64 << 10

// TooLargeError is the error for a pod whose environment values exceed [maxVariableBytes].
type TooLargeError struct{ Bytes int }

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("the environment from ConfigMaps and Secrets needs %d bytes (base64), but Nomad allows %d: "+
		"use fewer keys, or mount them as files", e.Bytes, maxVariableBytes)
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
