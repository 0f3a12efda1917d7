package netbridge

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// policyScene is the demo cluster with pods that listen on two ports.
type policyScene struct {
	*testing.T
	c *devcluster.Cluster
	// ip has the address of each pod.
	ip map[string]string
}

func (s policyScene) apply(manifest string) {
	file := s.TempDir() + "/object.yaml"
	if err := os.WriteFile(file, []byte(manifest), 0o600); err != nil {
		s.Fatal(err)
	}
	kubectl(s.T, s.c, "apply", "-f", file)
}

func (s policyScene) policy(name, spec string) {
	s.apply("apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: " + name + "}\nspec: " + spec)
}

// pod starts a pod that runs a command first. If its name begins with "paused", it has a pause container.
func (s policyScene) pod(name, node, first string) {
	s.createPod(name, node, first)
	s.awaitPod(name)
}

func (s policyScene) createPod(name, node, first string) {
	s.apply(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {name: %[1]s}}
spec:
  nodeName: %s
  shareProcessNamespace: %t
  containers:
    - name: c
      image: busybox:1.36
      command: [sh, -c, '%s; httpd -p 81; exec httpd -f -p 80']
      ports: [{name: web, containerPort: 80}]
      readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}`, name, node, strings.HasPrefix(name, "paused"), first))
}

func (s policyScene) awaitPod(name string) {
	kubectl(s.T, s.c, "wait", "pod", name, "--for=condition=Ready", "--timeout=60s")
	s.ip[name] = tryKubectl(s.c, "get", "pod", name, "-o=jsonpath={.status.podIP}")
}

func (s policyScene) get(pod, jsonPath string) string {
	return tryKubectl(s.c, "get", "pod", pod, "-o=jsonpath="+jsonPath)
}

func (s policyScene) awaitEvent(pod, text string) {
	s.Helper()
	eventually(s.T, "event "+text+" of "+pod, 90*time.Second, func() bool {
		return strings.Contains(tryKubectl(s.c, "events", "--for=pod/"+pod), text)
	})
}

// connect returns a command that prints yes or no. It sends only one SYN.
func (s policyScene) connect(to, port string) string {
	return fmt.Sprintf("nc -w 1 %s %s -e true 2>/dev/null && echo yes || echo no", s.ip[to], port)
}

// expect takes lines of the form FROM TO PORT yes|no.
func (s policyScene) expect(lines ...string) {
	s.Helper()
	for _, line := range lines {
		f := strings.Fields(line)
		eventually(s.T, line, 15*time.Second, func() bool {
			return tryKubectl(s.c, "exec", f[0], "--", "sh", "-c", s.connect(f[1], f[2])) == f[3]
		})
	}
}

// expectFirst starts a pod, and checks its very first connection.
func (s policyScene) expectFirst(name, to, want string) {
	s.Helper()
	s.pod(name, devcluster.VirtualNode, s.connect(to, "80"))
	if got := tryKubectl(s.c, "logs", name); got != want {
		s.Errorf("first connection from %s to %s: got %q, want %s", name, to, got, want)
	}
}

// secondNode is another virtual node with the same Nomad client.
const secondNode = "second"

func addSecondNode(c *config.Config) {
	n := c.VirtualNodes[0]
	n.Name, n.Taints = secondNode, &[]corev1.Taint{{Key: secondNode, Effect: corev1.TaintEffectNoSchedule}}
	c.VirtualNodes = append(c.VirtualNodes, n)
}

func testPolicies(t *testing.T, c *devcluster.Cluster, here *netlab.NS) {
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	s := policyScene{t, c, map[string]string{}}
	s.pod("home", devcluster.OnPremNode, "true")
	s.pod("db", secondNode, "true")
	s.expectFirst("friend", "db", "yes")
	s.expectFirst("other", "home", "yes")

	s.policy("db", `{podSelector: {matchLabels: {name: db}}, ingress: [
    {from: [{podSelector: {matchLabels: {name: friend}}}], ports: [{port: web}]},
    {from: [{podSelector: {matchLabels: {name: home}}, namespaceSelector: {}}], ports: [{port: 81}]}]}`)
	usual := []string{"other db 80 no", "friend db 80 yes", "home db 80 no", "home db 81 yes"}
	s.expect(append(usual, "friend db 81 no", "db other 80 yes")...)

	s.policy("jailed", `{podSelector: {matchLabels: {name: jailed}}, policyTypes: [Egress],
    egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.77.0.0/16]}}]}]}`)
	s.expectFirst("jailed", "other", "no")
	s.expect("jailed home 80 yes", "jailed other 80 no", "other jailed 80 yes")
	kubectl(t, c, "label", "pod", "jailed", "name-")
	s.expect("jailed other 80 yes")

	here.Run("nft delete table ip " + policyrules.Table)
	s.expect(usual...)

	// Without the API server, the known policies stay in force. kubectl exec does not work then.
	must(c.Signal(devcluster.APIServer, syscall.SIGSTOP))
	for from, want := range map[string]bool{"friend": true, "other": false} {
		if err := s.dial(from, "db"); (err == nil) != want {
			t.Errorf("from %s without the API server: got error %v", from, err)
		}
	}
	must(c.Signal(devcluster.APIServer, syscall.SIGCONT))

	// Without the agent, the policies stay in force. New pods of each kind wait, and can be deleted.
	pretendReady(t, c)
	must(c.Stop(t.Context(), devcluster.Netbridge))
	for _, name := range []string{"late", "paused"} {
		s.createPod(name, devcluster.VirtualNode, s.connect("other", "80"))
	}
	s.createOwnKernel("late-sandbox", "nomad-sandbox", s.connect("other", "80"))
	s.createOwnKernel("late-vm-pod", "nomad-vm-pod", "sleep 1d")
	s.expect("other db 80 no", "friend db 80 yes", "friend other 80 yes", "home other 80 yes")
	s.expectWaiting("late", "paused", "late-sandbox", "late-vm-pod")
	kubectl(t, c, "delete", "pod", "late-vm-pod", "--timeout=60s")
	must(c.Start(t.Context(), devcluster.Netbridge))
	s.awaitPod("late")
	s.awaitPod("paused")
	kubectl(t, c, "wait", "pod", "late-sandbox", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s")
	for _, name := range []string{"late", "paused", "late-sandbox"} {
		if got := tryKubectl(c, "logs", name); got != "yes" {
			t.Errorf("the first connection of %s, which has waited: got %q, want yes", name, got)
		}
	}
	s.expect(usual...)

	if out := tryKubectl(c, "get", "events"); strings.Contains(out, "NetworkPolicyNotEnforced") {
		t.Errorf("got a wrong warning:\n%s", out)
	}
	out, _ := here.Try(program, "doctor", "--config", c.Dir()+"/run/netbridge.yaml")
	if !regexp.MustCompile(`(?s)ok +source filter.*ok +policy rules.*ok +policies between`).MatchString(out) {
		t.Errorf("doctor:\n%s", out)
	}
	must(harness.RunPage(t.Context(), c, "docs/network/policies.md"))
}

// dial connects from the network namespace of a pod on Nomad.
func (s policyScene) dial(from, to string) error {
	path, err := s.c.PodNetns(s.ip[from])
	if err != nil {
		s.Fatal(err)
	}
	return exec.Command("nsenter", "--net="+path, "timeout", "1", "bash", "-c", ": >/dev/tcp/"+s.ip[to]+"/80").Run()
}
