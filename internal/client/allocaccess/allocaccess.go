// Package allocaccess answers questions about the allocations of a Nomad client, with a token that reads only the
// namespaces of pods.
package allocaccess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

func query(ctx context.Context, namespace string) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
}

// hidden reports whether Nomad has an allocation, in a namespace that the token cannot read.
func hidden(err error) bool {
	return connect.Status(err) != 0 && assume.HiddenAllocation.In(err.Error())
}

// Gone reports whether Nomad confirms that it has no such allocation in any namespace.
func Gone(ctx context.Context, nomad *api.Client, allocation string) bool {
	const idLength = 36 // Nomad answers other IDs with an error
	if len(allocation) != idLength {
		return true
	}
	_, _, err := nomad.Allocations().Info(allocation, query(ctx, ""))
	return connect.NotFound(err) && !hidden(err)
}

// Job returns the job of an allocation on this client. It returns nil without an error only if it is certain that the
// allocation is no pod: Nomad hides it from a token that can read each namespace with pods.
func Job(ctx context.Context, nomad *api.Client, allocation string) (*api.Job, error) {
	job, err := read(ctx, nomad, allocation)
	if !hidden(err) {
		return job, err
	}
	client, err := nomad.Nodes().Meta().Read("", query(ctx, ""))
	if err != nil {
		return nil, fmt.Errorf("read the client's metadata: %w", err)
	}
	if len(namespaceKeys(client.Meta)) == 0 {
		return nil, errors.New("the token cannot read it, and nomad-kubelet has not named the namespaces of pods yet")
	}
	// The token or its policy can change between two requests. So the answer that counts is between two checks.
	if err := CheckToken(ctx, nomad, client.Meta); err != nil {
		return nil, err
	}
	if job, err := read(ctx, nomad, allocation); !hidden(err) {
		return job, err
	}
	return nil, cmp.Or(CheckToken(ctx, nomad, client.Meta), checkNoRecord(allocation))
}

func read(ctx context.Context, nomad *api.Client, allocation string) (*api.Job, error) {
	alloc, _, err := nomad.Allocations().Info(allocation, query(ctx, ""))
	if err != nil {
		return nil, err
	} else if alloc.Job == nil {
		return nil, errors.New("the answer has no job")
	}
	alloc.Job.ID = &alloc.JobID
	return alloc.Job, nil
}

// records is a variable for tests.
var records = podruns.System

// checkNoRecord finds a pod that still runs in a namespace that the configuration no longer has.
func checkNoRecord(allocation string) error {
	names, err := records.Names()
	if slices.ContainsFunc(names, func(name string) bool { return podruns.Allocation(name) == allocation }) {
		return errors.New("it is a pod in a Nomad namespace that the token cannot read")
	}
	return err
}

func namespaceKeys(meta map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(meta)), func(key string) bool {
		return !strings.HasPrefix(key, readiness.NamespacesPrefix) || meta[key] == ""
	})
}

// CheckToken returns an error unless the token can read the jobs of all pods that a client with this metadata can get.
func CheckToken(ctx context.Context, nomad *api.Client, meta map[string]string) error {
	for _, key := range namespaceKeys(meta) {
		for namespace := range strings.SplitSeq(meta[key], ",") {
			if err := checkNamespace(ctx, nomad, namespace); err != nil {
				return fmt.Errorf("read the jobs of Nomad namespace %s (meta.%s): %w", namespace, key, err)
			}
		}
	}
	return nil
}

// ReadsSomePods reports whether the token can read at least one of the namespaces of [CheckToken].
func ReadsSomePods(ctx context.Context, nomad *api.Client, meta map[string]string) bool {
	reads := func(namespace string) bool { return checkNamespace(ctx, nomad, namespace) == nil }
	return slices.ContainsFunc(namespaceKeys(meta), func(key string) bool {
		return slices.ContainsFunc(strings.Split(meta[key], ","), reads)
	})
}

func checkNamespace(ctx context.Context, nomad *api.Client, namespace string) error {
	_, _, err := nomad.Jobs().Allocations("k8s-none", false, query(ctx, namespace))
	return err
}
