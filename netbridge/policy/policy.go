// Package policy enforces NetworkPolicies on a Nomad client.
//
// It finds the pod of each local address, compiles the policies of these pods, and keeps the result in an nftables
// table. The kernel then needs no program to decide about a connection.
//
// It finds a pod by its Nomad job, so a pod does not wait for its status. The file ipam/jobs.json in the state
// directory has the job of each allocation. If the statuses of two pods have one address, it belongs to the pod that
// has started last. A local pod stays closed meanwhile.
//
// A watch behind a firewall that drops packets looks like that of a quiet cluster. So every 5 seconds, the package asks
// the API server for an empty list of policies. If that or a watch fails for 30 seconds, the client gets no new pods.
//
// The name server takes the place of the cluster's DNS, but a packet has only its address. So the package compares the
// egress rules with both, and fills the sets resolves-udp and resolves-tcp. If the Service of the cluster's DNS has no
// pods, selectors are compared with its own selector, or else with its labels.
//
// The next pod with an address gets none of the rules or connections of the former one. While a namespace is being
// deleted, its pods keep their policies, or are closed if the agent restarts.
//
// An allocation counts as an ordinary job if Nomad hides it from a token that reads all namespaces of pods. Those are
// in the client's metadata, and a pod's job requires its own there.
package policy

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/google/nftables"
	"github.com/hashicorp/go-hclog"
	nomadapi "github.com/hashicorp/nomad/api"
	"golang.org/x/time/rate"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

const (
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
	// Host, if set, returns the overlay address of the client, or the zero value.
	Host func() netip.Addr
	// Probe, if set, returns the address from which the agent checks the name server, or the zero value.
	Probe func() netip.Addr
	// VMs, if set, returns the second address of each allocation whose VM keeps its address.
	VMs func() map[string]netip.Addr
	// Changed triggers a reconcile. Send any string when any program has changed nftables rules. The channel must have
	// a buffer of size 1.
	Changed chan string
	// Report gets the result of each reconcile: nil if policies are enforced. After 30 seconds without the API
	// server, it gets an error, although the last rules still hold.
	Report func(error)
	Log    hclog.Logger

	cluster  *cluster
	compiler compiler
	jobFile  jobFile
	table    policytable.Writer
	events   budgetEvents
	// jobs maps allocation IDs to a [job], for the allocations in Store. It is zero until Nomad answers.
	jobs sync.Map
}

func (e *Enforcer) wake() {
	select {
	case e.Changed <- "":
	default:
	}
}

// Run enforces the policies until ctx ends. It leaves the rules in place.
func (e *Enforcer) Run(ctx context.Context) error {
	store, err := fsnotify.NewWatcher()
	if err != nil {
		return err
	}
	defer store.Close()
	if err = store.Add(e.Store.UsedDir()); err != nil {
		return err
	}
	if _, err := (nftrule.Table{Family: nftables.TableFamilyINet, Name: policyrules.EngineTable}).Delete(); err != nil {
		e.Log.Warn("deleting the unused table of an earlier release failed", "error", err)
	}
	e.cluster, e.table.Bridge = watchCluster(ctx, e.Kube, e.Log, e.wake), e.Bridge
	e.jobFile.path = filepath.Join(e.Store.Dir(), "jobs.json")
	e.jobFile.load(&e.jobs)
	e.events = budgetEvents{kube: e.Kube, log: e.Log}
	for limit := rate.NewLimiter(rate.Every(passInterval), 3); limit.Wait(ctx) == nil; {
		synced, err := e.reconcile(ctx)
		if err != nil { // another program may have written the table meanwhile
			e.Log.Debug("reconciling failed, retrying", "error", err)
			synced, err = e.reconcile(ctx)
		}
		if err = cmp.Or(err, CheckBridgeFilter(), e.cluster.contact.lost()); err != nil || synced {
			e.Report(err)
		}
		select {
		case <-ctx.Done():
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

// reconcile brings the table up to date. synced is false until the API server has answered.
func (e *Enforcer) reconcile(ctx context.Context) (synced bool, err error) {
	have, err := e.table.Read()
	if err != nil {
		return false, err
	}
	locals, err := e.locals(ctx, have)
	if err != nil {
		return false, err
	}
	state, gate := e.cluster.snapshot(), policytable.Gate{}
	if e.NameServer.IsValid() {
		gate[e.NameServer] = policytable.NameServer
	}
	if e.Probe != nil && e.Probe().IsValid() {
		gate[e.Probe()] = policytable.ResolvesUDP
	}
	for _, l := range locals {
		gate[l.Address] = l.flags()
	}
	if state == nil && have == nil {
		return false, nil // the policies are not known yet, so a new table would block all running pods
	} else if state == nil {
		return false, e.whileAssigned(locals, gate, func() error { return e.table.SwitchGate(gate) })
	}

	in := state.identify(locals, gate)
	if in.DNS = state.dnsTargets(e.nameServers()); e.Host != nil {
		in.Client = e.Host()
	}
	out := e.compiler.compile(in, state, have)
	for address, flags := range out.Gate {
		if gate[address]&policytable.Confined == 0 {
			flags &= ofAllPods
		}
		gate[address] |= flags
	}
	if err := e.table.Prepare(out.Program); err != nil {
		return true, err
	}
	if err := e.whileAssigned(locals, gate, func() error { return e.table.Switch(out.Program, gate) }); err != nil {
		return true, err
	}
	e.events.report(ctx, out.Refused, in.Owners, in.Local)
	return true, e.table.Sweep(out.Program)
}

func (e *Enforcer) nameServers() []netip.Addr {
	if e.ClusterDNS == nil {
		return []netip.Addr{e.NameServer}
	}
	return append([]netip.Addr{e.NameServer}, e.ClusterDNS()...)
}

// withVMs adds the addresses that VMs keep to those from the CNI plugin.
func (e *Enforcer) withVMs(entries []ipam.Entry) []ipam.Entry {
	if e.VMs == nil {
		return entries
	}
	vms := e.VMs()
	for _, entry := range entries {
		if entry.Address = vms[entry.Owner.Container]; entry.Address.IsValid() {
			entries = append(entries, entry)
		}
	}
	return entries
}

// locals returns the assigned addresses.
func (e *Enforcer) locals(ctx context.Context, have policytable.Gate) (locals []local, err error) {
	entries, err := e.Store.Entries()
	if err != nil {
		return nil, err
	}
	allocations := map[any]bool{}
	for _, entry := range e.withVMs(entries) {
		allocations[entry.Owner.Container] = true
		locals = append(locals, local{entry, e.jobOf(ctx, entry.Owner.Container), have[entry.Address]})
	}
	for id := range e.jobs.Range {
		if !allocations[id] {
			e.jobs.Delete(id)
		}
	}
	if err := e.jobFile.save(locals); err != nil {
		e.Log.Warn("saving the jobs of the allocations failed", "error", err)
	}
	return locals, nil
}

// whileAssigned takes the addresses out of the gate that have lost their owner by now, and then calls write. If the CNI
// plugin assigns one of the others again, it isolates the address after the write.
func (e *Enforcer) whileAssigned(locals []local, gate policytable.Gate, write func() error) error {
	return e.Store.Hold(func(entries []ipam.Entry) error {
		owners := map[netip.Addr]ipam.Owner{}
		for _, entry := range e.withVMs(entries) {
			owners[entry.Address] = entry.Owner
		}
		for _, l := range locals {
			if owners[l.Address] != l.Owner {
				delete(gate, l.Address)
			}
		}
		return write()
	})
}
