package controller

import (
	"cmp"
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
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/internal/nomadwatch"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/removal"
)

// intactRetryInterval is the delay before the importer checks Consul again, after importer.checkIntact has reported
// that Consul may have lost data.
const intactRetryInterval = 2 * time.Second

// eventsPerPass is how many new problems with Nomad a pass reports in one namespace. More at once could overflow the
// queue of events, which all namespaces share.
const eventsPerPass = 10

// importer makes services of Consul and of Nomad's own registry available in Kubernetes. Users request this with
// [AnnotationImport] on a Service or a Namespace, or with [nomadimport.AnnotationImport] on a Service.
//
// The importer removes the endpoint of an unhealthy instance at once, even the last endpoint. But if the whole service
// vanishes from Consul, a [removal.Guard] decides when to remove the endpoints. The importer removes nothing while
// a registry is unreachable, or while Consul is empty or only partly readable.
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

	// nomad is nil if the controller does not use Nomad.
	nomad         *nomadwatch.Watcher
	grants        nomadimport.Grants
	nomadProblems *problemRecorder
}

// source is where a Service gets its endpoints.
type source interface {
	// wanted returns the EndpointSlices that the Service must have, by name, or false if it keeps those that it has.
	wanted(*importPass, serviceImport) (map[string]*discoveryv1.EndpointSlice, bool)
}

// noSource is the source of a Service whose annotation is gone or refused.
type noSource struct{}

func (noSource) wanted(*importPass, serviceImport) (map[string]*discoveryv1.EndpointSlice, bool) {
	return nil, true
}

// run keeps the imported Services and their endpoints up to date, until ctx ends.
func (i *importer) run(ctx context.Context) {
	i.watches.consul, i.watches.log, i.watches.trigger = i.consul, i.log, i.trigger
	i.watches.instances = map[consulQuery]*watch[[]*api.ServiceEntry]{}
	runLoop(ctx, i.trigger, i.pass)
}

// importPass is the state of one call of importer.pass, which reconciles all imports.
type importPass struct {
	services []*corev1.Service
	// queries is the set of Consul queries to watch.
	queries map[consulQuery]bool
	// allNames is true if a Namespace imports all services. The importer then watches Consul's list of service names.
	allNames bool
	// nomad has the imports from Nomad, by Kubernetes namespace.
	nomad                   map[string]nomadUse
	problems, nomadProblems *problems
	writes, deletions       allowance
	// imports are all Services that have or need imported endpoints, including Services that the controller created.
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

// serviceImport is a Service with its source.
type serviceImport struct {
	svc    *corev1.Service
	source source
	// slices are the Service's imported EndpointSlices, by name.
	slices map[string]*discoveryv1.EndpointSlice
}

func (s serviceImport) endpoints() (n int) {
	for _, slice := range s.slices {
		n += len(slice.Endpoints)
	}
	return n
}

func (i *importer) begin() *importPass {
	p := &importPass{
		queries: map[consulQuery]bool{}, used: map[string]bool{}, missing: map[string]bool{}, problems: i.problems.begin(),
		nomad: map[string]nomadUse{}, nomadProblems: i.nomadProblems.begin(),
		writes: allowance{each: changesPerPass}, deletions: allowance{each: changesPerPass},
	}
	p.nomadProblems.events.each = eventsPerPass
	return p
}

func (i *importer) pass(ctx context.Context) (time.Time, error) {
	p := i.begin()
	err := i.findImports(p)
	var next time.Time
	if err == nil {
		i.watches.set(ctx, p.queries, p.allNames)
		if i.nomad != nil {
			i.nomad.Follow(ctx, p.nomadOwners())
		}
		next = i.sync(ctx, p)
		if p.writes.exceeded || p.deletions.exceeded || p.nomadProblems.events.exceeded {
			next = time.Now()
		}
		err = errors.Join(p.errs...)
	}
	i.metrics.invalid.WithLabelValues(taskImport).Set(float64(p.problems.end() + p.nomadProblems.end()))
	if err != nil {
		i.metrics.errors.WithLabelValues(taskImport).Inc()
		i.log.Error("import failed", "error", err)
	}
	return next, err
}

// findImports finds the Services and Namespaces that import something or did so, and records them in p.
func (i *importer) findImports(p *importPass) (err error) {
	if p.services, err = i.services.List(labels.Everything()); err != nil {
		return err
	}
	slices.SortFunc(p.services, func(a, b *corev1.Service) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
	if err := i.findNamespaceImports(p); err != nil {
		return err
	}
	imported, err := i.endpointSlices.List(importedSlices)
	if err != nil {
		return err
	}
	byService := map[cache.ObjectName]map[string]*discoveryv1.EndpointSlice{}
	for _, slice := range imported {
		key := cache.NewObjectName(slice.Namespace, slice.Labels[discoveryv1.LabelServiceName])
		if byService[key] == nil {
			byService[key] = map[string]*discoveryv1.EndpointSlice{}
		}
		byService[key][slice.Name] = slice
	}
	for _, svc := range p.services {
		existing := byService[cache.MetaObjectToName(svc)]
		if from := i.sourceOf(p, svc); from != nil {
			p.imports = append(p.imports, serviceImport{svc, from, existing})
		} else if existing != nil {
			p.imports = append(p.imports, serviceImport{svc, noSource{}, existing})
		}
	}
	return nil
}

// importedSlices selects the EndpointSlices that the importer has written.
var importedSlices = labels.SelectorFromSet(labels.Set{discoveryv1.LabelManagedBy: Manager})

// sourceOf returns nil if the Service asks for no import, or if that is refused.
func (i *importer) sourceOf(p *importPass, svc *corev1.Service) (from source) {
	p.nomadProblems.add(svc, mistypedImport(svc.Annotations))
	var err error
	if svc.Annotations[AnnotationImport] != "" {
		from, err = i.fromConsul(p, svc)
		p.problems.add(svc, err)
	}
	switch _, asks := svc.Annotations[nomadimport.AnnotationImport]; {
	case asks && from != nil:
		p.nomadProblems.add(svc, nomadProblem("the Service already imports from Consul: remove %s", AnnotationImport))
	case asks:
		from, err = i.fromNomad(p, svc)
		p.nomadProblems.add(svc, err)
	}
	return from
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
		if c, ok := s.source.(consulSource); ok && slices.Contains(remove, c.query.String()) {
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
