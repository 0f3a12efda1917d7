package netbridge

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	types "github.com/containernetworking/cni/pkg/types/100"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/cgroupof"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/policylab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	// ciliumClang is the directory of the compiler that Cilium's agent calls.
	ciliumClang = "/usr/lib/llvm-19/bin"
	// ciliumNamespace has all pods of a ciliumBed.
	ciliumNamespace = "shop"
)

// ciliumDir has Cilium's programs, its BPF sources and its Helm chart.
var ciliumDir = filepath.Join(harness.Bin, "cilium")

// ciliumBed is a cluster with two regular nodes, on which Cilium's agents and its CNI plugin run. The API server,
// Cilium's operator and Nomad are in the underlay, which has no way out. The test acts as the kubelets.
//
// The configuration is the ConfigMap of Cilium's chart. There are no images, so these things differ from a real node:
//   - The programs run as root, with the administrator's kubeconfig. Two paths below /host are elsewhere.
//   - There is no Envoy, so no rule of layer 7 would work. Hubble has no certificates.
//   - The agent sees only the sysctls below net. The others are those of the whole machine.
type ciliumBed struct {
	*testbed
	lab policylab.Lab
	// admin is the kubeconfig of all programs.
	admin string
	// cgroup is the parent of the nodes' cgroups.
	cgroup string
	// config is a directory with a file for each key of the ConfigMap.
	config string
	nodes  []*ciliumNode
	client *host
}

// ciliumNode is a regular node. The thread of its network namespace also has its own mounts and cgroup.
type ciliumNode struct {
	*host
	cgroup string
	// cilium ends with Cilium's agent.
	cilium     context.Context
	killCilium func()
}

// newCiliumBed starts Cilium with these values of its chart, but no part of netbridge. It returns nil after it has run
// the calling test in a new network namespace.
func newCiliumBed(t *testing.T, values ...string) *ciliumBed {
	requireTools(t)
	netlab.RequireRoot(t, "helm", "kubectl", "kube-proxy", "kube-controller-manager", "unshare")
	need.File(t, ciliumDir)
	if os.Getenv(machineEnv) == "" {
		harness.Must(t, devcluster.Require(t.Context(), []devcluster.Prerequisite{
			devcluster.Program("clang-19", "clang-19"), devcluster.Program("ipset", "ipset"),
		}, true, os.Stdout))
		runInNamespace(t)
		return nil
	}
	t.Setenv("PATH", ciliumDir+":"+ciliumClang+":"+os.Getenv("PATH"))
	t.Setenv("CILIUM_K8S_NAMESPACE", metav1.NamespaceSystem)
	t.Setenv("GOPS_CONFIG_DIR", "/run/gops") // the default is in the home directory
	b := &ciliumBed{cgroup: enterCgroup(t)}
	b.testbed = newUnderlay(t, netlab.Current(t, "machine"))
	b.records = kubetest.Start(t, b.underlay, machineAddress)
	b.admin = b.records.Kubeconfig(kubetest.Admin)
	b.lab = policylab.Lab{T: t, Server: b.records, Nomad: nomadtest.Start(t, `addresses { http = "0.0.0.0" }`)}
	b.lab.Namespace(ciliumNamespace)
	b.daemon(b.underlay, "kube-controller-manager", "--kubeconfig="+b.admin, "--controllers=endpointslice-controller",
		"--leader-elect=false", "--secure-port=0")
	b.configureCilium(values)
	b.daemon(b.underlay, "unshare", "--mount", "sh", "-ec", `mount -t tmpfs operator /run; exec "$@"`, "sh",
		"cilium-operator", "--config-dir="+b.config, "--k8s-kubeconfig-path="+b.admin)
	b.nodes = []*ciliumNode{b.node("one", 1, 21), b.node("two", 2, 22)}
	for _, n := range b.nodes {
		b.startCilium(n)
		if b.setting("kube-proxy-replacement") == "false" {
			b.startKubeProxy(n.NS, n.Name)
		}
	}
	for _, n := range b.nodes {
		n.awaitCilium()
	}
	return b
}

// kubernetesConfig is like recordsConfig, but does not write the kubeconfig again while a program reads it.
func (b *ciliumBed) kubernetesConfig() map[string]any {
	return map[string]any{"kubeconfig": b.admin, "recordsNamespace": netstore.Namespace}
}

