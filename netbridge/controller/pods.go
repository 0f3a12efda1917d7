package controller

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// publishInterval is the time after which the publisher sees changed settings, or that Consul has lost its data.
const publishInterval = 10 * time.Second

// The label of a virtual node.
const typeLabel, virtualType = "type", "virtual-kubelet"

// podPublisher writes the addresses of the pods in podSubnets to Consul. The agents do not publish them, because a
// machine could then claim the addresses of another.
type podPublisher struct {
	registry *registry.Registry
	kube     kubernetes.Interface
	metrics  *metrics
	log      hclog.Logger

	trigger trigger
	// cluster is the result of [clusterMark], or 0 before the first pass.
	cluster uint64
	// factory is nil until the fabric has podSubnets, so that other fabrics do not cost a watch of all pods.
	factory informers.SharedInformerFactory
	// refused has the reason for each pod whose address was not published in the last pass.
	refused   map[string]string
	lastError string
}

func (p *podPublisher) run(ctx context.Context) {
	p.trigger = newTrigger()
	runLoop(ctx, p.trigger, func(ctx context.Context) (time.Time, error) {
		err := p.pass(ctx)
		if err != nil && ctx.Err() == nil {
			p.metrics.errors.WithLabelValues(taskPods).Inc()
			if p.lastError != err.Error() {
				p.log.Warn("publishing the addresses of pods failed, retrying", "error", err)
			}
		}
		p.lastError = fmt.Sprint(err)
		return time.Now().Add(publishInterval), err
	})
	if p.factory != nil {
		p.factory.Shutdown()
	}
}

func (p *podPublisher) pass(ctx context.Context) error {
	s, err := p.registry.Settings(ctx)
	if err != nil || len(s.PodSubnets) == 0 {
		return err
	}
	if p.cluster == 0 {
		if p.cluster, err = clusterMark(ctx, p.kube); err != nil {
			return err
		}
	}
	if p.factory == nil {
		p.watch(ctx)
	}
	all := p.factory.Core().V1()
	nodes, _ := all.Nodes().Lister().List(labels.Everything()) // a cache returns no errors
	pods, _ := all.Pods().Lister().List(labels.Everything())
	if ctx.Err() != nil || len(nodes) == 0 {
		return errors.New("the API server has no nodes at all, it may have lost its data")
	}
	records, err := p.registry.List(ctx, "")
	if err != nil {
		return err
	}
	return p.registry.UpdatePodLists(ctx, func(have registry.PodLists) (registry.PodLists, error) {
		published, lists := splitLists(have, p.cluster, records.Nodes, nodes)
		want, refused := assignAddresses(s, records.Nodes, nodes, pods, published)
		lost, err := p.settleConflicts(ctx, want, lists)
		if err != nil {
			return nil, err
		}
		for _, pod := range pods {
			for _, a := range addressesOf(pod) {
				if lost[a] != "" {
					refused[pod.Namespace+"/"+pod.Name] = fmt.Sprintf("its address %s belongs to %s of another cluster", a, lost[a])
				}
			}
		}
		for pod, reason := range refused {
			if p.refused[pod] != reason {
				p.log.Warn("a pod is unreachable from Nomad", "pod", pod, "reason", reason)
			}
		}
		p.refused = refused
		for id, addresses := range want {
			lists[id] = registry.PodList{Addresses: addresses, Cluster: p.cluster}
		}
		return lists, nil
	})
}

// watch starts the informers, and waits until their caches are synced.
func (p *podPublisher) watch(ctx context.Context) {
	p.factory = informers.NewSharedInformerFactoryWithOptions(p.kube, 0, informers.WithTransform(keepAddresses))
	all := p.factory.Core().V1()
	for _, informer := range []cache.SharedInformer{all.Nodes().Informer(), all.Pods().Informer()} {
		// Ignore the error: AddEventHandler fails only if the informer has stopped.
		_, _ = informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc: func(obj any) {
				if pod, ok := obj.(*corev1.Pod); !ok || len(pod.Status.PodIPs) > 0 {
					p.trigger.fire()
				}
			},
			UpdateFunc: func(old, now any) {
				if !reflect.DeepEqual(addressesOf(old), addressesOf(now)) {
					p.trigger.fire()
				}
			},
			DeleteFunc: func(any) { p.trigger.fire() },
		})
	}
	p.factory.Start(ctx.Done())
	p.factory.WaitForCacheSync(ctx.Done())
}

