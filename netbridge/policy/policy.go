// Package policy enforces NetworkPolicies on a Nomad client.
//
// The policy engine, kube-network-policies of SIG Network, accepts or drops each new connection. This package selects
// which connections go to the engine. The engine has its own nftables rules for this selection, but we cannot use them:
//   - They support only one Kubernetes node, but a client can run the pods of several virtual nodes.
//   - They ignore a pod until its status has an address.
//   - They stop enforcing when the process stops.
package policy

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/hashicorp/go-hclog"
	nomadapi "github.com/hashicorp/nomad/api"
	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

const (
	byUID, byAddress = "uid", "address"
	// passInterval limits how often the enforcer reconciles. Keep it short: a new pod's connections are blocked until
	// a reconcile allows them.
	passInterval = 50 * time.Millisecond
	// recheckInterval is the time between two reconciles if there is no event.
	recheckInterval = 5 * time.Second
)

// Enforcer enforces the policies. Set the exported fields, then call Run once.
type Enforcer struct {
	Kube   kubernetes.Interface
	Nomad  *nomadapi.Client
	Store  *ipam.Store
	Bridge string
	// NameServer is the address of the client's name server, and ClusterDNS returns the servers that it asks for the
	// cluster's names. Both are optional.
	NameServer netip.Addr
	ClusterDNS func() []netip.Addr
	// Changed triggers a reconcile. Send any string when any program has changed nftables rules. The channel must have
	// a buffer of size 1.
	Changed chan string
	// Report gets the result of each reconcile: nil if policies are enforced.
	Report func(error)
	Log    hclog.Logger

	pods, services cache.Indexer
	policies       networkinglisters.NetworkPolicyLister
	namespaces     corelisters.NamespaceLister
	synced         atomic.Bool
	// jobs maps allocation IDs to a [job], for the allocations in Store. It is zero until Nomad answers.
	jobs sync.Map
}

func (e *Enforcer) wake() {
	select {
	case e.Changed <- "":
	default:
	}
}

// Run enforces the policies until ctx ends or the engine fails. It leaves the rules in place.
func (e *Enforcer) Run(ctx context.Context) error {
	store, err := fsnotify.NewWatcher()
	if err != nil {
		return err
	}
	defer store.Close()
	ended, err := e.startEngine(ctx)
	if err = cmp.Or(err, store.Add(e.Store.UsedDir())); err != nil {
		return err
	}
	for limit := rate.NewLimiter(rate.Every(passInterval), 3); limit.Wait(ctx) == nil; {
		synced := e.synced.Load()
		if err := cmp.Or(e.reconcile(ctx, synced), CheckBridgeFilter()); err != nil || synced {
			e.Report(err)
		}
		select {
		case err := <-ended:
			return err
		case <-e.Changed:
		case <-store.Events:
		case <-store.Errors:
		case <-time.After(recheckInterval):
		}
	}
	return nil
}

// CheckBridgeFilter returns an error if packets between the pods of this machine bypass the firewall.
func CheckBridgeFilter() error {
	if value, _ := os.ReadFile("/proc/sys/net/bridge/bridge-nf-call-iptables"); string(value) != "1\n" {
		return errors.New("br_netfilter is off: " + hostcheck.BridgeFilterRemedy)
	}
	return nil
}

func (e *Enforcer) startEngine(ctx context.Context) (ended chan error, err error) {
	all := informers.NewSharedInformerFactory(e.Kube, 0)
	all.InformerFor(&corev1.Pod{}, newPodInformer) // in place of the default
	pods, policies := all.Core().V1().Pods(), all.Networking().V1().NetworkPolicies()
	engine, err := networkpolicy.NewController(e.Kube, policies, all.Core().V1().Namespaces(), pods, nil, nil, nil, nil,
		networkpolicy.Config{QueueID: policyrules.Queue, NFTableName: policyrules.EngineTable, NodeName: "(none)"})
	if err != nil {
		return nil, err
	}
	e.pods, e.policies = pods.Informer().GetIndexer(), policies.Lister()
	e.namespaces = all.Core().V1().Namespaces().Lister()
	servicesSynced := e.watchServices(ctx)
	wake := cache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { e.wake() }, UpdateFunc: func(any, any) { e.wake() }, DeleteFunc: func(any) { e.wake() },
	}
	// Ignore the errors. These calls can fail only on a running informer, and the informers have not started yet.
	_, _ = policies.Informer().AddEventHandler(wake)
	_, _ = pods.Informer().AddEventHandler(cache.FilteringResourceEventHandler{FilterFunc: e.mayBeLocal, Handler: wake})
	_ = pods.Informer().SetTransform(trim)
	_ = pods.Informer().AddIndexers(cache.Indexers{
		byUID:     func(x any) ([]string, error) { return []string{string(x.(*corev1.Pod).UID)}, nil },
		byAddress: func(x any) ([]string, error) { return []string{x.(*corev1.Pod).Status.PodIP}, nil },
	})
	all.Start(ctx.Done())
	ended = make(chan error, 1)
	go func() { ended <- engine.Run(ctx) }()
	go func() {
		all.WaitForCacheSync(ctx.Done())
		e.synced.Store(cache.WaitForCacheSync(ctx.Done(), servicesSynced) && ctx.Err() == nil)
		e.wake()
	}()
	return ended, nil
}

