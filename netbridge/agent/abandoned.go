package agent

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// removeAbandoned removes the namespaces that nomad-kubelet's agent has made for allocations that have ended, and frees
// their addresses. That agent does not learn of a job that an operator purges, and a drain can stop it too early. A
// namespace that has a process stays.
func removeAbandoned(store *ipam.Store, ended func(allocation string) bool) error {
	entries, err := store.Entries()
	for _, e := range entries {
		o := e.Owner
		if o.Netns != podns.Of(o.Container).Namespace("net") || !ended(o.Container) || !o.HasNetns() || hasProcess(o.Netns) {
			continue
		}
		// The kernel would delete the device only some time after the namespace.
		if network, missing := netdial.Open(e.Owner.Netns); missing == nil {
			device := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: e.Owner.Interface}}
			_ = errors.Join(network.Do(func() error { return netlink.LinkDel(device) }), network.Close()) // the bridge shows it
		}
		err = errors.Join(err, podns.Of(e.Owner.Container).Remove(), store.Release(e.Owner))
	}
	return err
}

// removeIdle is [removeAbandoned] for a client on which no pod runs any more. It takes the directory of the store.
func removeIdle(dir string) error {
	if _, err := os.Stat(dir); err != nil {
		return nil // no address has been assigned
	}
	store, err := ipam.Open(dir)
	if err != nil {
		return err
	}
	entries, err := store.Entries()
	lives := func(e ipam.Entry) bool {
		return hasProcess(e.Owner.Netns) || hasSleeper(podruns.System, e.Owner.Container)
	}
	if err != nil || slices.ContainsFunc(entries, lives) {
		return err // the others may only be between two starts
	}
	return removeAbandoned(store, func(string) bool { return true })
}

// hasSleeper reports whether a container of an allocation waits for its start. It is outside the namespaces meanwhile.
func hasSleeper(records podruns.Dir, allocation string) bool {
	names, _ := records.Names() // the pattern is valid
	return slices.ContainsFunc(names, func(name string) bool {
		if podruns.Allocation(name) != allocation {
			return false
		}
		run, err := records.Read(name)
		return err != nil || run.Sleeper != "" || run.WaitingID != ""
	})
}

func hasProcess(network string) bool {
	ns, err := os.Stat(network)
	all, _ := filepath.Glob("/proc/[0-9]*/ns/net") // the pattern is valid
	return err == nil && slices.ContainsFunc(all, func(path string) bool {
		other, err := os.Stat(path)
		return err == nil && os.SameFile(ns, other)
	})
}
