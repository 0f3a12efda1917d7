package resolver

import (
	"fmt"
	"net/netip"
	"runtime"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

// responseWith returns a response with so many addresses.
func responseWith(t testing.TB, name string, addresses int) *response {
	wire, err := addressesOf(new(dns.Msg).SetQuestion(name, dns.TypeA), addresses).Pack()
	if err != nil {
		t.Fatal(err)
	}
	r, err := newResponse(append([]byte(nil), wire...), dns.TypeA)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the first one leaves what is in pools
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

func TestTheCacheCountsRealMemory(t *testing.T) {
	long := strings.Repeat(strings.Repeat(`\000`, 60)+".", 4)
	for name, c := range map[string]struct {
		domain                    string
		entries, addresses, users int
		newCallers                bool
	}{
		"small answers":              {"example.", 12000, 1, 1, false},
		"long names":                 {long, 4000, 1, 1, false},
		"answers that compress well": {long, 200, 2100, 1, false},
		"many users":                 {"example.", 600, 1, 100, false},
		"many callers":               {"example.", 12000, 1, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			template := responseWith(t, c.domain, c.addresses)
			cache := newCache()
			cache.limit = 2 << 20
			for i := range c.entries {
				var callers []netip.Addr
				for user := range c.users {
					if c.newCallers {
						user = i
					}
					callers = append(callers, podNumber(user))
				}
				r := *template
				r.wire = append([]byte(nil), r.wire...)
				cache.put(question{name: fmt.Sprintf("%d.%s", i, c.domain)}, &r, callers)
			}
			with := liveHeap()
			cache.entries, cache.uses = nil, ledger[netip.Addr, *cacheEntry]{}
			held := with - liveHeap()
			if held > cache.limit*11/10 || held < cache.limit/2 {
				t.Errorf("the cache takes %d bytes, and its limit is %d", held, cache.limit)
			}
		})
	}
}

// Floods fetch, refresh and read the names of a neighbour, and then fill the cache many times.
func TestFloodsEvictOnlyTheirOwnEntries(t *testing.T) {
	c, r := newCache(), responseWith(t, "example.", 1)
	c.limit = 200 << 10
	neighbour, floods := []netip.Addr{podNumber(theNeighbour)}, []netip.Addr{podNumber(1), podNumber(2), podNumber(3)}
	own, fetched, refreshed, read := question{name: "own."}, question{name: "fetched."}, question{name: "refreshed."},
		question{name: "read."}
	c.put(fetched, r, floods)
	c.get(fetched, neighbour[0])
	for _, q := range []question{own, refreshed, read} {
		c.put(q, r, neighbour)
	}
	c.put(refreshed, r, floods)
	c.get(read, floods[0])
	for i := range 3000 {
		c.put(question{name: fmt.Sprint(i)}, r, floods[i%3:][:1])
	}
	for _, q := range []question{own, fetched, refreshed, read} {
		if a, _ := c.get(q, neighbour[0]); a == nil {
			t.Errorf("the neighbour has lost %s", q.name)
		}
	}
	if a, _ := c.get(question{name: "0"}, floods[0]); a != nil {
		t.Error("the floods have not filled the cache")
	}
	// A full cache has room for a newcomer.
	c.put(question{name: "new."}, r, []netip.Addr{podNumber(4)})
	if a, _ := c.get(question{name: "new."}, podNumber(4)); a == nil {
		t.Error("the newcomer has no entry")
	}
}
