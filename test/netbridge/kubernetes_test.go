package netbridge

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// machineEnv is set if this process runs in its own network namespace.
	machineEnv = "NETBRIDGE_BED_MACHINE"
	// dnsAddress is the agent's DNS address for pods.
	dnsAddress = "169.254.20.53"
)

// nomad-kubelet and the agent define this metadata separately. If it differed, the jobs of pods would never start.
func TestReadyMetaMatches(t *testing.T) {
	if translate.NetbridgeMeta != agent.MetaKey || translate.NetbridgeReady != agent.MetaReady {
		t.Errorf("jobs require %s=%s, but the agent sets %s=%s", translate.NetbridgeMeta, translate.NetbridgeReady,
			agent.MetaKey, agent.MetaReady)
	}
}

// TestPodsOfKubernetes tests pods of a virtual node on one machine, which is a network namespace. It runs Kubernetes,
// Nomad and netbridge's agent. A second host is a Kubernetes node.
func TestPodsOfKubernetes(t *testing.T) {
	requireTools(t)
	netlab.RequireRoot(t, "nomad", "dockerd", "kube-apiserver", "nomad-kubelet", "kubectl", "kube-proxy", "unshare",
		"qemu-system-x86_64", "mkfs.fat", "mcopy")
	if os.Getenv(machineEnv) == "" {
		// The namespace has no connection to Debian's package mirrors.
		if err := devcluster.BuildVMImage(t.Context(), harness.Cache); err != nil {
			t.Fatal(err)
		}
		runInNamespace(t)
		return
	}
	here := netlab.Current(t, "machine")
	here.Run("ip link set lo up")
	b := newTestbedIn(t, here, false)
	k8s := b.host("k8s/k8s1", 1, 21)
	k8s.flannel()
	k8s.start()
	k8s.waitFor("address of the host", func(st agent.Status) bool { return st.Own.Host.IsValid() && len(st.Drift) == 0 })
	far := k8s.pod()
	names := nameServers(t, b, far)
	slot, token := harness.Reserve(t), t.TempDir()+"/token"
	machine := b.machine(here, "nomad/machine", netip.MustParseAddr("192.168.101.1"), func(c map[string]any) {
		c["node"] = map[string]any{"kind": "nomad", "endpoint": "192.168.101.1"}
		c["nomad"] = map[string]any{"address": fmt.Sprint("http://127.0.0.1:", slot.Ports.NomadHTTP), "tokenFile": token}
		c["dns"] = map[string]any{"address": dnsAddress, "upstream": []string{k8s.ep.String() + ":53"}}
	})
	c, kube := startVirtualNode(t, slot, machine)
	if err := os.Symlink(c.ManagementTokenFile(), token); err != nil {
		t.Fatal(err)
	}

	// A pod that is created before the network waits, and its condition has the reason.
	first := createPod(t, kube, "first")
	eventually(t, "pod that reports the missing network", 30*time.Second, func() bool {
		for _, cond := range getPod(t, kube, first).Status.Conditions {
			if cond.Type == translate.ConditionPlaced && cond.Status == corev1.ConditionFalse {
				return strings.Contains(cond.Message, "missing network") ||
					strings.Contains(cond.Message, "${meta.netbridge} = ready")
			}
		}
		return false
	})
	machine.start()
	machine.waitFor("complete list of peers",
		func(st agent.Status) bool { return len(st.Peers) == 1 && len(st.Drift) == 0 })
	began := time.Now()
	if err := c.Signal(devcluster.Nomad, syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	one := podIP(t, kube, first)
	t.Logf("the waiting pod was ready %s after Nomad's client reloaded its networks", time.Since(began))
	began = time.Now()
	two := podIP(t, kube, createPod(t, kube, "second"))
	t.Logf("the second pod was ready after %s", time.Since(began))
	st, err := machine.status()
	if err != nil {
		t.Fatal(err)
	}
	for _, ip := range []string{one, two} {
		if !st.Own.CIDRs[0].Contains(netip.MustParseAddr(ip)) {
			t.Errorf("the pod's address %s is not in the client's block %s", ip, st.Own.CIDRs[0])
		}
	}
	if seen := sourceSeenBy(t, far, one); seen != far.ip {
		t.Errorf("from the Kubernetes node's pod: got source address %s, want %s", seen, far.ip)
	}
	if seen := kubectl(t, c, "exec", "first", "--", "sh", "-c",
		`printf 'GET `+who+` HTTP/1.0\r\n\r\n' | nc `+two+" 8080"); !strings.HasSuffix(seen, one) {
		t.Errorf("between pods on Nomad: got source address %s, want %s", seen, one)
	}
	// From the pod on Nomad to the pod on the Kubernetes node.
	if seen := callerOf(t, far, func(port string) {
		kubectl(t, c, "exec", "first", "--", "sh", "-c", "echo hello | nc "+far.ip+" "+port)
	}); seen != one {
		t.Errorf("to the Kubernetes node's pod: got source address %s, want %s", seen, one)
	}
	names.check(t, c, b)
	startKubeProxy(t, c)
	(&services{t: t, c: c, kube: kube, far: far}).check(one, two)
	checkPortForward(t, c, "first")
	checkGuest(t, c, kube, far, st.Own.CIDRs[0], one)
	(&services{t: t, c: c, kube: kube, far: far}).mixed(names)
	for _, name := range []string{"first", "second", "vm"} {
		if err := kube.CoreV1().Pods("default").Delete(t.Context(), name,
			metav1.DeleteOptions{GracePeriodSeconds: new(int64(1))}); err != nil {
			t.Fatal(err)
		}
	}
	machine.waitFor("release of the pods' addresses", func(st agent.Status) bool { return st.Used == 0 })
}

// runInNamespace runs the calling test again in a new network namespace.
func runInNamespace(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("unshare", "--net", self, "-test.run", "^"+t.Name()+"$", "-test.v", "-test.timeout",
		harness.Patient(8*time.Minute).String(), harness.PatienceFlag())
	cmd.Env = append(os.Environ(), machineEnv+"=1", "NETBRIDGE="+filepath.Dir(program))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err = cmd.Run()
	t.Log(out.String())
	if err != nil {
		t.Fatal(err)
	}
}

// startVirtualNode starts Kubernetes, Nomad and nomad-kubelet, whose pods join the machine's network.
func startVirtualNode(t *testing.T, slot *harness.Slot, machine *host) (*devcluster.Cluster, *kubernetes.Clientset) {
	t.Helper()
	return startCluster(t, slot, devcluster.Options{
		VMImage: true,
		ExtraNomadHCL: fmt.Sprintf("client {\n  network_interface = \"seg1\"\n  cni_path = \"%s:%s\"\n"+
			"  cni_config_dir = %q\n}\n",
			filepath.Dir(program), cniDir, filepath.Join(machine.dir, "cni")),
		Configure: func(c *config.Config) {
			c.VirtualNodes[0].Network = translate.NetworkNetbridge
			c.VirtualNodes[0].Taints = &[]corev1.Taint{}
			c.VirtualNodes[0].ClusterDNS = []string{dnsAddress}
			c.VirtualNodes[0].Runtimes = map[string]translate.Runtime{
				"nomad-vm": {Driver: "qemu", Config: map[string]any{translate.ConfigNetwork: translate.VMNetworkTap}},
			}
		},
	})
}

// startCluster starts a cluster that keeps its images for the next test.
func startCluster(t *testing.T, slot *harness.Slot, o devcluster.Options) (*devcluster.Cluster, *kubernetes.Clientset) {
	t.Helper()
	o.CacheDir, o.Out = cacheDir(t), os.Stdout
	c := slot.Up(t, o)
	return c.Cluster, c.Kube
}

// createPod creates a pod with a web server that returns the client's address.
func createPod(t *testing.T, kube *kubernetes.Clientset, name string) string {
	t.Helper()
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeSelector: map[string]string{"type": "virtual-kubelet"},
		Containers: []corev1.Container{{Name: "c", Image: "busybox:1.36",
			Command: []string{"sh", "-c", `mkdir -p /tmp/www/cgi-bin && cd /tmp/www/cgi-bin
printf '#!/bin/sh\necho\necho $REMOTE_ADDR\n' > who && chmod +x who && exec httpd -f -p 0.0.0.0:8080 -h /tmp/www`}}},
	}}
	if _, err := kube.CoreV1().Pods("default").Create(t.Context(), pod, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	return name
}

