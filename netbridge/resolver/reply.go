package resolver

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
)

// A HIP record has a list of names, so one message could unpack to 32 MiB. Without its type, the library passes it on
// as opaque data. That is correct, because these names must not be compressed (RFC 8005, section 5.6).
func init() { delete(dns.TypeToRR, dns.TypeHIP) }

// An answer is a response, with what changes its TTLs for one query.
type answer struct {
	*response
	age time.Duration
	// stale says that it has expired. Its TTLs are then staleTTL.
	stale bool
}

func (a *answer) isLarge() bool { return len(a.wire) > udpSize }

// A packer turns answers into messages. Meanwhile, one can take 12 MiB, so callers take turns. Small answers do not
// wait for large ones.
type packer struct{ small, large *share.Semaphore }

func newPacker() packer {
	return packer{small: share.NewSemaphore(8, 2), large: share.NewSemaphore(1, 1)}
}

func (p packer) pack(ctx context.Context, req *request, a *answer) ([]byte, error) {
	turns := p.small
	if a.isLarge() {
		turns = p.large
	}
	release, err := turns.Acquire(ctx, req.caller.String(), 1)
	if err != nil {
		return nil, err
	}
	defer release()
	m := new(dns.Msg)
	if err := m.Unpack(a.wire); err != nil {
		return nil, err
	}
	m.Extra = slices.DeleteFunc(m.Extra, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeOPT })
	const staleSeconds = uint32(staleTTL / time.Second)
	for _, section := range [][]dns.RR{m.Answer, m.Ns, m.Extra} {
		for _, rr := range section {
			h := rr.Header()
			h.Ttl -= min(h.Ttl, uint32(a.age/time.Second))
			if a.stale {
				h.Ttl = staleSeconds
			}
		}
	}
	shuffle(m.Answer)
	shuffle(m.Extra)
	return req.tryPack(m)
}

// shuffle gives the addresses and mail servers of each name a random order, like CoreDNS's plugin loadbalance. Most
// programs use the first address, so a cached order would send all of them to one pod. Other records keep their place.
func shuffle(records []dns.RR) {
	first := 0 // of the records with the current name and type
	for i, rr := range records {
		h, set := rr.Header(), records[first].Header()
		if h.Rrtype != set.Rrtype || h.Name != set.Name {
			first = i
		}
		if h.Rrtype == dns.TypeA || h.Rrtype == dns.TypeAAAA || h.Rrtype == dns.TypeMX {
			other := first + rand.IntN(i-first+1)
			records[i], records[other] = records[other], rr
		}
	}
}
