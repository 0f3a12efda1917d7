package resolver

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"

	"github.com/miekg/dns"
)

// query asks up to three DNS servers in order, and returns the first answer. With fewer than three servers, it asks the
// first server a second time, because a packet may have been lost. It reads an answer with TCP only if reserve
// allows it.
func query(ctx context.Context, servers []string, q question, reserve func(bytes int) bool) (*response, error) {
	m := &dns.Msg{Question: []dns.Question{{Name: q.name, Qtype: q.qtype, Qclass: q.qclass}}}
	m.RecursionDesired, m.CheckingDisabled = true, q.checkingDisabled
	m.SetEdns0(udpSize, q.dnssec)
	var errs []error
	attempts := slices.Concat(servers, servers)
	for _, server := range attempts[:min(len(attempts), 3)] {
		m.Id = dns.Id()
		r, err := exchange(ctx, m, server, reserve)
		if err == nil || ctx.Err() != nil {
			return r, err
		}
		errs = append(errs, fmt.Errorf("%s: %w", server, err))
	}
	return nil, errors.Join(errs...)
}

// exchange sends the query with UDP, and again with TCP if the answer is truncated. If the server
// reports a failure, exchange returns an error, so that another server or a stale answer is used.
func exchange(ctx context.Context, m *dns.Msg, server string, reserve func(bytes int) bool) (*response, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	wire, err := exchangeUDP(ctx, m, server)
	if err == nil && headerOf(wire).Bits&flagTruncated != 0 {
		wire, err = exchangeTCP(ctx, m, server, reserve)
	}
	if err != nil {
		return nil, err
	}
	r, err := newResponse(wire, m.Question[0].Qtype)
	if err != nil {
		return nil, err
	}
	switch r.rcode {
	case dns.RcodeServerFailure, dns.RcodeRefused, dns.RcodeNotImplemented:
		return nil, fmt.Errorf("the server returned %s", dns.RcodeToString[r.rcode])
	}
	return r, nil
}

// sendQuery returns a connection that has sent the query. It is also closed when ctx ends.
func sendQuery(ctx context.Context, network string, m *dns.Msg, server string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, server)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = c.Close() }) // it may be closed
	if err := (&dns.Conn{Conn: c}).WriteMsg(m); err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

func isAnswerTo(m *dns.Msg, wire []byte) bool {
	return len(wire) >= headerBytes && headerOf(wire).Id == m.Id
}

func exchangeUDP(ctx context.Context, m *dns.Msg, server string) ([]byte, error) {
	c, err := sendQuery(ctx, "udp", m, server)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for buffer := make([]byte, udpSize); ; {
		n, err := c.Read(buffer)
		if err != nil {
			return nil, readError(ctx, err)
		}
		if isAnswerTo(m, buffer[:n]) {
			return slices.Clone(buffer[:n]), nil
		}
	}
}

func exchangeTCP(ctx context.Context, m *dns.Msg, server string, reserve func(bytes int) bool) ([]byte, error) {
	c, err := sendQuery(ctx, "tcp", m, server)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	wire, err := readMessage(c, reserve)
	if err != nil {
		return nil, readError(ctx, err)
	}
	if !isAnswerTo(m, wire) {
		return nil, dns.ErrId
	}
	return wire, nil
}

// readError names the timeout, if that has closed the connection.
func readError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// readMessage reads a message from a TCP connection, if allow accepts its size.
func readMessage(c io.Reader, allow func(bytes int) bool) ([]byte, error) {
	var length uint16
	if err := binary.Read(c, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	if !allow(int(length)) {
		return nil, fmt.Errorf("no room for a message of %d bytes", length)
	}
	wire := slices.Grow([]byte(nil), int(length))[:length] // unlike with make, the capacity is the real size
	_, err := io.ReadFull(c, wire)
	return wire, err
}