// cacheDir returns a directory that is not deleted after the test.
func cacheDir(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../../.dev/test-cache-netbridge")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// checkGuest checks that the guest of a VM pod is in the network like other pods: with the pod's address, MTU and name
// server, and with unchanged source addresses in both directions.
func checkGuest(t *testing.T, c *devcluster.Cluster, kube *kubernetes.Clientset, far *pod, block netip.Prefix,
	neighbour string) {
	t.Helper()
	const name = "vm"
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{
			translate.AnnotationVMKernel: devcluster.VMKernelPath, translate.AnnotationVMInitrd: devcluster.VMInitrdPath,
			translate.AnnotationVMCmdline: "console=ttyS0 quiet no_timer_check panic=10",
			translate.AnnotationVMReady:   "agent",
		}},
		Spec: corev1.PodSpec{
			NodeSelector: map[string]string{"type": "virtual-kubelet"}, RuntimeClassName: new("nomad-vm"),
			Containers: []corev1.Container{{
				Name: "c", Image: "scratch",
				Resources: corev1.ResourceRequirements{
					Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("192Mi")},
				},
				ReadinessProbe: &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 5, ProbeHandler: corev1.ProbeHandler{
					HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt32(8080)},
				}},
			}},
		},
	}
	if _, err := kube.CoreV1().Pods("default").Create(t.Context(), p, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	ip := podIP(t, kube, name)
	if !block.Contains(netip.MustParseAddr(ip)) {
		t.Errorf("the VM's address %s is not in the client's block %s", ip, block)
	}
	in := func(script string) string {
		t.Helper()
		return kubectl(t, c, "exec", name, "--", "sh", "-c", script)
	}
	if out := in("ip -4 -o addr show scope global"); !strings.Contains(out, " "+ip+"/") {
		t.Errorf("addresses in the guest: got %s, want %s", out, ip)
	}
	if mine, others := in("cat /sys/class/net/eth0/mtu"), kubectl(t, c, "exec", "first", "--", "cat",
		"/sys/class/net/eth0/mtu"); mine != others {
		t.Errorf("the guest's MTU: got %s, want %s", mine, others)
	}
	if out := in("nslookup db.service.consul"); !strings.Contains(out, dnsAddress) ||
		!strings.Contains(out, "192.0.2.77") {
		t.Errorf("nslookup in the guest: got %s", out)
	}
	in(`mkdir -p /www/cgi-bin && printf '#!/bin/sh\necho\necho $REMOTE_ADDR\n' >/www` + who + ` && chmod +x /www` + who)
	if seen := sourceSeenBy(t, far, ip); seen != far.ip {
		t.Errorf("from the Kubernetes node's pod to the guest: got source address %s, want %s", seen, far.ip)
	}
	if seen := kubectl(t, c, "exec", "first", "--", "sh", "-c",
		`printf 'GET `+who+` HTTP/1.0\r\n\r\n' | nc `+ip+" 8080"); !strings.HasSuffix(seen, neighbour) {
		t.Errorf("from a pod on Nomad to the guest: got source address %s, want %s", seen, neighbour)
	}
	if seen := callerOf(t, far, func(port string) { in("echo hello | nc " + far.ip + " " + port) }); seen != ip {
		t.Errorf("from the guest to the Kubernetes node's pod: got source address %s, want %s", seen, ip)
	}

}