func (b *ciliumBed) kubectl(args string) string {
	b.t.Helper()
	return strings.TrimSpace(b.underlay.Run("kubectl --kubeconfig=" + b.admin + " " + args))
}

// enterCgroup moves this process to a new cgroup v2 until the test ends, and returns its directory.
func enterCgroup(t *testing.T) string {
	root := "/sys/fs/cgroup/unified"
	if cgroupof.V2() {
		root = "/sys/fs/cgroup"
	}
	own, err := os.ReadFile("/proc/self/cgroup")
	harness.Must(t, err)
	_, path, _ := strings.Cut(string(own), "0::")
	before := filepath.Join(root, strings.TrimSpace(path))
	dir, err := os.MkdirTemp(before, "netbridge-cilium")
	harness.Must(t, err)
	t.Cleanup(func() {
		harness.Must(t, os.WriteFile(before+"/cgroup.procs", []byte("0"), 0))
		// The kernel detaches the programs of a cgroup that is removed. It removes none that has a process.
		nodes, _ := filepath.Glob(dir + "/node-*")
		for _, dir := range append(nodes, dir) {
			harness.Eventually(t, 10*time.Second, "remove "+dir, func() error { return unix.Rmdir(dir) })
		}
	})
	harness.Must(t, os.WriteFile(dir+"/cgroup.procs", []byte("0"), 0))
	return dir
}

// joinCgroup gives the sockets and processes of a namespace the cgroup of the node. Cilium's programs there translate
// the addresses of Services.
func (n *ciliumNode) joinCgroup(ns *netlab.NS) {
	ns.Must(func() error { return os.WriteFile(n.cgroup+"/cgroup.threads", []byte(strconv.Itoa(unix.Gettid())), 0) })
}

// daemon runs a program until the test ends. The context ends with the program.
func (b *ciliumBed) daemon(ns *netlab.NS, args ...string) (running context.Context, kill func()) {
	t := b.lab.T // a program outlasts the step that starts it
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	harness.Must(t, err)
	defer log.Close()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	harness.Must(t, ns.Start(cmd))
	running, ended := context.WithCancel(context.Background())
	go func() {
		_ = cmd.Wait() // the log has the reason
		ended()
	}()
	kill = func() {
		_ = cmd.Process.Kill() // it may have ended
		<-running.Done()
	}
	t.Cleanup(func() {
		if kill(); t.Failed() {
			out, _ := os.ReadFile(log.Name())
			lines := strings.Split(string(out), "\n")
			t.Logf("%s in %s:\n%s", args, ns.Name, strings.Join(lines[max(0, len(lines)-30):], "\n"))
		}
	})
	return running, kill
}

// configureCilium applies the chart's ConfigMap, and writes its keys to files, as the agent's init container does.
func (b *ciliumBed) configureCilium(values []string) {
	b.config = b.t.TempDir()
	helm := exec.Command("helm", "template", "cilium", ciliumDir+"/chart", "--namespace=kube-system", "--kube-version=1.34.0",
		"--show-only=templates/cilium-configmap.yaml", "--show-only=templates/cilium-secrets-namespace.yaml")
	for _, v := range values {
		helm.Args = append(helm.Args, "--set="+v)
	}
	helm.Stderr = b.t.Output()
	objects, err := helm.Output()
	harness.Must(b.t, err)
	b.kubectl("apply -f " + tempFile(b.t, string(objects)))
	m, err := b.records.Kube.CoreV1().ConfigMaps("kube-system").Get(b.t.Context(), "cilium-config", metav1.GetOptions{})
	harness.Must(b.t, err)
	for key, value := range m.Data {
		if strings.HasPrefix(value, "/host/") {
			value = "/run" + value
		}
		harness.Must(b.t, os.WriteFile(filepath.Join(b.config, key), []byte(value), 0o600))
	}
}

// setting returns a key of Cilium's ConfigMap.
func (b *ciliumBed) setting(key string) string {
	value, err := os.ReadFile(filepath.Join(b.config, key))
	harness.Must(b.t, err)
	return string(value)
}

