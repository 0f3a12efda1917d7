package doctor

import (
	"cmp"
	"net/netip"
	"runtime"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/sourcefilter"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policy"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

// checkIsolation tests the kernel features that isolate the pods of a Nomad client from each other.
func checkIsolation(policies bool) (checks []report.Check) {
	add := func(what string, err error, breaks, remedy string) {
		c := report.Check{Where: atMachine, What: what, Result: report.OK, Found: "works"}
		if err != nil {
			c.Result, c.Found, c.Breaks, c.Remedy = report.Fail, err.Error(), breaks, remedy
		}
		checks = append(checks, c)
	}
	add("source filter", trySourceFilter(), "pods fail to start", "as root: modprobe -a sch_ingress cls_bpf")
	if policies {
		const breaks = "the client cannot enforce NetworkPolicies, and gets no pods"
		add("policy rules", policyrules.Try(), breaks, "as root: modprobe -a nft_ct nft_fib_ipv4 nf_conntrack_netlink")
		add("policies between local pods", policy.CheckBridgeFilter(), breaks, hostcheck.BridgeFilterRemedy)
	}
	return checks
}

// trySourceFilter tests whether the kernel can filter a pod's source addresses. It uses a temporary network namespace.
func trySourceFilter() error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlock: the thread and its namespace must end with the goroutine
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			err = cmp.Or(netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "pod"}, PeerName: "host"}),
				sourcefilter.Add(nil, "pod", netip.IPv4Unspecified()))
		}
		result <- err
	}()
	return <-result
}
