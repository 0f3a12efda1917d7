package resolver

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/miekg/dns"
)

// identity is a record that only the resolver has. It is in the class CHAOS, like version.bind.
var identity = &dns.TXT{
	Hdr: dns.RR_Header{Name: "id.netbridge.", Rrtype: dns.TypeTXT, Class: dns.ClassCHAOS}, Txt: []string{"netbridge"},
}

var identityQuestion = dns.Question{Name: identity.Hdr.Name, Qtype: identity.Hdr.Rrtype, Qclass: identity.Hdr.Class}

// Check returns an error unless a [Resolver] answers at an address of this machine. It depends on no other server, and
// takes at most 1.5 seconds.
func Check(address netip.AddrPort) (err error) {
	// With this source, the query cannot leave a machine that lacks the address.
	source := &net.UDPAddr{IP: address.Addr().AsSlice()}
	client := dns.Client{Timeout: 500 * time.Millisecond, Dialer: &net.Dialer{LocalAddr: source}}
	query := &dns.Msg{MsgHdr: dns.MsgHdr{Id: dns.Id()}, Question: []dns.Question{identityQuestion}}
	var m *dns.Msg
	for range 3 {
		if m, _, err = client.Exchange(query, address.String()); !os.IsTimeout(err) {
			break
		}
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err // without the source port, which changes with each call
	}
	if err == nil && (len(m.Answer) != 1 || !dns.IsDuplicate(m.Answer[0], identity)) {
		return errors.New("another program gets the queries")
	}
	return err
}
