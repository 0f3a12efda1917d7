package install

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

var idleTime = flag.Duration("idle", 0, "in TestUnhealthyFleet, measure for so long what our jobs use on idle clients")

// listProcesses prints the ID, the CPU ticks with those of ended children, RssAnon in KiB, and the name of each process
// of our three jobs. Nomad's helpers have an allocation's ID in their arguments or their open files.
const listProcesses = `
	for c in $(docker ps --no-trunc --format '{{.ID}} {{.Names}}' | grep -E "$ids" | cut -d' ' -f1); do ids="$ids|$c"; done
	for p in /proc/[0-9]*; do
		program=$(basename "$(readlink $p/exe)") first=$(tr '\0' '\n' 2>/dev/null <$p/cmdline | sed -n 2p)
		case "$program $first" in
		nomad-kubelet-agent* | netbridge* | kube-proxy*) name="ours:$program" ;;
		"nomad agent") continue ;;
		nomad\ * | containerd-shim*)
			{ cat $p/cmdline; ls -l $p/fd; } 2>/dev/null | grep -qaE "$ids" || continue
			name="helpers:$program/$first" ;;
		*) continue ;;
		esac
		ticks=$(awk '{ print $14 + $15 + $16 + $17 }' $p/stat 2>/dev/null) &&
			kib=$(awk '/^RssAnon/ { print $2 }' $p/status 2>/dev/null) && echo "${p#/proc/} $ticks ${kib:-0} $name" || true
	done`

// measureIdleCost logs the figures of "An idle client" in docs/reference/benchmarks.md.
func (s *site) measureIdleCost(t *testing.T) {
	type process struct{ client, name, pid string }
	type use struct{ processes, ticks, kib float64 }
	ids := s.sh(t, `nomad alloc status -namespace '*' -t '{{range .}}{{if eq .JobType "system"}}{{.ID}} {{end}}{{end}}'`)
	sample := func() map[process]use {
		all := map[process]use{}
		for _, m := range s.Machines() {
			for line := range strings.Lines(s.shOn(t, m, "ids='"+strings.ReplaceAll(ids, " ", "|")+"'"+listProcesses)) {
				p, u := process{client: m.Name}, use{}
				_, err := fmt.Sscan(line, &p.pid, &u.ticks, &u.kib, &p.name)
				must(t, err)
				all[p] = u
			}
		}
		return all
	}
	time.Sleep(*idleTime / 4) // for the work that follows a start
	begin, before := time.Now(), sample()
	time.Sleep(*idleTime)
	seconds, sums := time.Since(begin).Seconds(), map[string]use{}
	for p, u := range sample() {
		group, _, _ := strings.Cut(p.name, ":")
		for _, row := range []string{p.client + " " + p.name, p.client + " " + group} {
			sum := sums[row]
			sums[row] = use{sum.processes + 1, sum.ticks + u.ticks - before[p].ticks, sum.kib + u.kib}
		}
	}
	const millisecondsPerTick = 10
	for _, row := range slices.Sorted(maps.Keys(sums)) {
		u := sums[row]
		t.Logf("%-55s %2.0f processes %6.1f MiB %5.1f millicores", row, u.processes, u.kib/1024, u.ticks*millisecondsPerTick/seconds)
	}
}
