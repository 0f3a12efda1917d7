package controller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/consulwatch"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/removal"
)

// consulTimeout is the timeout of each write to Consul.
const consulTimeout = 5 * time.Second

// exporter registers the cluster's Services in Consul: one instance for each ready endpoint. All instances belong to
// one node in Consul's catalog. No Consul agent runs for this node.
//
// The metadata of each instance names its pod network (fabric), cluster and Service. The exporter never deregisters
// instances of other pod networks or clusters. If an endpoint goes away, the exporter deregisters its instance at
// once. If a whole Service vanishes, a [removal.Guard] decides when to deregister its instances.
type exporter struct {
	serviceSync
	// node is the name of our Consul node. The exporter registers all exported endpoints under this node.
	node  string
	guard removal.Guard[string]
	// allowed lists the names that each namespace may use in Consul. See [Export.Names].
	allowed map[string][]string
	// foreign maps the names of services on other Consul nodes to their tags. It is nil until Consul answers.
	foreign atomic.Pointer[map[string][]string]

	mu sync.Mutex // protects registered
	// registered caches the service instances on our Consul node, by ID. It includes the instances of other clusters
	// that use the same node name. It is nil until Consul answers, and after a failed read.
	registered map[string]*api.AgentService
	// held lists the Services whose removal from Consul is delayed, because Kubernetes may have lost data. The exporter
	// logs a message only when this list changes.
	held []string
}

// run keeps the exported Services up to date in Consul, until ctx ends.
func (e *exporter) run(ctx context.Context) {
	go consulwatch.RunComplete(ctx, func(q *api.QueryOptions) (*api.CatalogNodeServiceList, *api.QueryMeta, error) {
		return e.consul.Catalog().NodeServiceList(e.node, q)
	}, e.setRegistered)
	go e.watchForeignNames(ctx)
	runLoop(ctx, e.trigger, e.pass)
}

// setRegistered stores Consul's latest list of service instances on e.node, and triggers a reconcile pass.
func (e *exporter) setRegistered(list *api.CatalogNodeServiceList, err error) {
	var registered map[string]*api.AgentService
	if err != nil {
		e.log.Warn("reading exported services failed, keeping them", "error", err)
	} else {
		registered = map[string]*api.AgentService{}
		if list != nil {
			for _, s := range list.Services {
				registered[s.ID] = s
			}
		}
	}
	e.mu.Lock()
	e.registered = registered
	e.mu.Unlock()
	e.trigger.fire()
}

func (e *exporter) getRegistered() map[string]*api.AgentService {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.registered
}

// names returns the Consul names of the exported Services. It returns false if the last read from Consul failed or has
// not finished.
func (e *exporter) names() (map[string]bool, bool) {
	registered := e.getRegistered()
	names := map[string]bool{}
	for _, s := range registered {
		if isExportedBy(e.fabric, s.Meta) {
			names[s.Service] = true
		}
	}
	return names, registered != nil
}

func (e *exporter) pass(ctx context.Context) (time.Time, error) {
	registered := e.getRegistered()
	if registered == nil || e.foreign.Load() == nil {
		return time.Time{}, nil // wait for Consul: its answer triggers the next reconcile
	}
	next, err := e.sync(ctx, registered)
	if err != nil {
		e.metrics.errors.WithLabelValues(taskExport).Inc()
		e.log.Error("export failed", "error", err)
	}
	return next, err
}

// sync registers the endpoints of exported Kubernetes Services in Consul, and deregisters outdated endpoints.
// It returns the time of the next check.
func (e *exporter) sync(ctx context.Context, registered map[string]*api.AgentService) (time.Time, error) {
	cluster, err := e.clusterID()
	if err != nil {
		return time.Time{}, err
	}
	owners := e.nameOwners(registered)
	registered = maps.Clone(registered)
	maps.DeleteFunc(registered, func(_ string, s *api.AgentService) bool {
		return !isExportedBy(e.fabric, s.Meta) || s.Meta[MetaCluster] != cluster
	})
	wanted, existing, err := e.wanted(cluster, owners)
	if err != nil {
		return time.Time{}, err
	}
	// Deregister old instances even if a registration fails. Otherwise Consul would keep listing their addresses, which
	// may now belong to other pods.
	registerErr := e.register(ctx, wanted, registered)
	next, deregisterErr := e.deregister(ctx, wanted, registered, existing)
	return next, errors.Join(registerErr, deregisterErr)
}

// clusterID identifies the cluster by the UID of the namespace kube-system.
func (e *exporter) clusterID() (string, error) {
	ns, err := e.namespaces.Get(metav1.NamespaceSystem)
	if err != nil {
		return "", fmt.Errorf("read namespace %s, whose UID identifies the cluster: %w", metav1.NamespaceSystem, err)
	}
	return string(ns.UID), nil
}