// keepAddresses reduces a pod or a Node to the fields that the publisher reads. A pod keeps its addresses only if it
// has its own network, and has not ended.
func keepAddresses(obj any) (any, error) {
	meta := func(m metav1.ObjectMeta) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: m.Namespace, Name: m.Name, UID: m.UID, ResourceVersion: m.ResourceVersion,
			CreationTimestamp: m.CreationTimestamp}
	}
	switch o := obj.(type) {
	case *corev1.Node:
		node := &corev1.Node{ObjectMeta: meta(o.ObjectMeta), Status: corev1.NodeStatus{Addresses: o.Status.Addresses}}
		node.Labels = map[string]string{typeLabel: o.Labels[typeLabel]}
		return node, nil
	case *corev1.Pod:
		pod := &corev1.Pod{ObjectMeta: meta(o.ObjectMeta), Spec: corev1.PodSpec{NodeName: o.Spec.NodeName}}
		if !o.Spec.HostNetwork && o.Status.Phase != corev1.PodSucceeded && o.Status.Phase != corev1.PodFailed {
			pod.Status.PodIPs = o.Status.PodIPs
		}
		return pod, nil
	}
	return obj, nil
}

// addressesOf returns the addresses of a pod or a Node.
func addressesOf(obj any) (out []netip.Addr) {
	add := func(text string) {
		if a, err := netip.ParseAddr(text); err == nil && a.Is4() {
			out = append(out, a)
		}
	}
	switch o := obj.(type) {
	case *corev1.Node:
		for _, a := range o.Status.Addresses {
			add(a.Address)
		}
	case *corev1.Pod:
		for _, a := range o.Status.PodIPs {
			add(a.IP)
		}
	}
	return out
}

// assignAddresses returns the addresses to publish, and the reason for each pod whose address it refuses.
//
// A kubelet can report any address for its pods. So a published address stays with its node while a pod there has it.
// Any other address goes to the oldest pod that has it, unless a machine in the pod network has it.
func assignAddresses(s fabric.Settings, records map[fabric.ID]fabric.Node, nodes []*corev1.Node, pods []*corev1.Pod,
	published fabric.Pods) (want fabric.Pods, refused map[string]string) {
	ids, owners, holders := map[string]fabric.ID{}, map[netip.Addr]fabric.ID{}, map[netip.Addr]fabric.ID{}
	machines := map[netip.Addr]fabric.ID{s.Relay.Endpoint.Addr(): s.Relay.ID}
	for id, n := range records {
		if id.Kind() == fabric.KindNomad {
			machines[n.Endpoint] = id
		}
	}
	for _, n := range nodes {
		if n.Labels[typeLabel] == virtualType {
			continue // its pods run on Nomad
		}
		id := fabric.ID(fabric.KindK8s + "/" + n.UID)
		ids[n.Name] = id
		// Skip a Node without a record: it may have the address of a pod. Also skip a record without a Node: the
		// cloud may have given its address to a pod.
		if record, ok := records[id]; ok {
			for _, a := range append(addressesOf(n), record.Endpoint) {
				machines[a] = id
			}
		}
	}
	for id, addresses := range published {
		for _, a := range addresses {
			holders[a] = id
		}
	}
	slices.SortFunc(pods, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	want, refused = fabric.Pods{}, map[string]string{}
	for _, holdersOnly := range []bool{true, false} {
		for _, pod := range pods {
			id := ids[pod.Spec.NodeName]
			for _, a := range addressesOf(pod) {
				switch name := pod.Namespace + "/" + pod.Name; {
				case id == "" || holdersOnly != (holders[a] == id) || owners[a] == id:
				case !fabric.Contains(s.PodSubnets, a):
					if n, ok := records[id]; ok && !fabric.Contains(n.CIDRs, a) {
						refused[name] = fmt.Sprintf("its address %s is outside podSubnets: add its range", a)
					}
				case owners[a] != "":
					refused[name] = fmt.Sprintf("its address %s belongs to a pod on %s", a, owners[a])
				case machines[a] != "" && !holdersOnly:
					refused[name] = fmt.Sprintf("its address %s belongs to the machine %s", a, machines[a])
				default:
					owners[a], want[id] = id, append(want[id], a)
				}
			}
		}
	}
	for _, addresses := range want {
		slices.SortFunc(addresses, netip.Addr.Compare)
	}
	return want, refused
}
