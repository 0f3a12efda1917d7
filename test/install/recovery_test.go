package install

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestRecovery follows docs/operate/recovery.md on what install leaves. Before each disaster, the pod with the claim is
// replaced, so that the backups are out of date.
//
//test:lane test-recovery
func TestRecovery(t *testing.T) {
	s := newRelease(t, "")
	s.startStock(t, false)
	s.sh(t, "kubectl create namespace shop")
	s.run(t, s.commands(t, "Install")[:4]...)
	s.sh(t, "kubectl -n shop apply -f "+s.root+"/test/install/testdata/ledger.yaml")
	s.awaitLedger(t)

	const records = "kubectl -n netbridge-records "
	// The clients' blocks and overlay addresses, according to Kubernetes and to Nomad.
	const addresses = records + `get configmaps -l 'nomad-kubelet.io/netbridge in (blocks, hosts)' \
		-o custom-columns=:.metadata.name,:.data.value | awk '/nomad\// { print $1 }'
		for id in $(nomad node status -quiet | sort); do
			nomad node meta read -node-id $id | grep -m1 unique.netbridge.addresses | xargs
		done`
	before := s.expect(t, addresses, `^(blocks\.\S+\n){2}(hosts\.\S+\n){2}(unique\S+ = \S+ \S+\n?){2}$`)
	recipe := func(heading string, disaster func(*testing.T, []string)) {
		if !t.Run(heading, func(t *testing.T) {
			defer testbed.KeepEvidence(t)
			disaster(t, recipeOf(t, heading))
			s.awaitLedger(t)
			s.expect(t, "kubectl nomad status", ".")
			s.expect(t, "nomad operator scheduler get-config", "Memory Oversubscription += true")
			s.expect(t, addresses, "^"+regexp.QuoteMeta(before)+"$")
			s.expect(t, "kubectl nomad test", "(?s)on-nomad calls Service.*in-cluster calls Service")
		}) {
			t.FailNow()
		}
	}
	replace := func(t *testing.T) { s.sh(t, "kubectl -n shop delete pod ledger-0"); s.awaitLedger(t) }

	recipe("etcd was restored", func(t *testing.T, commands []string) {
		s.sh(t, records+"delete configmaps -l nomad-kubelet.io/netbridge=blocks") // as if the backup were older
		backup := testbed.SaveEtcd(t, s.Cluster)
		replace(t)
		s.restoreEtcd(t, backup)
		s.run(t, commands...)
	})
	recipe("Kubernetes was rebuilt", func(t *testing.T, commands []string) {
		s.run(t, recipeOf(t, "Back up the objects")...)
		s.rebuildKubernetes(t)
		if out := s.run(t, commands...); !strings.Contains(out, "to the restored claim shop/data-ledger-0") {
			t.Error("the new cluster has not needed adopt to own the volume")
		}
	})
	recipe("Nomad's snapshot was restored", func(t *testing.T, commands []string) {
		s.sh(t, "nomad operator snapshot save backup.snap")
		replace(t)
		s.run(t, commands...)
	})
	recipe("Nomad's servers are lost", func(t *testing.T, commands []string) {
		s.loseServers(t)
		s.run(t, commands[0])
		s.expect(t, "nomad node status", "(?s)ready.*ready")
		s.run(t, commands[1:]...)
	})

	s.sh(t, "kubectl -n shop delete statefulset ledger")
	s.expect(t, "kubectl nomad status --all", "have the 0 local PersistentVolumes, and no other data")
}

// recipeOf returns the commands in a section of docs/operate/recovery.md, where one can have several lines.
func recipeOf(t *testing.T, heading string) []string {
	lines := strings.Join(testbed.Commands(t, "operate/recovery.md", heading), "\n")
	return regexp.MustCompile(`(.*[\\|]\n)*.+`).FindAllString(lines, -1)
}

// awaitLedger waits until a new pod has started with all that its predecessors have written, and checks that their writes
// do not overlap. It stops an old job if the pod's status says so.
func (s *site) awaitLedger(t *testing.T) {
	t.Helper()
	writers := s.expect(t, `kubectl -n shop get pod ledger-0 -o jsonpath='{..waiting.message}' | sed -n 's/.*run: \(nomad job stop\)/\1/p' | sh >/dev/null
		kubectl -n shop wait --for=condition=Ready pod/ledger-0 --timeout=1s >/dev/null
		kubectl -n shop exec ledger-0 -- sh -c 'uniq /data/writers && tail -1 /data/writers | grep -q $POD && ! echo "$0" | grep -q $POD' '`+s.writers+"'", ".")
	seen := map[string]bool{}
	for uid := range strings.FieldsSeq(writers) {
		if seen[uid] {
			t.Fatalf("two pods have written at the same time:\n%s", writers)
		}
		seen[uid] = true
	}
	if !strings.HasPrefix(writers, s.writers) {
		t.Fatalf("got the writers\n%s\nwant them to begin with\n%s", writers, s.writers)
	}
	s.writers = writers
}

// restoreEtcd restarts the control plane with a backup, and then the real node.
func (s *site) restoreEtcd(t *testing.T, backup string) {
	testbed.RestoreEtcd(t, s.Cluster, backup)
	for _, name := range []string{devcluster.Kubelet, devcluster.OnPremKubeProxy, devcluster.CoreDNS} {
		must(t, s.Stop(t.Context(), name))
	}
	_, err := s.slot.Start(t.Context(), s.options) // it also creates what a new cluster has
	must(t, err)
	s.sh(t, "kubectl config set-cluster dev --server="+s.OnPremAPIServer()) // as in startStock
}

// rebuildKubernetes replaces the cluster with an empty one.
func (s *site) rebuildKubernetes(t *testing.T) {
	node := "node " + devcluster.OnPremNode
	podCIDR := s.sh(t, "kubectl get "+node+" -o jsonpath='{.spec.podCIDR}'")
	s.restoreEtcd(t, t.TempDir())
	// The emulation assigns the range only at its start.
	s.sh(t, fmt.Sprintf(`kubectl patch %s -p '{"spec": {"podCIDR": %q}}'`, node, podCIDR))
}

// loseServers replaces Nomad's server with a new one, and bootstraps its ACLs.
func (s *site) loseServers(t *testing.T) {
	state := s.sh(t, `nomad operator api /v1/agent/self | sed -E 's/.*"DataDir":"([^"]+)".*/\1/'`)
	must(t, s.Stop(t.Context(), devcluster.Nomad))
	must(t, os.RemoveAll(filepath.Join(state, "server", "raft")))
	must(t, os.RemoveAll(filepath.Join(state, "server", "keystore")))
	token := filepath.Join(t.TempDir(), "token")
	must(t, os.Rename(s.ManagementTokenFile(), token))
	must(t, s.Start(t.Context(), devcluster.Nomad))
	s.expect(t, fmt.Sprintf("nomad acl bootstrap %s && mv %[1]s %s", token, s.ManagementTokenFile()), "Bootstrap Token")
}
