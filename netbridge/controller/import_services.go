package controller

import (
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/consul/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
)

// defaultPort is the port of a generated Kubernetes Service if the Consul service has no port, or several ports.
const defaultPort = 80

// wantedService is a Service that its Namespace imports with [AnnotationImport], now or in the past.
type wantedService struct {
	ns   *corev1.Namespace
	name string
	// existing is the Kubernetes Service with this name, or nil if there is none.
	existing *corev1.Service
	// obsolete is true if the Kubernetes Service was created for [ImportAll], but is no longer needed. For example,
	// the Consul service has vanished.
	obsolete bool
}

func (w wantedService) query() consulQuery { return consulQuery{service: w.name} }

// isCreated reports whether the controller created svc because of a Namespace's [AnnotationImport].
// It returns false if svc is nil.
func isCreated(svc *corev1.Service) bool { return svc != nil && svc.Labels[LabelCreated] == Manager }

// findNamespaceImports reads [AnnotationImport] of each Namespace, and fills p.wanted and p.unwanted.
func (i *importer) findNamespaceImports(p *importPass) error {
	namespaces, err := i.namespaces.List(labels.Everything())
	if err != nil {
		return err
	}
	services := map[string]map[string]*corev1.Service{} // by namespace and name
	for _, svc := range p.services {
		if services[svc.Namespace] == nil {
			services[svc.Namespace] = map[string]*corev1.Service{}
		}
		services[svc.Namespace][svc.Name] = svc
	}
	for _, ns := range namespaces {
		if ns.DeletionTimestamp != nil {
			continue // Kubernetes deletes the Namespace's Services
		}
		if _, misplaced := ns.Annotations[nomadimport.AnnotationImport]; misplaced {
			p.nomadProblems.add(ns, nomadProblem("it has no effect on a namespace: put it on a Service"))
		}
		if i.consul == nil {
			p.problems.add(ns, needsConsul(ns, AnnotationImport))
			continue
		}
		names, all := namespaceImports(ns)
		for _, name := range names {
			if err := validateServiceName(name); err != nil {
				p.problems.add(ns, err)
				continue
			}
			p.want(wantedService{ns: ns, name: name, existing: services[ns.Name][name]})
		}
		if all {
			p.allNames = true
			i.findAll(p, ns, names, services[ns.Name])
			continue
		}
		for name, svc := range services[ns.Name] {
			if isCreated(svc) && !slices.Contains(names, name) {
				p.unwanted = append(p.unwanted, svc)
			}
		}
	}
	return nil
}

// findAll adds the services in Consul to p.wanted, for a Namespace that imports all services ([ImportAll]). It skips:
//   - the service "consul"
//   - the services that this controller exports
//   - the services in explicitNames (for example, "db" in the annotation "*,db"), because the caller has added them
func (i *importer) findAll(p *importPass, ns *corev1.Namespace, explicitNames []string,
	services map[string]*corev1.Service) {
	names, ok := i.watches.serviceNames()
	exported, known := i.exported()
	if !ok || !known {
		// Consul has not answered yet. Keep the Services that the controller created earlier.
		for name, svc := range services {
			if isCreated(svc) && !slices.Contains(explicitNames, name) {
				p.want(wantedService{ns: ns, name: name, existing: svc})
			}
		}
		return
	}
	for name := range names {
		if name == "consul" || exported[name] || slices.Contains(explicitNames, name) {
			continue
		}
		if err := validateServiceName(name); err != nil {
			p.problems.add(ns, err)
			continue
		}
		p.want(wantedService{ns: ns, name: name, existing: services[name]})
	}
	for name, svc := range services {
		switch _, inConsul := names[name]; {
		case !isCreated(svc) || slices.Contains(explicitNames, name):
		case name == "consul":
			p.unwanted = append(p.unwanted, svc) // not obsolete: that would delete the name in all namespaces
		case !inConsul || exported[name]:
			p.want(wantedService{ns: ns, name: name, existing: svc, obsolete: true})
		}
	}
}

func (p *importPass) want(w wantedService) {
	p.wanted = append(p.wanted, w)
	if !w.obsolete {
		p.queries[w.query()] = true
	}
}

// syncServices creates the Services in p.wanted, and deletes those in p.unwanted. It creates a Service only after
// Consul has instances for it.
func (i *importer) syncServices(ctx context.Context, p *importPass) {
	for _, svc := range p.unwanted {
		p.failed(i.deleteService(ctx, svc, "its Namespace no longer imports it"))
	}
	created := 0
	for _, w := range p.wanted {
		entries, ok := i.watches.entries(w.query())
		entries = withoutExported(i.fabric, entries)
		switch {
		case isCreated(w.existing):
			created++
			p.used[w.query().String()] = true
			if w.obsolete || ok && len(entries) == 0 {
				p.missing[w.query().String()] = true // checkMissing decides when to delete the Service
			}
		case w.existing != nil:
			if w.existing.Annotations[AnnotationImport] == "" {
				p.problems.add(w.ns, fmt.Errorf("%s: Service %s already exists and does not import from Consul: "+
					"rename it, or add the annotation %s: %q",
					annotationPath(AnnotationImport), w.name, AnnotationImport, w.name))
			}
		case ok && len(entries) > 0:
			p.failed(i.createService(ctx, w, entries))
		}
	}
	i.metrics.created.Set(float64(created))
}

func (i *importer) createService(ctx context.Context, w wantedService, entries []*api.ServiceEntry) error {
	svc := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: w.ns.Name, Name: w.name,
			Labels:      map[string]string{LabelCreated: Manager},
			Annotations: map[string]string{AnnotationImport: w.name},
		},
		Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: commonPort(entries), Protocol: corev1.ProtocolTCP}}},
	}
	_, err := i.kube.CoreV1().Services(w.ns.Name).Create(ctx, svc, metav1.CreateOptions{})
	switch {
	case apierrors.IsAlreadyExists(err):
		return nil // not in the cache yet; the informer triggers another pass
	case err != nil:
		return fmt.Errorf("create Service %s/%s: %w", w.ns.Name, w.name, err)
	}
	i.log.Info("created a Service", "service", w.ns.Name+"/"+w.name, "port", svc.Spec.Ports[0].Port)
	return nil
}

// commonPort returns the port that all instances share, or defaultPort if there is no such port.
func commonPort(entries []*api.ServiceEntry) int32 {
	port := entries[0].Service.Port
	if port == 0 || slices.ContainsFunc(entries, func(e *api.ServiceEntry) bool { return e.Service.Port != port }) {
		return defaultPort
	}
	return int32(port)
}

func (i *importer) deleteService(ctx context.Context, svc *corev1.Service, reason string) error {
	err := i.kube.CoreV1().Services(svc.Namespace).Delete(ctx, svc.Name,
		metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &svc.UID}})
	switch {
	case apierrors.IsNotFound(err) || apierrors.IsConflict(err):
		return nil
	case err != nil:
		return fmt.Errorf("delete Service %s/%s: %w", svc.Namespace, svc.Name, err)
	}
	i.log.Info("deleted a Service", "service", svc.Namespace+"/"+svc.Name, "reason", reason)
	return nil
}
