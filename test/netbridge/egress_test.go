package netbridge

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// egressScene has a server on all addresses of the Nomad client, and a policy for the pods with the label "caged".
type egressScene struct {
	policyScene
	addresses []string
	port      int
}

func newEgressScene(t *testing.T, c *devcluster.Cluster) egressScene {
	server, err := net.Listen("tcp4", ":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	go func() {
		for conn, err := server.Accept(); err == nil; conn, err = server.Accept() {
			conn.Close()
		}
	}()
	s := egressScene{policyScene: policyScene{t, c, nil}, port: server.Addr().(*net.TCPAddr).Port}
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if ip := a.(*net.IPNet).IP; ip.To4() != nil && !ip.IsLoopback() && !slices.Contains(s.addresses, ip.String()) {
			s.addresses = append(s.addresses, ip.String())
		}
	}
	if len(s.addresses) < 4 { // the real address, the overlay, the gateway and the name server
		t.Fatalf("the client has only the addresses %v", s.addresses)
	}
	s.allow("")
	return s
}

// allow sets the egress rules. No ingress is allowed.
func (s egressScene) allow(rules string) {
	s.policy("caged", `{podSelector: {matchLabels: {caged: "true"}}, policyTypes: [Ingress, Egress], egress: [`+rules+`]}`)
}

// reaches waits until a pod reaches exactly these: addresses of the client, and the name server with "udp" and "tcp".
func (s egressScene) reaches(pod string, want ...string) {
	s.Helper()
	script := fmt.Sprintf(`for a in %s; do nc -w 1 $a %d -e true && echo $a & done
		nc -w 1 %s 53 -e true && echo tcp &
		timeout 1 nslookup -type=a kubernetes.default.svc.cluster.local %[3]s | grep -q 10.96.0.1 && echo udp; wait`,
		strings.Join(s.addresses, " "), s.port, dnsAddress)
	want = slices.Sorted(slices.Values(append(want, "end")))
	for deadline := time.Now().Add(45 * time.Second); ; {
		out := tryKubectl(s.c, "exec", pod, "--", "sh", "-c", "{ "+script+"; } 2>/dev/null; echo end")
		if got := slices.Sorted(slices.Values(strings.Fields(out))); slices.Equal(got, want) {
			return
		} else if time.Now().After(deadline) {
			table, _ := exec.Command("nft", "list", "table", "ip", "netbridge-policies").CombinedOutput()
			s.Fatalf("%s reaches %v, want %v\n%s", pod, got, want, table)
		}
	}
}

func (s egressScene) awaitReady(pods ...string) {
	for _, pod := range pods {
		eventually(s.T, "ready pod "+pod, 3*time.Minute, func() bool {
			return tryKubectl(s.c, "get", "pod", pod, "-o=jsonpath={.status.containerStatuses[0].ready}") == "true"
		})
	}
}

func (s egressScene) everything() []string { return append([]string{"udp", "tcp"}, s.addresses...) }

// checkRules begins with a pod that has become ready under deny-all. Each result differs from the one before.
func (s egressScene) checkRules(pod string) {
	s.reaches(pod)
	const system = `namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}`
	const udp, tcp = `ports: [{port: 53, protocol: UDP}]`, `ports: [{port: 53, protocol: TCP}]`
	for _, c := range []struct{ rules, want string }{
		{`{to: [{` + system + `, podSelector: {matchLabels: {k8s-app: kube-dns}}}], ` + udp + `}`, "udp"},
		{`{to: [{` + system + `}], ` + tcp + `}`, "tcp"},
		{`{` + udp + `}`, "udp"},
		{`{to: [{ipBlock: {cidr: 10.96.0.10/32}}]}`, "udp tcp"},
		{`{to: [{podSelector: {}}, {ipBlock: {cidr: ` + s.addresses[0] + `/32}}], ports: [{port: 54, endPort: 65535}]}`,
			s.addresses[0]},
		{`{}`, strings.Join(s.everything(), " ")},
		{``, ""},
	} {
		s.Log("egress:", c.rules)
		s.allow(c.rules)
		s.reaches(pod, strings.Fields(c.want)...)
	}
}

// exemptSecondNode gives the pods of [secondNode] the rule of earlier releases.
func exemptSecondNode(c *config.Config) {
	addSecondNode(c)
	c.VirtualNodes[1].PoliciesExemptClient = true
}

