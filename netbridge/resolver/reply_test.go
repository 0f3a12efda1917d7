package resolver

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/heap"
)

// Each 2 bytes of this HIP record point to a name of 1,000 bytes.
func TestAListOfNamesIsNotUnpacked(t *testing.T) {
	name := strings.Repeat(strings.Repeat(`\000`, 60)+".", 4)
	data := append([]byte{1, 1, 0, 1, 0, 0}, bytes.Repeat([]byte{0xc0, headerBytes}, 30000)...)
	wire := append(packedQuery(name), 0xc0, headerBytes, 0, byte(dns.TypeHIP), 0, dns.ClassINET, 0, 0, 0, 5)
	wire = append(binary.BigEndian.AppendUint16(wire, uint16(len(data))), data...)
	wire[7] = 1 // one answer
	heap.AtMost(t, 1<<20, func() {
		got, err := newPacker().pack(t.Context(), parseRequest(packedQuery(name), podNumber(1), false),
			&answer{response: &response{wire: wire}})
		if err != nil || !bytes.HasSuffix(got, data) {
			t.Errorf("got %d bytes and the error %v", len(got), err)
		}
	})
}

// A pod writes the query, and with a domain of its own also the response.
func FuzzReply(f *testing.F) {
	query, found := packedQuery("example."), responseWith(f, "example.", 100).wire
	noSuchName := []byte{3: dns.RcodeNameError, headerBytes - 1: 0}
	for _, seed := range [][2][]byte{{query, found}, {query, found[:100]}, {query[:15], noSuchName}, {found, query}} {
		f.Add(seed[0], seed[1], true)
	}
	f.Fuzz(func(t *testing.T, query, wire []byte, udp bool) {
		req := parseRequest(query, podNumber(1), udp)
		if req == nil || len(wire) < headerBytes {
			return
		}
		if got := req.fail(dns.RcodeServerFailure); len(got) < headerBytes || headerOf(got).Id != headerOf(query).Id {
			t.Fatalf("the failure is %x", got)
		}
		r, err := newResponse(wire, req.question.Qtype)
		if err != nil || req.rejection != dns.RcodeSuccess {
			return
		}
		if r.ttl < 0 || r.ttl > maxTTL {
			t.Errorf("the TTL is %s", r.ttl)
		}
		if got, err := newPacker().pack(t.Context(), req, &answer{response: r}); err == nil && len(got) > req.size {
			t.Errorf("got %d bytes, want at most %d", len(got), req.size)
		}
	})
}
