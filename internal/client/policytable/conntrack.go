package policytable

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// EndConnections deletes the conntrack entries from and to an address, also those through a Service. The library would
// read the entries of all pods for that, and open a socket for each deletion.
func EndConnections(address netip.Addr) error {
	const filter, bySource = 25, 1 // CTA_FILTER and CTA_FILTER_F_CTA_IP_SRC
	socket, err := nl.Subscribe(unix.NETLINK_NETFILTER)
	if err != nil {
		return err
	}
	defer socket.Close()
	forDeletions := map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: socket}}
	newRequest := func(message, flags int) *nl.NetlinkRequest {
		r := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|message, flags)
		r.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_INET})
		return r
	}
	for _, side := range []int{nl.CTA_TUPLE_ORIG, nl.CTA_TUPLE_REPLY} {
		tuple, flags := nl.NewRtAttr(unix.NLA_F_NESTED|side, nil), nl.NewRtAttr(unix.NLA_F_NESTED|filter, nil)
		tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil).AddRtAttr(nl.CTA_IP_V4_SRC, address.AsSlice())
		flags.AddRtAttr(side, nl.Uint32Attr(bySource)) // the sides have the same numbers here
		list := newRequest(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP)
		list.AddData(tuple)
		list.AddData(flags)
		listErr := list.ExecuteIter(unix.NETLINK_NETFILTER, 0, func(m []byte) bool {
			entry := m[nl.SizeofNfgenmsg:]
			if !bytes.Equal(attribute(entry, uint16(side), nl.CTA_TUPLE_IP, nl.CTA_IP_V4_SRC), address.AsSlice()) {
				return true // Linux ignores the filter before 5.8
			}
			deletion := newRequest(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK)
			deletion.Sockets, deletion.RawData = forDeletions, entry
			if _, err = deletion.Execute(unix.NETLINK_NETFILTER, 0); errors.Is(err, unix.ENOENT) {
				err = nil
			}
			return err == nil
		})
		if err := cmp.Or(err, listErr); err != nil && !errors.Is(err, nl.ErrDumpInterrupted) {
			return fmt.Errorf("delete the conntrack entries of %s: %w", address, err)
		}
	}
	return nil
}