// wanted returns the instances that must be in Consul, and the names of all existing Services. A
// Service with an invalid annotation has no instances, and gets an Event.
func (e *exporter) wanted(cluster string, owners nameOwners) (map[string]*api.AgentService, map[string]bool, error) {
	services, err := e.services.List(labels.Everything())
	if err != nil {
		return nil, nil, err
	}
	wanted, existing := map[string]*api.AgentService{}, map[string]bool{}
	// If two namespaces want the same unused Consul name, the first in the list gets it. Sort for a stable result.
	slices.SortFunc(services, func(a, b *corev1.Service) int { return strings.Compare(a.Namespace, b.Namespace) })
	problems := e.problems.begin()
	for _, svc := range services {
		existing[svc.Namespace+"/"+svc.Name] = true
		ns, _ := e.namespaces.Get(svc.Namespace) // may not be in the cache yet
		exported, err := isExported(svc, ns)
		if !exported {
			problems.add(svc, err)
			continue
		}
		name, err := consulName(svc, e.allowed[svc.Namespace])
		if err == nil {
			err = owners.take(name, svc.Namespace)
		}
		if err != nil {
			problems.add(svc, err)
			continue
		}
		endpointSlices, err := e.endpointSlices.EndpointSlices(svc.Namespace).List(
			labels.SelectorFromSet(labels.Set{discoveryv1.LabelServiceName: svc.Name}))
		if err != nil {
			return nil, nil, err
		}
		instances, err := instancesOf(e.fabric, cluster, name, svc, endpointSlices)
		problems.add(svc, err)
		maps.Copy(wanted, instances)
	}
	e.metrics.invalid.WithLabelValues(taskExport).Set(float64(problems.end()))
	return wanted, existing, nil
}

func (e *exporter) register(ctx context.Context, wanted, registered map[string]*api.AgentService) error {
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(wanted)) {
		if s, ok := registered[id]; ok && sameInstance(s, wanted[id]) {
			continue
		}
		reg := &api.CatalogRegistration{
			Node: e.node, NodeMeta: map[string]string{MetaSource: SourceKubernetes, MetaFabric: e.fabric},
			Address:        "127.0.0.1", // required, but not used: each instance has its own address
			SkipNodeUpdate: true,        // keep changes that others made to the node
			Service:        wanted[id],
		}
		err := e.write(ctx, func(q *api.WriteOptions) (*api.WriteMeta, error) {
			return e.consul.Catalog().Register(reg, q)
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("register %s in Consul: %w", id, err))
			continue
		}
		e.log.Info("exported", "service", wanted[id].Service, "instance", id)
	}
	e.metrics.exported.Set(float64(len(wanted) - len(errs)))
	return errors.Join(errs...)
}

// deregister removes unwanted instances from Consul. If many Services vanish at once, it keeps their instances for a
// while. It returns the time when the first such delay ends, or zero if there is no delay.
func (e *exporter) deregister(ctx context.Context, wanted, registered map[string]*api.AgentService,
	existing map[string]bool) (time.Time, error) {
	// Find the Services that have instances in Consul. Mark a Service as missing if Kubernetes no longer has it.
	services, missing := map[string]bool{}, map[string]bool{}
	for id, s := range registered {
		svc := serviceOf(s.Meta)
		services[svc] = true
		if wanted[id] == nil && !existing[svc] {
			missing[svc] = true
		}
	}
	remove, hold, recheckAt := e.guard.Check(time.Now(), slices.Collect(maps.Keys(missing)), len(services))
	if len(hold) > 0 && !slices.Equal(hold, e.held) {
		e.log.Error("many exported Services vanished, keeping them in Consul for now", "services", hold,
			"until", recheckAt.Format(time.TimeOnly))
	}
	e.held = hold
	e.metrics.held.WithLabelValues(taskExport).Set(float64(len(hold)))
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(registered)) {
		svc := serviceOf(registered[id].Meta)
		if wanted[id] != nil || !existing[svc] && !slices.Contains(remove, svc) {
			continue
		}
		dereg := &api.CatalogDeregistration{Node: e.node, ServiceID: id}
		err := e.write(ctx, func(q *api.WriteOptions) (*api.WriteMeta, error) {
			return e.consul.Catalog().Deregister(dereg, q)
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("deregister %s: %w", id, err))
			continue
		}
		e.log.Info("no longer exported", "service", registered[id].Service, "instance", id)
	}
	return recheckAt, errors.Join(errs...)
}

func (e *exporter) write(ctx context.Context, call func(*api.WriteOptions) (*api.WriteMeta, error)) error {
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	_, err := call((&api.WriteOptions{}).WithContext(ctx))
	return err
}
