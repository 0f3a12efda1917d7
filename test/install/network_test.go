package install

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

const consulState = "consul kv get -recurse; consul acl policy list; consul acl token list; consul catalog nodes"

// networkState lists what the pod network adds to Consul and to both machines.
func (s *site) networkState() string {
	return consulState + `
	for on in "" "ip netns exec ` + s.slot.NodeNetns + `"; do
		$on sh -c 'ip -br link; nft list tables; iptables-save' 2>&1 | grep -E 'nb0|nb1|nbr0|netbridge|kube-proxy' | sort
	done`
}

// podNetworkValues returns podNetwork for this machine as the client, in YAML. store is its first line.
func (s *site) podNetworkValues(t *testing.T, store string) string {
	fabric, agent := "{}", "{}"
	if s.platform.NAT {
		fabric = fmt.Sprintf("{relay: {node: on-prem, endpoint: %q}}", devcluster.RelayEndpoint)
		agent = "{device: " + devcluster.OnPremWireGuard + "}"
	}
	return fmt.Sprintf(`  %s
  apiServer: %s
  kubeProxyImage: %s
  fabric: %s
  agent: %s
  jobVariables: {nomad_address: %q, endpoint: %s, cni_config_dir: %s,
    cni_bin_dir: %[9]s, state_dir: %[9]s, socket: %[9]s/agent.sock}`, store, s.OnPremAPIServer(),
		push(t, "kube-proxy", s.kubeProxyImage(t)), fabric, agent, s.NomadAddress(), s.slot.Host, s.CNIConfigDir(),
		s.Dir()+"/netbridge")
}

// inKubernetes is the store of a pod network without Consul.
const inKubernetes = "enabled: true"

// configurePodNetwork adds a pod network with Consul to values.yaml.
func (s *site) configurePodNetwork(t *testing.T) {
	s.configurePodNetworkWith(t, "consulAddress: $CONSUL_HTTP_ADDR")
}

func (s *site) configurePodNetworkWith(t *testing.T, store string) {
	values := "podNetwork:\n" + s.podNetworkValues(t, store)
	s.sh(t, "cat - values.yaml >new.yaml <<END\n"+values+"\nEND\nmv new.yaml values.yaml")
}

// addPodNetwork follows the section of docs/network/setup.md, and returns its output.
func (s *site) addPodNetwork(t *testing.T) string {
	s.deleteRouteToPods(t)
	return s.follow(t, "Add the pod network")
}

// deleteRouteToPods leaves the way to the pods of the real node to the pod network.
func (s *site) deleteRouteToPods(t *testing.T) {
	if route := s.routeToPods(); route != "" {
		s.sh(t, "ip route delete "+route)
	}
}

// addToFabric returns a sed command that adds a setting to a fabric that is not empty.
func addToFabric(setting string) string { return "s|fabric: {|&" + setting + ", |" }

func (s *site) testPodNetwork(t *testing.T) {
	s.configurePodNetwork(t)
	before := "^" + regexp.QuoteMeta(s.sh(t, "nomad namespace list;"+s.networkState())) + "$"
	s.expect(t, "! CONSUL_HTTP_TOKEN= nomad-kubelet nomad-setup --apply", "set CONSUL_HTTP_TOKEN")
	for change, want := range map[string]string{
		addToFabric("burstCIDR: 10.244.0.0/17"):  "burstCIDR 10.244.0.0/17 and podSubnets.* overlap",
		addToFabric("hostCIDR: 172.29.0.0/16"):   "172.29.0.0/16 contains the address of machine",
		addToFabric("podSubnets: [10.1.0.0/16]"): "add a range that contains 10.244.1",
		"s|node: on-prem|node: none|":            "relay.node",
		"s|:8500|:1|":                            "check podNetwork.consulAddress",
		"/apiServer/d":                           "set podNetwork.apiServer",
	} {
		s.expect(t, "sed '"+change+"' values.yaml >bad.yaml; ! nomad-kubelet nomad-setup -f bad.yaml --apply >/dev/null",
			"^.*"+want+".*$")
	}
	s.testTalos(t)
	s.expect(t, "nomad namespace list;"+s.networkState(), before)

	out := s.addPodNetwork(t)
	for _, want := range []string{"10.244.0.0/16", "on-nomad calls Service", "in-cluster calls Service"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
	s.expect(t, "nomad-kubelet nomad-setup", "Nothing to change")
	s.expect(t, "kubectl nomad status --all", `(?s)\ncredentials of netbridge\n.*ok +Consul token`)
	s.expect(t, "kubectl -n nomad-kubelet get configmap nomad-kubelet -o yaml; nomad node meta read",
		"(?s)networkPolicies: true.*netbridge_policies += ready")
	s.expect(t, `sed '`+addToFabric("nodeTokens: true")+`' values.yaml >tokens.yaml
		nomad-kubelet nomad-setup -f tokens.yaml; helm template chart.tgz -f tokens.yaml`,
		"(?s)nodeTokens: true.*Consul policy netbridge-client.*job netbridge.*/var/lib/netbridge/consul_token")
	s.sh(t, "netbridge fabric enroll nomad/unused") // uninstall must delete its token
}

// testExport shows that the controller can write to Consul with its current token.
func (s *site) testExport(t *testing.T) {
	s.sh(t, `kubectl expose deployment counter --port=80
		kubectl annotate service counter nomad-kubelet.io/consul-export=true`)
	s.expect(t, "consul catalog services", "counter--default")
}

// removeNetwork removes the pod network from this machine, even after a failure.
func (s *site) removeNetwork(t *testing.T) {
	s.sh(t, `printf 'node: {kind: nomad}\nnomad: {disabled: true}\ncni: {configDir: /nonexistent}' |
		netbridge remove --config=/dev/stdin`)
}
