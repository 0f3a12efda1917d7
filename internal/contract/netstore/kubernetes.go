package netstore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
)

// The format of a ConfigMap. The policy in namespace.yaml has the same names.
const (
	// dirLabel has the first part of the key, such as "nodes".
	dirLabel           = "nomad-kubelet.io/netbridge"
	valueKey, flagsKey = "value", "flags"
)

type configMaps struct {
	api       typedcorev1.ConfigMapInterface
	namespace string
}

// Kubernetes returns a store with one ConfigMap for each key. It does not connect. [SetUp] prepares the namespace.
func Kubernetes(kube kubernetes.Interface, namespace string) Store {
	return configMaps{kube.CoreV1().ConfigMaps(namespace), namespace}
}

func (configMaps) Name() string             { return "Kubernetes" }
func (configMaps) Atomic() bool             { return false }
func (c configMaps) Path(key string) string { return c.namespace + "/" + objectName(key) }

func (c configMaps) DeleteCommand(key string) string {
	return "kubectl -n " + c.namespace + " delete configmap " + objectName(key)
}

// objectName turns "nodes/nomad/ID" into "nodes.nomad.ID", and "nodes/.keep" into "nodes.keep".
func objectName(key string) string { return strings.NewReplacer("/.", ".", "/", ".").Replace(key) }

// keyOf is the inverse of objectName.
func keyOf(name string) string {
	switch dir, rest, _ := strings.Cut(name, "."); {
	case rest == "keep":
		return dir + "/.keep"
	case dir == "blocks", dir == "hosts", dir == "vms": // the other dots belong to an address
		return dir + "/" + rest
	}
	return strings.Replace(name, ".", "/", 2)
}

func dirOf(key string) string {
	dir, _, _ := strings.Cut(key, "/")
	return dir
}

func entryOf(m *corev1.ConfigMap) Entry {
	flags, _ := strconv.ParseUint(m.Data[flagsKey], 10, 64) // 0 if there are none
	return Entry{keyOf(m.Name), []byte(m.Data[valueKey]), flags, Version(m.ResourceVersion)}
}

func objectOf(op Op) *corev1.ConfigMap {
	m := &corev1.ConfigMap{Data: map[string]string{valueKey: string(op.Value)}, ObjectMeta: metav1.ObjectMeta{
		Name: objectName(op.Key), Labels: map[string]string{dirLabel: dirOf(op.Key)}, ResourceVersion: string(op.Version),
		ManagedFields: []metav1.ManagedFieldsEntry{{}}, // resets them, so that earlier writers do not count against the limit
	}}
	if op.Flags != 0 {
		m.Data[flagsKey] = strconv.FormatUint(op.Flags, 10)
	}
	return m
}

func (c configMaps) Get(ctx context.Context, key string) (Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	m, err := c.api.Get(ctx, objectName(key), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return Entry{Key: key}, nil
	case err != nil:
		return Entry{}, err
	}
	return entryOf(m), nil
}

func (c configMaps) List(ctx context.Context, prefix string) (Listing, error) {
	entries, _, err := c.list(ctx, prefix)
	return listingOf(entries, prefix), err
}

// list returns all entries in the directory of a prefix, by key, and the version from which to watch them.
func (c configMaps) list(ctx context.Context, prefix string) (_ map[string]Entry, version string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	list, err := c.api.List(ctx, metav1.ListOptions{LabelSelector: dirLabel + "=" + dirOf(prefix)})
	if err != nil {
		return nil, "", err
	}
	entries := map[string]Entry{}
	for i := range list.Items {
		e := entryOf(&list.Items[i])
		entries[e.Key] = e
	}
	return entries, list.ResourceVersion, nil
}

func listingOf(entries map[string]Entry, prefix string) (l Listing) {
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		if strings.HasPrefix(key, prefix) {
			l.Entries = append(l.Entries, entries[key])
		}
	}
	return l
}

func (c configMaps) Write(ctx context.Context, ops ...Op) error {
	for _, op := range ops {
		switch err := c.write(ctx, op); {
		case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err), apierrors.IsNotFound(err) && op.Version != "":
			return ErrConflict
		case apierrors.IsForbidden(err):
			return fmt.Errorf("%w: %w", ErrDenied, err)
		case err != nil:
			return err
		}
	}
	return nil
}

func (c configMaps) write(ctx context.Context, op Op) (err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	m := objectOf(op)
	switch {
	case op.Verb == Set:
		if _, err = c.api.Update(ctx, m, metav1.UpdateOptions{}); apierrors.IsNotFound(err) {
			_, err = c.api.Create(ctx, m, metav1.CreateOptions{})
		}
	case op.Verb == SetIf && op.Version == "":
		_, err = c.api.Create(ctx, m, metav1.CreateOptions{})
	case op.Verb == SetIf:
		_, err = c.api.Update(ctx, m, metav1.UpdateOptions{})
	case op.Verb == Delete:
		if err = c.api.Delete(ctx, m.Name, metav1.DeleteOptions{}); apierrors.IsNotFound(err) {
			return nil
		}
	case op.Verb == DeleteIf && op.Version != "":
		err = c.api.Delete(ctx, m.Name, *metav1.NewRVDeletionPrecondition(m.ResourceVersion))
	default: // nothing to change
		var e Entry
		if e, err = c.Get(ctx, op.Key); err == nil && e.Version != op.Version {
			return ErrConflict
		}
	}
	return err
}

// Denied creates each key in a dry run. The API server checks the permissions before it looks for an existing object.
func (c configMaps) Denied(ctx context.Context, keys ...string) (denied []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for _, key := range keys {
		_, err := c.api.Create(ctx, objectOf(Op{Key: key}), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if apierrors.IsForbidden(err) {
			denied = append(denied, c.Path(key))
		} else if err != nil && !apierrors.IsAlreadyExists(err) {
			return nil, err
		}
	}
	return denied, nil
}

func (c configMaps) DeleteAll(ctx context.Context) error {
	return c.api.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: dirLabel})
}
