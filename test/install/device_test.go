package install

import (
	"regexp"
	"testing"
)

// nodeDevice prints the name of the regular node's overlay device.
func (s *site) nodeDevice() string {
	return "ip -n " + s.slot.NodeNetns + ` -o address show to 10.78.0.0/20 | awk '{ print $2 }'`
}

// calicoChooses writes the annotation as calico-node does with its default, the method first-found.
func (s *site) calicoChooses() string {
	return "kubectl annotate --overwrite node on-prem projectcalico.org/IPv4Address=$(ip -n " + s.slot.NodeNetns +
		` -4 -o address | awk '$2 !~ /^(lo|cni|nknode|veth)/ { last = $4 } END { print last }') >/dev/null`
}

const forgetCalico = "kubectl annotate node on-prem projectcalico.org/IPv4Address-"

// testNewDevice shows that a new installation has the name that Calico skips, and that status would notice otherwise.
func (s *site) testNewDevice(t *testing.T) {
	s.expect(t, s.nodeDevice(), "^cninb0$")
	defer s.sh(t, forgetCalico)
	s.sh(t, "kubectl annotate node on-prem projectcalico.org/IPv4Address=10.78.1.129/32")
	s.expect(t, "! kubectl nomad status", `Calico uses the overlay address of on-prem \(10.78.1.129\)`)
}

// testWayOutOfCalico needs a pod network of a release, after the upgrade. It does what status says.
func (s *site) testWayOutOfCalico(t *testing.T) {
	s.expect(t, s.nodeDevice(), "^nb0$")
	out := s.expect(t, s.calicoChooses()+"; ! kubectl nomad status", "(?s)Calico uses the overlay address.*two minutes")
	setting := regexp.MustCompile(`set podNetwork\.fabric\.(nodeDevice: \w+) in values.yaml`).FindStringSubmatch(out)
	if setting == nil {
		t.Fatalf("status names no setting:\n%s", out)
	}
	s.sh(t, "sed -i '"+addToFabric(setting[1])+"' values.yaml; nomad-kubelet nomad-setup --apply")
	s.expect(t, s.nodeDevice(), "^cninb0$")
	s.expect(t, s.calicoChooses()+"; kubectl nomad status --all", "ok +addresses of the nodes")
	s.sh(t, "kubectl nomad test; "+forgetCalico)
	// The name outlasts a loss of the settings, also without the key in the values.
	s.expect(t, "sed -i 's/"+setting[1]+", //' values.yaml; consul kv delete netbridge/v1/default/config; "+
		"nomad-kubelet nomad-setup --apply", "nodeDevice: cninb0")
}

// testTalos adds a Node with the image of Talos. The pod network must not be installed yet.
func (s *site) testTalos(t *testing.T) {
	// The emulated cloud would delete a Node without a provider ID. kubectl 1.31 reads a leading brace as JSON.
	s.sh(t, `echo '---
{apiVersion: v1, kind: Node, spec: {podCIDR: 10.244.9.0/24, providerID: "nomad:other/nodes/talos"},
		metadata: {name: talos, labels: {kubernetes.io/os: linux}}, status: {nodeInfo: {osImage: Talos (v1.11.2)}}}' |
		kubectl create -f -`)
	defer s.sh(t, "kubectl delete node talos")
	out := s.expect(t, "! nomad-kubelet nomad-setup --apply",
		`(?s)nothing was changed.*validSubnets: \["0.0.0.0/0", "!10.78.0.0/20"\].*advertisedSubnets`)
	label := regexp.MustCompile(`nodeLabels:\s+(\S+): "true"`).FindStringSubmatch(out)
	if label == nil {
		t.Fatalf("the patch has no label:\n%s", out)
	}
	s.expect(t, "kubectl label --overwrite node talos "+label[1]+"=true; nomad-kubelet nomad-setup", "nodeDevice: cninb0")
}
