package controller

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/consul/api"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/removal"
)

// intactRetryInterval is the delay before the importer checks Consul again, after importer.checkIntact has reported
// that Consul may have lost data.
const intactRetryInterval = 2 * time.Second

// importer makes Consul services available in Kubernetes. Users request this with [AnnotationImport] on a Service or a
// Namespace.
//
// The importer removes the endpoint of an unhealthy instance at once, even the last endpoint. But if the whole service
// vanishes from Consul, a [removal.Guard] decides when to remove the endpoints. The importer removes nothing while
// Consul is unreachable, empty or only partly readable.
type importer struct {
	serviceSync
	kube kubernetes.Interface
	// exported returns the Consul names of the exported Services. It returns false if the names are not known.
	exported func() (map[string]bool, bool)
	// checkIntact returns an error if Consul may have lost data.
	checkIntact func(context.Context) error
	// guard delays the removal of imports whose services are missing in Consul.
	guard removal.Guard[string]

	watches consulWatches
	// held are the services that are missing in Consul, but stay imported for now. The importer logs a message only
	// when this list changes.
	held []string
}

// run keeps the imported Services and their endpoints up to date, until ctx ends.
func (i *importer) run(ctx context.Context) {
	i.watches.consul, i.watches.log, i.watches.trigger = i.consul, i.log, i.trigger
	i.watches.instances = map[consulQuery]*watch[[]*api.ServiceEntry]{}
	runLoop(ctx, i.trigger, i.pass)
}

// importPass is the state of one call of importer.pass, which reconciles all imports from Consul.
type importPass struct {
	services []*corev1.Service
	// queries is the set of Consul queries to watch.
	queries map[consulQuery]bool
	// allNames is true if a Namespace imports all services. The importer then watches Consul's list of service names.
	allNames bool
	problems *problems
	// imports are all Services that get their endpoints from Consul, including Services that the controller created.
	imports []serviceImport
	// wanted lists the Services that Namespaces import with [AnnotationImport]. Some may not exist yet, and some may be
	// obsolete.
	wanted []wantedService
	// unwanted are the Kubernetes Services to delete. The controller created them, but their Namespace's annotation no
	// longer lists them.
	unwanted []*corev1.Service
	// used is the set of Consul services for which we have created endpoints or a Kubernetes Service.
	// The keys come from consulQuery.String.
	used map[string]bool
	// missing is the set of imported services that have vanished from Consul. It is a subset of importPass.used.
	missing   map[string]bool
	endpoints int
	errs      []error
}

func (p *importPass) failed(err error) {
	if err != nil {
		p.errs = append(p.errs, err)
	}
}

// serviceImport is a Service whose annotation [AnnotationImport] is valid.
type serviceImport struct {
	svc   *corev1.Service
	query consulQuery
	// slices are the Service's existing EndpointSlices.
	slices []*discoveryv1.EndpointSlice
}

func (i *importer) pass(ctx context.Context) (time.Time, error) {
	p := &importPass{
		queries: map[consulQuery]bool{}, used: map[string]bool{}, missing: map[string]bool{}, problems: i.problems.begin(),
	}
	err := i.findImports(ctx, p)
	var next time.Time
	if err == nil {
		i.watches.set(ctx, p.queries, p.allNames)
		next = i.sync(ctx, p)
		err = errors.Join(p.errs...)
	}
	i.metrics.invalid.WithLabelValues(taskImport).Set(float64(p.problems.end()))
	if err != nil {
		i.metrics.errors.WithLabelValues(taskImport).Inc()
		i.log.Error("import failed", "error", err)
	}
	return next, err
}

// findImports finds the Services and Namespaces that have [AnnotationImport], and records them in p. If a Service has
// lost the annotation, findImports deletes its imported EndpointSlices.
func (i *importer) findImports(ctx context.Context, p *importPass) (err error) {
	if p.services, err = i.services.List(labels.Everything()); err != nil {
		return err
	}
	if err := i.findNamespaceImports(p); err != nil {
		return err
	}
	for _, svc := range p.services {
		existing, err := i.endpointSlices.EndpointSlices(svc.Namespace).List(labels.SelectorFromSet(labels.Set{
			discoveryv1.LabelServiceName: svc.Name, discoveryv1.LabelManagedBy: Manager,
		}))
		if err != nil {
			return err
		}
		q, err := importOf(svc)
		p.problems.add(svc, err)
		if q.service == "" {
			for _, slice := range existing {
				p.failed(i.deleteSlice(ctx, slice))
			}
			continue
		}
		p.queries[q] = true
		p.imports = append(p.imports, serviceImport{svc, q, existing})
	}
	return nil
}

// sync updates endpoints and Services. It returns the time of the next check.
func (i *importer) sync(ctx context.Context, p *importPass) time.Time {
	for _, s := range p.imports {
		i.syncEndpoints(ctx, p, s)
	}
	i.metrics.imported.Set(float64(p.endpoints))
	i.syncServices(ctx, p)
	remove, next := i.checkMissing(ctx, p)
	for _, s := range p.imports {
		if slices.Contains(remove, s.query.String()) {
			for _, slice := range s.slices {
				p.failed(i.deleteSlice(ctx, slice))
			}
		}
	}
	for _, w := range p.wanted {
		if isCreated(w.existing) && slices.Contains(remove, w.query().String()) {
			p.failed(i.deleteService(ctx, w.existing, "the service no longer exists in Consul"))
		}
	}
	return next
}

// checkMissing decides what to do about imported services that have vanished from Consul (p.missing). It returns the
// services that the caller can delete from Kubernetes now. If the others must wait, it also returns when to try again.
func (i *importer) checkMissing(ctx context.Context, p *importPass) ([]string, time.Time) {
	now := time.Now()
	if t := i.watches.lastFailure(); !t.IsZero() {
		i.guard.Doubt(t.Add(i.guard.Hold))
	}
	if len(p.missing) > 0 {
		if err := i.checkIntact(ctx); err != nil {
			i.guard.Doubt(now.Add(i.guard.Hold))
			i.guard.Check(now, nil, 0) // start the hold time again
			i.log.Warn("Consul may have lost its state, keeping imported services", "error", err)
			return nil, now.Add(intactRetryInterval)
		}
	}
	remove, hold, recheckAt := i.guard.Check(now, slices.Collect(maps.Keys(p.missing)), len(p.used))
	if len(hold) > 0 && !slices.Equal(hold, i.held) {
		i.log.Error("many imported services vanished from Consul, keeping them for now", "services", hold,
			"until", recheckAt.Format(time.TimeOnly))
	}
	i.held = hold
	i.metrics.held.WithLabelValues(taskImport).Set(float64(len(hold)))
	return remove, recheckAt
}
