package install

import (
	"regexp"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestChangeRecipes follows docs/install/config-changes.md on what install leaves.
//
//test:lane test-recovery
func TestChangeRecipes(t *testing.T) {
	s := newRelease(t, "")
	s.startStock(t, false)
	s.sh(t, "kubectl create namespace shop")
	s.runOrdinary(t, "ordinary", "client-1", ordinaryMB)
	s.fillClient(t)
	commands := s.commands(t, "Install")
	s.run(t, commands[0], commands[1], installCommand+" --allow-preemption", commands[3])
	s.expect(t, "nomad alloc status -t '{{range .}}{{.DesiredStatus}} {{end}}'", "evict")
	s.sh(t, "nomad job stop -detach -purge filler; kubectl -n shop apply -f "+s.chart("ledger.yaml"))
	s.awaitLedger(t)

	const upgrade = "helm upgrade nomad-kubelet chart.tgz -n nomad-kubelet -f values.yaml --wait"
	set := func(key, value string) string {
		return `sed -i -E 's/^( *` + key + `:).*/\1 ` + value + `/' values.yaml`
	}
	// Helm has had the change already.
	s.run(t, set("namespace", "second"), set("nodePerClient", "false"), upgrade)
	s.expect(t, "! kubectl nomad status", "does not apply")
	out := s.run(t, testbed.Commands(t, "install/config-changes.md", "Make such a change")...)
	s.run(t, regexp.MustCompile(`kubectl delete node \S+`).FindAllString(out, -1)...)
	s.awaitLedger(t)
	s.expect(t, "kubectl nomad status && nomad job status -namespace second", `k8s-.* running`)

	// The user accepts the harm.
	s.run(t, "echo '    taints: [{key: new, effect: NoExecute}]' >>values.yaml", upgrade)
	consent := regexp.MustCompile(`kubectl .* annotate lease .*`)
	s.run(t, consent.FindString(s.expect(t, "! kubectl nomad status", consent.String())), installCommand)
	s.expect(t, "kubectl -n shop get events", "Marking for deletion Pod shop/ledger-0")
}