// testEgressOfSandbox checks the policies between a sandbox and its own client.
func testEgressOfSandbox(t *testing.T, c *devcluster.Cluster) {
	s := newEgressScene(t, c)
	for name, placement := range map[string]string{
		"caged":  "runtimeClassName: nomad-sandbox\n  nodeName: " + devcluster.VirtualNode,
		"exempt": "runtimeClassName: nomad-sandbox\n  nodeName: " + secondNode,
		"runc":   "nodeName: " + devcluster.VirtualNode,
	} {
		s.apply(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {caged: "true"}}
spec:
  %s
  containers:
    - name: c
      image: busybox:1.36
      command:
        - sh
        - -c
        - |
          mkdir -p /www/cgi-bin; printf '#!/bin/sh\necho\necho $REMOTE_ADDR\n' >/www%s; chmod +x /www/cgi-bin/*
          trap exit TERM; httpd -f -vv -h /www -p 8080 & wait
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
      lifecycle: {preStop: {httpGet: {port: 8080, path: /hook}}}`, name, placement, who))
	}
	s.apply(untrusted)
	s.awaitReady("caged", "exempt", "runc", "untrusted")
	var log bytes.Buffer
	follow := exec.CommandContext(t.Context(), "kubectl", "--kubeconfig", c.KubeconfigFile(), "logs", "-f", "caged")
	follow.Stdout, follow.Stderr = &log, &log
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	s.checkRules("caged")
	s.reaches("exempt", s.everything()...)
	s.reaches("runc", s.everything()...)
	s.checkPortForward("caged")
	for _, pod := range []string{"caged", "runc"} { // as a Nomad job in the client's network
		if conn, err := net.DialTimeout("tcp4", s.get(pod, "{.status.podIP}")+":8080", 200*time.Millisecond); err == nil {
			conn.Close()
			t.Errorf("the client reaches %s, which admits nobody", pod)
		}
	}
	kubectl(t, c, "delete", "pod", "-l", "caged")
	if err := follow.Wait(); !strings.Contains(log.String(), "url:/hook") {
		t.Errorf("the sandbox has not got its hook (error: %v):\n%s", err, &log)
	}
	s.checkFence()
	kubectl(t, c, "delete", "networkpolicy", "caged")
}

// untrusted is a pod with the node selector that a namespace with the label run=sandbox gives it.
const untrusted = `
apiVersion: v1
kind: Pod
metadata: {name: untrusted}
spec:
  runtimeClassName: nomad-sandbox
  nodeSelector: {nomad-kubelet.io/sandbox: "true"}
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [httpd, -f, -p, "8080"]
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}`

// checkFence begins with a ready pod [untrusted], which no policy selects.
func (s egressScene) checkFence() {
	s.reaches("untrusted", "udp", "tcp")
	s.allow(`{to: [{ipBlock: {cidr: ` + s.addresses[0] + `/32}}], ports: [{port: 54, endPort: 65535}]}`)
	kubectl(s.T, s.c, "label", "pod", "untrusted", "caged=true")
	s.reaches("untrusted", s.addresses[0])
	kubectl(s.T, s.c, "label", "pod", "untrusted", "caged-")
	if out, err := exec.Command("nft", "delete", "table", "ip", "nomad-kubelet-fence").CombinedOutput(); err != nil {
		s.Fatalf("%v: %s", err, out)
	}
	s.reaches("untrusted", "udp", "tcp")
	kubectl(s.T, s.c, "delete", "pod", "untrusted", "--wait=false")
}

func (s egressScene) checkPortForward(pod string) {
	if seen := forwardedCaller(s.T, s.c, pod); net.ParseIP(strings.Trim(seen, "[]")) == nil {
		s.Errorf("port-forward to %s: got %q, want an address", pod, seen)
	}
}

// TestEgressOfVM is [testEgressOfSandbox] for a guest with a tap device, which needs DHCP.
func TestEgressOfVM(t *testing.T) {
	requireTools(t)
	netlab.RequireRoot(t, "nomad", "dockerd", "containerd", "kube-apiserver", "kubelet", "nomad-kubelet", "kubectl",
		"kube-proxy", "coredns", "consul", "netbridge", "unshare", "qemu-system-x86_64", "mkfs.fat", "mcopy")
	if os.Getenv(machineEnv) == "" {
		if err := devcluster.BuildVMImage(t.Context(), harness.Cache); err != nil {
			t.Fatal(err)
		}
		runInNamespace(t)
		return
	}
	here := netlab.Current(t, "machine")
	here.Run("ip link set lo up")
	tap := func(c *config.Config) {
		c.VirtualNodes[0].Runtimes = map[string]translate.Runtime{
			"nomad-vm": {
				Driver: "qemu", AllowEmulation: true, Config: map[string]any{translate.ConfigNetwork: translate.VMNetworkTap},
			},
		}
		c.VirtualNodes[0].SandboxAcceptsVMs = true
	}
	c, _ := startCluster(t, harness.Reserve(t), devcluster.Options{PodNetwork: true, VMImage: true, Configure: tap})
	s := newEgressScene(t, c)
	s.apply(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata:
  name: vm
  labels: {caged: "true"}
  annotations: {%s: %s, %s: %s, %s: console=ttyS0 quiet no_timer_check, %s: agent}
spec:
  runtimeClassName: nomad-vm
  nodeSelector: {nomad-kubelet.io/sandbox: "true"}
  nodeName: %s
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: scratch
      resources: {requests: {memory: 192Mi}}
      readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 5}`,
		translate.AnnotationVMKernel, devcluster.VMKernelPath, translate.AnnotationVMInitrd, devcluster.VMInitrdPath,
		translate.AnnotationVMCmdline, translate.AnnotationVMReady, devcluster.VirtualNode))
	s.awaitReady("vm")
	s.checkRules("vm")
	kubectl(t, c, "exec", "vm", "--", "sh", "-ec", `udhcpc -i eth0 -s /bin/true -n -q -f; mkdir -p /www/cgi-bin
		printf '#!/bin/sh\necho\necho $REMOTE_ADDR\n' >/www`+who+`; chmod +x /www`+who)
	s.checkPortForward("vm")
	kubectl(t, c, "label", "pod", "vm", "caged-") // only the fence is left
	s.reaches("vm", "udp", "tcp")
	kubectl(t, c, "label", "pod", "vm", "caged=true")
	s.reaches("vm")
	t.Run("VMs wait for their policies", func(t *testing.T) { testVMsAwaitPolicies(t, c) })
	t.Run("lost API server", func(t *testing.T) { testLostAPIServer(t, c, here) })
}