// ciliumMounts gives a node its own state. In its cgroup namespace, the root of cgroup2 is the node's cgroup, so Cilium
// cannot attach programs to the machine's.
const ciliumMounts = `
mount --make-rprivate /
mount -t tmpfs --make-shared node /run
mount -t tmpfs node /var/lib
mount -t sysfs node /sys
mount -t bpf node /sys/fs/bpf
mkdir -p /run/cilium/cgroupv2 /run/cilium/netns /run/host/proc/sys/net /run/host/etc/cni/net.d /var/lib/cilium
mount -t cgroup2 node /run/cilium/cgroupv2
mount --bind /proc/sys/net /run/host/proc/sys/net
cp -r "$0/bpf" /var/lib/cilium/
test "$(cat /run/cilium/cgroupv2/cgroup.type)" = threaded
`

// node creates a machine and its Node.
func (b *ciliumBed) node(name string, segment, number int) *ciliumNode {
	node, err := b.records.Kube.CoreV1().Nodes().Create(b.t.Context(),
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{
			{Type: corev1.NodeInternalIP, Address: fmt.Sprintf("192.168.10%d.%d", segment, number)},
		}}}, metav1.CreateOptions{})
	harness.Must(b.t, err)
	n := &ciliumNode{cgroup: filepath.Join(b.cgroup, "node-"+name)}
	n.host = b.host(fabric.ID("k8s/"+node.UID), segment, number, func(c map[string]any) {
		delete(c, "device")
		c["node"], c["kubernetes"] = map[string]any{"kind": "k8s", "name": name}, b.kubernetesConfig()
	})
	n.Name = name
	harness.Must(b.t, errors.Join(os.Mkdir(n.cgroup, 0o755), os.WriteFile(n.cgroup+"/cgroup.type", []byte("threaded"), 0)))
	n.joinCgroup(n.NS)
	n.Must(func() error { return unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWCGROUP) })
	if out, err := n.Try("sh", "-ec", ciliumMounts, ciliumDir); err != nil {
		b.t.Fatalf("mounts of %s: %v\n%s", name, err, out)
	}
	return n
}

// startCilium starts the agent in a PID namespace, so that the processes that it starts end with it.
func (b *ciliumBed) startCilium(n *ciliumNode) {
	n.cilium, n.killCilium = b.daemon(n.NS, "unshare", "--pid", "--kill-child", "--mount-proc", "--propagation=unchanged",
		"env", "K8S_NODE_NAME="+n.Name, "cilium-agent", "--config-dir="+b.config, "--k8s-kubeconfig-path="+b.admin)
}

const ciliumConfList = "/run/host/etc/cni/net.d/05-cilium.conflist"

// awaitCilium waits until the agent has written its CNI configuration.
func (n *ciliumNode) awaitCilium() {
	if err := harness.Poll(n.cilium, 2*time.Minute, func() error {
		return n.Do(func() error { _, err := os.Stat(ciliumConfList); return err })
	}); err != nil {
		n.bed.t.Fatalf("Cilium's agent on %s is not ready, or has ended: %v", n.Name, err)
	}
}

// restartCilium kills the agent, and waits for a new one.
func (b *ciliumBed) restartCilium(n *ciliumNode) {
	n.killCilium()
	n.Run("rm " + ciliumConfList)
	b.startCilium(n)
	n.awaitCilium()
}

// startKubeProxy runs kube-proxy. It leaves the size of the connection table alone, which is the machine's.
func (b *ciliumBed) startKubeProxy(ns *netlab.NS, node string, flags ...string) {
	b.daemon(ns, append([]string{"kube-proxy", "--kubeconfig=" + b.admin, "--hostname-override=" + node,
		"--conntrack-max-per-core=0", "--conntrack-min=0"}, flags...)...)
}

