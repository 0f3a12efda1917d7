package controller

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/consulwatch"
)

// namespaceSeparator is the separator in the Consul name of an exported Service: NAME--NAMESPACE. One dash would be
// ambiguous: "a-b-c" could be the Service "a-b" in namespace "c", or the Service "a" in namespace "b-c".
const namespaceSeparator = "--"

// consulName returns the name that an exported Kubernetes Service gets in Consul. It fails if the name is invalid or
// forbidden. The parameter `allowed` is the entry of [Export.Names] for the Service's namespace.
func consulName(svc *corev1.Service, allowed []string) (string, error) {
	isAllowed := func(name string) bool {
		if _, namespace, ok := strings.Cut(name, namespaceSeparator); ok {
			return namespace == svc.Namespace || slices.Contains(allowed, name)
		}
		return slices.ContainsFunc(allowed, func(pattern string) bool { ok, _ := path.Match(pattern, name); return ok })
	}
	name, ok := svc.Annotations[AnnotationService]
	if !ok {
		if name = svc.Name; !isAllowed(name) {
			name += namespaceSeparator + svc.Namespace
		}
	}
	if errs := validation.IsDNS1123Label(name); len(errs) > 0 {
		return "", fmt.Errorf("%s: %q is not a valid DNS name: %s", annotationPath(AnnotationService), name, errs[0])
	}
	if !isAllowed(name) {
		return "", fmt.Errorf("%s: this namespace may not export the name %q: use NAME--%s, or add the name to "+
			"export.names of the controller", annotationPath(AnnotationService), name, svc.Namespace)
	}
	return name, nil
}

// watchForeignNames keeps e.foreign up to date until ctx ends. The exporter needs that list to avoid name conflicts.
func (e *exporter) watchForeignNames(ctx context.Context) {
	// Consul omits the service names that our token cannot read. Those names cause no conflict, because the token
	// cannot register them either.
	consulwatch.Run(ctx, func(q *api.QueryOptions) (map[string][]string, *api.QueryMeta, error) {
		q.Filter = fmt.Sprintf("Node != %q", e.node)
		return e.consul.Catalog().Services(q)
	}, func(names map[string][]string, changed bool, _ error) { // setRegistered logs outages
		if changed {
			e.foreign.Store(&names)
			e.trigger.fire()
		}
	})
}

// nameOwners maps each service name in Consul to the namespace that exports it. The value is foreignOwner if someone
// else has registered the name. The keys are in lower case, because Consul ignores case.
type nameOwners map[string]string

const foreignOwner = "(foreign)"

func (e *exporter) nameOwners(registered map[string]*api.AgentService) nameOwners {
	owners := nameOwners{}
	for _, s := range registered {
		name, owner := strings.ToLower(s.Service), s.Meta[MetaNamespace]
		if !isExportedBy(e.fabric, s.Meta) || cmp.Or(owners[name], owner) != owner {
			owner = foreignOwner
		}
		owners[name] = owner
	}
	for name := range *e.foreign.Load() {
		owners[strings.ToLower(name)] = foreignOwner
	}
	return owners
}

// take reserves a name for a namespace. It fails if the name already has another owner.
func (o nameOwners) take(name, namespace string) error {
	if o[name] = cmp.Or(o[name], namespace); o[name] != namespace {
		return fmt.Errorf("%s: another namespace or cluster uses the service name %q in Consul: use another name",
			annotationPath(AnnotationService), name)
	}
	return nil
}
