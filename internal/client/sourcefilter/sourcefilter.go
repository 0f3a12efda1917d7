// Package sourcefilter lets a pod send only from its own IP address and MAC address.
//
// The filter is a tc classifier on the host's end of the pod's veth pair. So the pod cannot remove it, a flush of the
// firewall does not affect it, and the kernel deletes it with the pod.
package sourcefilter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/vmlink"
)

const (
	// podDevice is the name that Nomad gives to the pod's end of the veth pair.
	podDevice = "eth0"
	// handle is the tc handle that distinguishes this filter from other filters on the device.
	handle = 0x6e62
)

// Add blocks forged source addresses on a pod's device. The filter is on the host's end of the veth pair, so call Add
// from the host's network namespace.
func Add(pod *netdial.Namespace, device string, address netip.Addr) error {
	var link netlink.Link
	err := pod.Do(func() (err error) { link, err = netlink.LinkByName(device); return err })
	if err != nil {
		return err
	}
	host := link.Attrs().ParentIndex
	attrs := netlink.QdiscAttrs{LinkIndex: host, Parent: netlink.HANDLE_INGRESS}
	err = netlink.QdiscAdd(&netlink.Ingress{QdiscAttrs: attrs})
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add ingress qdisc (kernel module sch_ingress): %w", err)
	}
	return write(host, address, link.Attrs().HardwareAddr)
}

// ChangeMAC makes the filter accept mac, the MAC address of a VM's guest, instead of the pod's MAC address. It does
// nothing if the pod has no filter. If the VM keeps its address, that replaces the one from CNI.
func ChangeMAC(pod *netdial.Namespace, mac net.HardwareAddr) error {
	var link netlink.Link
	var addresses []netlink.Addr
	err := pod.Do(func() (err error) {
		if link, err = netlink.LinkByName(podDevice); err == nil {
			addresses, err = netlink.AddrList(link, netlink.FAMILY_V4)
		}
		return err
	})
	if err != nil || len(addresses) == 0 || link.Type() != "veth" {
		return err
	}
	host := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: link.Attrs().ParentIndex}}
	filters, err := netlink.FilterList(host, netlink.HANDLE_MIN_INGRESS)
	if !slices.ContainsFunc(filters, func(f netlink.Filter) bool { return f.Attrs().Handle == handle }) {
		return err
	}
	if kept, ok := vmlink.Granted(link); ok {
		return write(host.Index, kept, mac)
	}
	return write(host.Index, netip.AddrFrom4([4]byte(addresses[0].IP.To4())), mac)
}

// write creates or replaces the filter. It builds the netlink request by hand, because the filter is classic BPF and
// the netlink library supports only eBPF.
func write(index int, address netip.Addr, mac net.HardwareAddr) error {
	code, err := bpf.Assemble(program(address, mac))
	if err != nil {
		return err
	}
	ops, _ := binary.Append(nil, binary.NativeEndian, code) // an array of struct sock_filter
	req := nl.NewNetlinkRequest(unix.RTM_NEWTFILTER, unix.NLM_F_CREATE|unix.NLM_F_REPLACE|unix.NLM_F_ACK)
	req.AddData(&nl.TcMsg{
		Ifindex: int32(index), Handle: handle, Parent: netlink.HANDLE_MIN_INGRESS,
		Info: netlink.MakeHandle(1, nl.Swap16(unix.ETH_P_ALL)),
	})
	req.AddData(nl.NewRtAttr(nl.TCA_KIND, nl.ZeroTerminated("bpf")))
	options := nl.NewRtAttr(nl.TCA_OPTIONS, nil)
	options.AddRtAttr(nl.TCA_BPF_OPS_LEN, nl.Uint16Attr(uint16(len(code))))
	options.AddRtAttr(nl.TCA_BPF_OPS, ops)
	options.AddRtAttr(nl.TCA_BPF_FLAGS, nl.Uint32Attr(nl.TCA_BPF_FLAG_ACT_DIRECT))
	req.AddData(options)
	if _, err := req.Execute(unix.NETLINK_ROUTE, 0); err != nil {
		return fmt.Errorf("add source filter (kernel module cls_bpf): %w", err)
	}
	return nil
}

// program returns the BPF instructions of the filter. They accept only IPv4 and ARP packets with the given source IP
// and MAC address. They drop IPv6 and frames with VLAN tags, which would bypass NetworkPolicies.
func program(address netip.Addr, mac net.HardwareAddr) []bpf.Instruction {
	// Offsets in an Ethernet frame.
	const etherSource, etherType, arpSender, ipSource = 6, 12, 22, 26
	type code = []bpf.Instruction
	require := func(load bpf.Instruction, test bpf.JumpTest, value uint32) code {
		return code{load, bpf.JumpIf{Cond: test, Val: value, SkipTrue: 1}, bpf.RetConstant{Val: uint32(netlink.TC_ACT_SHOT)}}
	}
	requireBytes := func(offset int, want ...byte) code {
		// Drop frames that are too short. Otherwise, a read beyond the end of the frame would abort the BPF program,
		// and the kernel would accept the frame.
		c := require(bpf.LoadExtension{Num: bpf.ExtLen}, bpf.JumpGreaterOrEqual, uint32(offset+len(want)))
		for i := 0; i < len(want); i += 2 {
			load := bpf.LoadAbsolute{Off: uint32(offset + i), Size: 2}
			c = append(c, require(load, bpf.JumpEqual, uint32(binary.BigEndian.Uint16(want[i:])))...)
		}
		return c
	}
	accept := bpf.RetConstant{Val: uint32(netlink.TC_ACT_OK)}
	arp := append(requireBytes(arpSender, slices.Concat(mac, address.AsSlice())...), accept)
	return slices.Concat(
		require(bpf.LoadExtension{Num: bpf.ExtVLANTagPresent}, bpf.JumpEqual, 0),
		requireBytes(etherSource, mac...),
		code{bpf.LoadAbsolute{Off: etherType, Size: 2}, bpf.JumpIf{Val: unix.ETH_P_ARP, SkipFalse: uint8(len(arp))}}, arp,
		requireBytes(etherType, 0x08, 0x00), requireBytes(ipSource, address.AsSlice()...), code{accept},
	)
}