// regularPod starts a pod on a node. Its name is also its label "app".
func (b *ciliumBed) regularPod(n *ciliumNode, name string) *pod {
	object, err := b.records.Kube.CoreV1().Pods(ciliumNamespace).Create(b.t.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": name}},
		Spec:       corev1.PodSpec{NodeName: n.Name, Containers: []corev1.Container{{Name: "c", Image: "none"}}},
	}, metav1.CreateOptions{})
	harness.Must(b.t, err)
	p := &pod{NS: netlab.New(b.t, name), host: n.host, name: name}
	n.joinCgroup(p.NS)
	n.Must(func() error {
		// The agent enters the namespaces in this directory to change the MTU of running pods.
		path := "/run/cilium/netns/" + name
		if err := errors.Join(os.WriteFile(path, nil, 0o600), unix.Mount(p.Path(), path, "", unix.MS_BIND, "")); err != nil {
			return err
		}
		list, err := libcni.ConfListFromFile(ciliumConfList)
		if err != nil {
			return err
		}
		result, err := libcni.NewCNIConfigWithCacheDir([]string{ciliumDir}, filepath.Join(n.dir, "cache"), nil).AddNetworkList(
			context.Background(), list, &libcni.RuntimeConf{ContainerID: string(object.UID), NetNS: path, IfName: "eth0",
				Args: [][2]string{{"IgnoreUnknown", "1"}, {"K8S_POD_NAMESPACE", ciliumNamespace}, {"K8S_POD_NAME", name},
					{"K8S_POD_UID", string(object.UID)}}})
		if err != nil {
			return err
		}
		r, err := types.GetResult(result)
		if err == nil {
			p.ip = r.IPs[0].Address.IP.String()
		}
		return err
	})
	b.publish(object, p)
	return p
}

// nomadPod starts a pod on the Nomad client. Its name is its label "app".
func (b *ciliumBed) nomadPod(name string) *pod {
	object := b.lab.Pod(ciliumNamespace, name)
	p, err := b.client.attach(b.lab.Run(policylab.JobID(object)))
	harness.Must(b.t, err)
	p.Name = name
	b.publish(object, p)
	return p
}

// publish starts the pod's server, and reports the pod as Ready.
func (b *ciliumBed) publish(object *corev1.Pod, p *pod) {
	serveCallers(b.t, p.NS)
	object.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	b.lab.Publish(object, corev1.PodRunning, p.ip)
}

// setUpFabric writes the settings of the pod network, and starts its controller. Cilium takes the ranges of its nodes
// from 10.0.0.0/8. podSubnets is the largest part of it that overlaps no other range.
func (b *ciliumBed) setUpFabric() {
	b.settings.ClusterCIDRs, b.settings.PodSubnets = nil, []netip.Prefix{netip.MustParsePrefix("10.0.0.0/10")}
	b.settings.HostCIDR = netip.MustParsePrefix("10.78.0.0/22")
	b.registry = registry.InKubernetes(b.records.Kube, netstore.Namespace, fabricName)
	b.setUpRecords()
	b.daemon(b.underlay, program, "controller", "--config="+tempFile(b.t, fmt.Sprintf("{nomad: {disabled: true}, "+
		"leaderElection: {namespace: default}, kubernetes: {kubeconfig: %q, recordsNamespace: %s}}", b.admin, netstore.Namespace)))
}

// addClient creates the virtual Node, and a Nomad client whose kube-proxy has the flags of its job.
func (b *ciliumBed) addClient() {
	b.lab.Must(b.records.Kube.CoreV1().Nodes().Create(b.t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node"},
		Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: machineAddress}}},
	}, metav1.CreateOptions{}))
	b.client = b.host("nomad/client", 1, 11, func(c map[string]any) {
		c["node"], c["networkPolicies"] = map[string]any{"kind": "nomad"}, true
		c["nomad"] = map[string]any{"address": strings.Replace(b.lab.Nomad.Address, "127.0.0.1", machineAddress, 1)}
		c["kubernetes"] = b.kubernetesConfig()
	})
	b.startKubeProxy(b.client.NS, "node", "--proxy-mode=nftables", "--cluster-cidr=0.0.0.0/0")
}

// install sets up the pod network, and starts all its agents.
func (b *ciliumBed) install() {
	b.setUpFabric()
	b.addClient()
	for _, h := range b.hosts {
		h.start()
	}
	for _, h := range b.hosts {
		h.waitFor("all peers", func(st agent.Status) bool { return len(st.Peers) == 2 })
		h.waitSettled()
	}
	eventually(b.t, "client's CNI configuration", time.Minute, func() bool { _, err := b.client.network(); return err == nil })
}