// mayBeLocal reports whether x might be a pod on this client. If x is not a *Pod, its UID cannot be checked, so x is
// assumed to be local.
func (e *Enforcer) mayBeLocal(x any) bool {
	pod, ok := x.(*corev1.Pod)
	for _, j := range e.jobs.Range {
		if !ok || strings.HasSuffix(j.(job).id, string(pod.UID)) {
			return true
		}
	}
	return false
}

// reconcile sets the [policyrules.Mode] and the [policyrules.Access] of each pod address on this client.
func (e *Enforcer) reconcile(ctx context.Context, synced bool) error {
	entries, err := e.Store.Entries()
	if err != nil {
		return err
	}
	have, want, allocations := policyrules.Read(), policyrules.Modes{}, sets.New[any]()
	haveAccess, wantAccess := policyrules.ReadAccesses(), policyrules.Accesses{}
	if e.NameServer.IsValid() {
		wantAccess[e.NameServer] = policyrules.NameServer
	}
	targets := sync.OnceValue(e.dnsTargets)
	for _, entry := range entries {
		allocations.Insert(entry.Owner.Container)
		// Keep the current state in two cases:
		//   - The job is not known yet.
		//   - The job belongs to a pod, and the informers have not synced yet.
		job, mode, access := e.jobOf(ctx, entry.Owner.Container), have[entry.Address], haveAccess[entry.Address]
		if job.confined {
			access = access&^policyrules.Exempt | policyrules.Confined
		} else if job.id != "" {
			access = policyrules.Exempt
		}
		if match := podJob.FindStringSubmatch(job.id); match != nil && synced {
			mode, access = policyrules.Isolated, access&(policyrules.Exempt|policyrules.Confined)
			if found, _ := e.pods.ByIndex(byUID, match[1]); len(found) > 0 { // fails only for an unknown index
				pod := found[0].(*corev1.Pod)
				policies := e.policiesOf(pod)
				if mode = e.modeOf(pod, entry.Address, len(policies) > 0); job.confined {
					access |= e.resolves(policies, targets())
				}
			}
		} else if match == nil && job.id != "" {
			mode = policyrules.Open // an ordinary Nomad job, not a pod
		}
		if mode != policyrules.Isolated {
			want[entry.Address] = mode
		}
		if access != 0 {
			wantAccess[entry.Address] = access
		}
	}
	for id := range e.jobs.Range {
		if !allocations.Has(id) {
			e.jobs.Delete(id)
		}
	}
	// Skip the write if nothing has changed. Also, do not create the table before the informers have synced. The
	// policies are not known yet, so a new table would block all running pods.
	unchanged := have != nil && haveAccess != nil && maps.Equal(have, want) && maps.Equal(haveAccess, wantAccess)
	if have == nil && !synced || unchanged {
		return nil
	}
	return policyrules.WriteAll(e.Bridge, want, wantAccess)
}

// policiesOf returns the policies that select a pod.
func (e *Enforcer) policiesOf(pod *corev1.Pod) []*networkingv1.NetworkPolicy {
	policies, _ := e.policies.NetworkPolicies(pod.Namespace).List(labels.Everything())
	return slices.DeleteFunc(policies, func(p *networkingv1.NetworkPolicy) bool {
		selector, err := metav1.LabelSelectorAsSelector(&p.Spec.PodSelector)
		return err == nil && !selector.Matches(labels.Set(pod.Labels))
	})
}

// modeOf returns the mode of a pod's address. selected is true if the pod has a policy.
func (e *Enforcer) modeOf(pod *corev1.Pod, address netip.Addr, selected bool) policyrules.Mode {
	// Block the pod's new connections while another pod's status has the same address. Otherwise, the policy engine
	// could apply the other pod's policies.
	owners, _ := e.pods.ByIndex(byAddress, address.String())
	if slices.ContainsFunc(owners, func(x any) bool { return x.(*corev1.Pod).UID != pod.UID }) {
		return policyrules.Isolated
	}
	switch {
	case unplaced(pod):
		return policyrules.Isolated // as after a restore of etcd; the cache lacks its labels
	case !selected:
		return policyrules.Open
	case len(owners) == 0:
		return policyrules.Isolated // the engine would accept everything from an unknown address
	}
	return policyrules.Checked
}
