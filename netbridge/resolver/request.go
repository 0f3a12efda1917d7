package resolver

import (
	"net/netip"
	"slices"

	"github.com/miekg/dns"
)

// maxQueryBytes limits a query. One with the longest name, a cookie and padding has less than half of that.
const maxQueryBytes = udpSize

// A request has what the answer needs of a query. The rest of the message is not kept.
type request struct {
	caller   netip.Addr
	header   dns.MsgHdr
	question dns.Question // with the client's upper and lower case
	// rejection is the code of the answer if the query cannot be served.
	rejection    int
	edns, dnssec bool
	// size limits the answer.
	size int
}

// parseRequest returns nil for a message that gets no answer.
func parseRequest(wire []byte, caller netip.Addr, udp bool) *request {
	if len(wire) < headerBytes {
		return nil
	}
	m := new(dns.Msg)
	switch dns.DefaultMsgAcceptFunc(headerOf(wire)) {
	case dns.MsgIgnore:
		return nil
	case dns.MsgAccept:
		if m.Unpack(wire) == nil {
			return newRequest(m, caller, udp)
		}
	}
	_ = m.Unpack(wire[:headerBytes]) // each header is valid
	req := &request{caller: caller, header: m.MsgHdr, rejection: dns.RcodeFormatError}
	if m.Opcode != dns.OpcodeQuery {
		req.rejection = dns.RcodeNotImplemented
	}
	return req
}

func newRequest(m *dns.Msg, caller netip.Addr, udp bool) *request {
	req := &request{caller: caller, header: m.MsgHdr, size: dns.MinMsgSize}
	if opt := m.IsEdns0(); opt != nil {
		req.edns, req.dnssec, req.size = true, opt.Do(), max(req.size, min(int(opt.UDPSize()), udpSize))
	}
	if !udp {
		req.size = dns.MaxMsgSize
	}
	if len(m.Question) > 0 {
		req.question = m.Question[0]
	}
	switch {
	case len(m.Question) != 1 || m.Opcode != dns.OpcodeQuery:
		req.rejection = dns.RcodeNotImplemented
	case req.question.Qtype == dns.TypeAXFR || req.question.Qtype == dns.TypeIXFR:
		req.rejection = dns.RcodeRefused
	}
	return req
}

func (req *request) key() question {
	return question{name: dns.CanonicalName(req.question.Name), qtype: req.question.Qtype, qclass: req.question.Qclass,
		dnssec: req.dnssec, checkingDisabled: req.header.CheckingDisabled}
}

// fail returns an answer without records.
func (req *request) fail(rcode int, options ...dns.EDNS0) []byte {
	header := dns.MsgHdr{Rcode: rcode, Opcode: req.header.Opcode, CheckingDisabled: req.header.CheckingDisabled}
	return req.pack(&dns.Msg{MsgHdr: header}, options...)
}

// pack is [request.tryPack] for the resolver's own messages.
func (req *request) pack(m *dns.Msg, options ...dns.EDNS0) []byte {
	wire, _ := req.tryPack(m, options...) // only the question is not ours, and that has been unpacked
	return wire
}

// tryPack returns m as the answer to the request. A client with EDNS also gets the options.
func (req *request) tryPack(m *dns.Msg, options ...dns.EDNS0) ([]byte, error) {
	m.Id, m.Response, m.RecursionDesired, m.RecursionAvailable = req.header.Id, true, req.header.RecursionDesired, true
	if m.Question = nil; req.question.Name != "" {
		m.Question = []dns.Question{req.question}
	}
	if req.edns {
		m.SetEdns0(udpSize, req.dnssec).IsEdns0().Option = options
	}
	m.Truncate(req.size)
	wire, err := m.Pack()
	if err == nil && len(wire) > max(req.size, dns.MinMsgSize) { // a signed message is not truncated
		return nil, dns.ErrBuf
	}
	if m.Compress {
		wire = slices.Clone(wire) // the buffer has room for the message without compression
	}
	return wire, err
}
