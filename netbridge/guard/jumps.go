package guard

import (
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/moby/sys/atomicwriter"
)

// jumpPatience is how long a missing jump is expected back. The slowest known CNI, kube-router, takes five minutes.
const jumpPatience = 10 * time.Minute

// policyJumps remembers the chains to which FORWARD leads for the CNI's policies. After a reboot or a reload of the
// firewall, the chain's default closes the node until the CNI is back. Our rules must not open it sooner.
type policyJumps struct {
	// file has a name on each line.
	file string
	log  hclog.Logger

	mu sync.Mutex
	// seen has the time at which each jump was last there. For those from the file, it is the agent's start.
	seen  map[string]time.Time
	saved string
}

func loadJumps(file string, log hclog.Logger) *policyJumps {
	data, _ := os.ReadFile(file) // it is missing at the first start
	j := &policyJumps{file: file, log: log, seen: map[string]time.Time{}, saved: string(data)}
	for name := range strings.FieldsSeq(j.saved) {
		j.seen[name] = time.Now()
	}
	return j
}

// missing returns the known jumps that are in none of the chains, and learns the others.
func (j *policyJumps) missing(chains []sharedChain) (names []string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	now, present := time.Now(), map[string]bool{}
	for _, c := range chains {
		for name, rules := range c.below {
			// kube-router inserts its jump before it has written any policy.
			if slices.ContainsFunc(rules, sharedRule.decides) {
				j.seen[name], present[name] = now, true
			}
		}
	}
	maps.DeleteFunc(j.seen, func(_ string, at time.Time) bool { return now.Sub(at) > jumpPatience })
	names = slices.Sorted(maps.Keys(j.seen))
	if text := strings.Join(names, "\n"); text != j.saved {
		if err := atomicwriter.WriteFile(j.file, []byte(text), 0o600); err != nil {
			j.log.Warn("saving the jumps of the FORWARD chain failed", "error", err)
		}
		j.saved = text
	}
	return slices.DeleteFunc(names, func(name string) bool { return present[name] })
}
