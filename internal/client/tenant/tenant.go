// Package tenant carries the Kubernetes namespace for which the agent does a piece of work. Code that takes something
// that all pods of the client share charges it to that namespace.
package tenant

import (
	"context"
	"strings"
)

type key struct{}

// With returns a context for the work of a namespace.
func With(ctx context.Context, namespace string) context.Context {
	return context.WithValue(ctx, key{}, namespace)
}

// Of returns the namespace of a context. It is empty if an older nomad-kubelet has not named it. All such work has one
// share.
func Of(ctx context.Context) string {
	namespace, _ := ctx.Value(key{}).(string)
	return namespace
}

// OfLog returns the namespace in a runtimespec.LogName.
func OfLog(name string) string {
	namespace, _, _ := strings.Cut(name, "_")
	return namespace
}