// checkPortForward checks that port-forward connects from inside the pod, as on a kubelet.
func checkPortForward(t *testing.T, c *devcluster.Cluster, name string) {
	t.Helper()
	if seen := forwardedCaller(t, c, name); seen != "127.0.0.1" {
		t.Errorf("forwarded connection: got source address %q, want 127.0.0.1", seen)
	}
}

// forwardedCaller returns the source address that a pod sees for port-forward, or the text of an error.
func forwardedCaller(t *testing.T, c *devcluster.Cluster, name string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "kubectl", "--kubeconfig", c.KubeconfigFile(), "port-forward",
		"--address=127.0.0.1", name, ":8080")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // killed
	}()
	var port int
	if _, err := fmt.Fscanf(out, "Forwarding from 127.0.0.1:%d -> 8080\n", &port); err != nil {
		t.Fatal(err)
	}
	go func() { _, _ = io.Copy(io.Discard, out) }()
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, fmt.Sprintf("127.0.0.1:%d", port))
	}
	return strings.TrimSpace(get(dial, "http://pod"+who))
}

func getPod(t *testing.T, kube *kubernetes.Clientset, name string) *corev1.Pod {
	t.Helper()
	p, err := kube.CoreV1().Pods("default").Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// podIP waits until the pod is ready, and returns its address.
func podIP(t *testing.T, kube *kubernetes.Clientset, name string) (ip string) {
	t.Helper()
	eventually(t, "ready pod "+name, time.Minute, func() bool {
		p := getPod(t, kube, name)
		for _, cond := range p.Status.Conditions {
			if cond.Type == corev1.PodReady && cond.Status == corev1.ConditionTrue {
				ip = p.Status.PodIP
			}
		}
		return ip != ""
	})
	return ip
}

// who is the path at which a pod of createPod returns the client's address.
const who = "/cgi-bin/who"

// sourceSeenBy connects to the pod of createPod at ip, and returns the source address that the pod sees.
func sourceSeenBy(t *testing.T, from *pod, ip string) (seen string) {
	t.Helper()
	eventually(t, "response from "+ip, 20*time.Second, func() bool {
		seen = strings.TrimSpace(get(from.Dial, "http://"+net.JoinHostPort(ip, "8080")+who))
		return net.ParseIP(seen) != nil
	})
	return seen
}

// callerOf listens at the pod while call runs, and returns the address of the first client.
func callerOf(t *testing.T, at *pod, call func(port string)) string {
	t.Helper()
	var l net.Listener
	at.Must(func() (err error) {
		l, err = net.Listen("tcp4", at.ip+":0")
		return err
	})
	defer l.Close()
	seen := make(chan string, 1)
	go func() {
		c, err := l.Accept()
		if err != nil {
			seen <- err.Error()
			return
		}
		host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
		_ = c.Close()
		seen <- host
	}()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	call(port)
	select {
	case s := <-seen:
		return s
	case <-time.After(10 * time.Second):
		return "nobody"
	}
}

func kubectl(t *testing.T, c *devcluster.Cluster, args ...string) string {
	t.Helper()
	return strings.TrimSpace(harness.MustKubectl(t, c, "", args...))
}
