package netbridge

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policycompile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestNFTVersions has a client for each nft. Its kube-proxy has nft 1.0.6, like the official image. So does the agent
// of a regular node, beside a set that crashes this version.
//
//test:lane test-netbridge-short
func TestNFTVersions(t *testing.T) {
	netlab.RequireRoot(t, "kube-proxy", "kubectl")
	b := newRecordsTestbed(t)
	configured := func(st agent.Status) bool { return len(st.Peers) > 0 && st.Incomplete == "" && len(st.Drift) == 0 }
	const foreignSet = "add table inet other ; add set inet other banned "
	node, newNFT := b.host("k8s/node", 1, 21), nftlab.Debian13.Command(t)
	node.Run(newNFT + foreignSet + "{ type ipv4_addr ; }")
	node.as = withNFT(t, nftlab.Debian12)
	node.start()
	server := node.pod()

	for i, suite := range nftlab.Suites() {
		client := b.host(fabric.ID("nomad/"+suite), 1, 11+i,
			func(c map[string]any) { c["dns"] = map[string]any{"address": dnsAddress} })
		// This is the form that docs/design/network-rules.md recommends.
		client.Run(suite.Command(t) + foreignSet + "{ typeof ip saddr ; }")
		client.as = withNFT(t, suite)
		client.start()
		client.waitFor("rules", configured)
		caller := client.pod()
		client.kill() // without Nomad, the agent enforces no policies, and would delete their table
		caller.writePolicy()
		nftlab.CheckListings(t, client.NS)
		client.runOldKubeProxy()
		b.callNewService(caller, server)
		b.callNewService(caller, caller) // kube-proxy changes a table that exists
	}

	node.waitFor("rules", configured)
	node.Run(newNFT + "flush table ip netbridge")
	eventually(t, "repaired rules", 30*time.Second, func() bool {
		return strings.Contains(node.Run(newNFT+"list table ip netbridge"), "snat to ip saddr")
	})
}

// everyKindOfRule is a policy that needs each kind of set. It allows TCP within the pod network.
const everyKindOfRule = `
metadata: {namespace: default, name: all}
spec:
  policyTypes: [Ingress, Egress]
  ingress:
    - {from: [{podSelector: {}}], ports: [{port: web}, {protocol: SCTP, port: 9}]}
    - {ports: [{protocol: TCP}, {protocol: UDP, port: 60000, endPort: 65535}]}
  egress:
    - {to: [{podSelector: {}}], ports: [{port: web}]}
    - {to: [{ipBlock: {cidr: 0.0.0.0/0, except: [192.168.0.0/16]}}]}`

// writePolicy compiles everyKindOfRule for the pod, and writes it to its client's kernel.
func (p *pod) writePolicy() {
	t, address := p.host.bed.t, netip.MustParseAddr(p.ip)
	var object networkingv1.NetworkPolicy
	harness.Must(t, yaml.UnmarshalStrict([]byte(everyKindOfRule), &object))
	policy, _ := policycompile.NewPolicy(&object)
	namespace, _ := policycompile.NewNamespace(&corev1.Namespace{})
	ports := []corev1.ContainerPort{{Name: "web", ContainerPort: 80, Protocol: corev1.ProtocolTCP}}
	owner, _ := policycompile.NewPod(&corev1.Pod{
		ObjectMeta: object.ObjectMeta,
		Spec:       corev1.PodSpec{NodeName: p.host.Name, Containers: []corev1.Container{{Ports: ports}}},
	})
	out := policycompile.Compile(policycompile.Input{
		Owners: map[netip.Addr]*policycompile.Pod{address: owner}, Local: []netip.Addr{address},
		Namespaces: map[string]*policycompile.Namespace{object.Namespace: namespace},
		Policies:   map[string][]*policycompile.Policy{object.Namespace: {policy}},
	})
	p.host.Must(func() error {
		w := policytable.Writer{Bridge: "nbr0"}
		_, err := w.Read()
		return errors.Join(err, w.Prepare(out.Program), w.Switch(out.Program, out.Gate))
	})
	table := p.host.Run(nftlab.Debian13.Command(t) + "list table ip " + policytable.Name)
	for _, k := range []policytable.Kind{policytable.Peers, policytable.Endpoints, policytable.Ranges, policytable.Ports} {
		if !strings.Contains(table, "@"+string(k.Name(""))) {
			t.Errorf("no rule has a set of %s:\n%s", k, table)
		}
	}
}

// withNFT returns the beginning of a command line whose program finds the suite's nft.
func withNFT(t *testing.T, suite nftlab.Suite) []string {
	dir := t.TempDir()
	harness.Must(t, os.WriteFile(dir+"/nft", []byte("#!/bin/sh\nexec "+suite.Command(t)+`"$@"`), 0o700))
	return []string{"env", "PATH=" + dir + ":" + os.Getenv("PATH")}
}

// runOldKubeProxy runs kube-proxy with nft 1.0.6 until the test ends.
func (h *host) runOldKubeProxy() {
	t, api := h.bed.t, h.bed.records
	_, err := api.Kube.CoreV1().Nodes().Create(t.Context(), &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: h.Name},
		Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: h.ep.String()}}},
	}, metav1.CreateOptions{})
	harness.Must(t, err)
	args := append(withNFT(t, nftlab.Debian12), "kube-proxy", "--proxy-mode=nftables", "--hostname-override="+h.Name,
		"--kubeconfig="+api.Kubeconfig(kubetest.Admin), "--cluster-cidr=0.0.0.0/0", "--conntrack-max-per-core=0")
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stderr = h.log
	harness.Must(t, h.Start(cmd))
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
}

// callNewService creates a Service for a pod, and waits until another pod can connect to it.
func (b *testbed) callNewService(from, to *pod) {
	var l net.Listener
	to.Must(func() (err error) { l, err = net.Listen("tcp4", ":0"); return err })
	defer l.Close()
	file := b.t.TempDir() + "/service.yaml"
	harness.Must(b.t, os.WriteFile(file, fmt.Appendf(nil, `
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec: {ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: %[1]s, labels: {kubernetes.io/service-name: %[1]s}}
addressType: IPv4
ports: [{name: "", port: %d}]
endpoints: [{addresses: [%s]}]`, from.host.Name+"-"+to.host.Name, l.Addr().(*net.TCPAddr).Port, to.ip), 0o600))
	address := strings.TrimSpace(b.underlay.Run("kubectl create --validate=false -o jsonpath={.spec.clusterIP} -f " +
		file + " --kubeconfig " + b.records.Kubeconfig(kubetest.Admin)))
	harness.Eventually(b.t, 30*time.Second, "a pod on "+from.host.Name+" calls a Service", func() error {
		ctx, cancel := context.WithTimeout(b.t.Context(), time.Second)
		defer cancel()
		conn, err := from.Dial(ctx, "tcp4", address+":80")
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
