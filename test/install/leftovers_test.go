package install

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// leftovers maps the words in which the section "Uninstall" names something that stays to its lines in the inventory.
var leftovers = map[string]string{
	"Nomad's memory oversubscription": `Nomad: Memory Oversubscription`,
	"`qemu_accelerator`":              `Nomad: qemu_accelerator `,
	"the record of its test":          `Nomad: unique.nomad_kubelet.kvm_test `,
	"empty Kubernetes namespace `nomad-kubelet`": `Kubernetes: (Namespace <none> nomad-kubelet$|label nomad-kubelet |` +
		`ServiceAccount nomad-kubelet default$|ConfigMap nomad-kubelet kube-root-ca)`,
	"`/var/lib/netbridge`":            `client: /var/lib/netbridge/`,
	"`/run/netbridge`":                `client: /run/netbridge/`,
	"`netbridge-ipam` on the clients": `client: /opt/cni/bin/netbridge-ipam$`,
	"`daemon.json`":                   `client: /etc/docker/daemon.json$`,
}

// inventory has a line for each object in Kubernetes, Nomad and Consul, and for each file, device and firewall chain of
// the machines. It omits the workloads of the test.
func (s *site) inventory(t *testing.T) (lines []string) {
	add := func(where, list string) {
		for line := range strings.Lines(list) {
			lines = append(lines, where+": "+strings.Join(strings.Fields(line), " "))
		}
	}
	add("Kubernetes", s.sh(t, `kinds=$(kubectl api-resources --verbs=list -o name | grep -vE '^(events|componentstatuses)')
		kubectl get -A $(echo $kinds | tr ' ' ,) --no-headers 2>/dev/null \
			-o custom-columns=:.kind,:.metadata.namespace,:.metadata.name | awk '$2 != "office" && $2 != "shop"'
		kubectl get nodes,namespaces -o go-template='{{range $o := .items}}{{range $key, $_ := .metadata.labels}}`+
		`label {{$o.metadata.name}} {{$key}}{{"\n"}}{{end}}{{end}}'`))
	add("Nomad", s.sh(t, nomadState+`; nomad operator scheduler get-config | grep -v 'Modify Index'
		for id in $(nomad node status -quiet); do nomad node meta read -node-id $id | grep = ; done`))
	if !s.options.NoConsul {
		add("Consul", s.sh(t, consulState))
	}
	const network = `ip -br link | awk '{ sub(/@.*/, ""); print "device", $1 }'; ip rule; nft list tables
		iptables-save 2>/dev/null | awk '/^:/ { print "chain", $1 }'`
	node, err := s.OnPremCommand(t.Context(), "/bin/sh", "-ec", network).Output()
	must(t, err)
	add("node", string(node))
	for _, m := range s.Machines() {
		add("client", s.shOn(t, m, network+`; ps -eo comm=; docker ps -a --format 'container {{.Names}}'
			find /run ! -type d ! -path '/run/docker/*'; find `+strings.Join(m.SystemDirs(), " ")+` ! -type d -printf '/%P\n'`))
	}
	return lines
}

// checkLeftovers waits until everything that is new in the inventory is named by docs/install/uninstall.md.
func (s *site) checkLeftovers(t *testing.T, before []string) {
	page, err := os.ReadFile(s.root + "/docs/install/uninstall.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Uninstall\n")
	section, _, _ = strings.Cut(section, "\n## ")
	// The test's own pods on the regular node have new devices and chains, and dpkg has its records.
	expected := []string{`node: (device veth|chain :CNI-)`, `client: /var/(lib|log)/dpkg`}
	// Nomad keeps the bridge of the test's own jobs, and what the CNI plugins add for it.
	expected = append(expected, `client: (device nomad|table ip6 nat|chain :(NOMAD-ADMIN|CNI-FORWARD|CNI-HOSTPORT-\w+))$`)
	for words, pattern := range leftovers {
		if strings.Contains(strings.Join(strings.Fields(section), " "), words) {
			expected = append(expected, pattern)
		}
	}
	named := regexp.MustCompile("^(" + strings.Join(expected, "|") + ")")
	testbed.Eventually(t, 10*time.Second, "the page does not name these leftovers", func() error {
		left := slices.DeleteFunc(s.inventory(t), func(line string) bool {
			return slices.Contains(before, line) || named.MatchString(line)
		})
		if len(left) > 0 {
			return errors.New("\n" + strings.Join(left, "\n"))
		}
		return nil
	})
}
