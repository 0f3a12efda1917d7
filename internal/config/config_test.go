package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func load(t *testing.T, text string) (*Config, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return Load[Config](file)
}

func TestDefaults(t *testing.T) {
	c, err := load(t, "")
	if err != nil {
		t.Fatal(err)
	}
	if c.LogLevel != "info" || c.LogFormat != "text" || c.OrphanGuard.Duration != 10*time.Minute ||
		c.Kubelet.Port != 10250 {
		t.Errorf("%+v", c)
	}
	le := c.LeaderElection
	if le.Disabled || le.Namespace != "kube-system" || le.Name != "nomad-kubelet" ||
		le.LeaseDuration.Duration != 15*time.Second {
		t.Errorf("%+v", le)
	}
	if len(c.VirtualNodes) != 1 {
		t.Fatalf("%+v", c.VirtualNodes)
	}
	n := c.VirtualNodes[0]
	if n.Name != "nomad" || n.NodePool != "default" || n.Namespace != "default" || n.Network != translate.NetworkBridge ||
		n.PodsPerClient != 250 || n.UnreachableAfter.Duration != 40*time.Second || n.DefaultMemoryMB != 128 ||
		n.ClusterDomain != "cluster.local" || n.MemoryOversubscription != nil {
		t.Errorf("%+v", n)
	}
	taints := []corev1.Taint{
		{Key: "nomad-kubelet.io/provider", Value: "nomad", Effect: corev1.TaintEffectNoSchedule},
		{Key: "nomad-kubelet.io/provider", Value: "nomad", Effect: corev1.TaintEffectPreferNoSchedule},
	}
	if !equality.Semantic.DeepEqual(*n.Taints, taints) {
		t.Errorf("taints %v", *n.Taints)
	}
	if len(n.Runtimes) != 4 || n.Runtimes[""].Driver != "docker" || n.Runtimes["nomad-vm"].Driver != "qemu" {
		t.Errorf("runtimes %v", n.Runtimes)
	}
	// Pods have no access to the client unless the configuration allows it.
	if !equality.Semantic.DeepEqual(n.HostAccess, translate.HostAccess{}) {
		t.Errorf("host access %+v", n.HostAccess)
	}
}

func TestGivenIsKept(t *testing.T) {
	c, err := load(t, `
cluster: prod1
kubeconfig: /k
logLevel: debug
logFormat: json
orphanGuard: 1h
nomad: {address: "https://n:4646", region: eu, tokenFile: /t}
leaderElection: {disabled: true, leaseDuration: 15s}
kubelet: {port: 11000, tlsCertFile: /c, tlsKeyFile: /k}
virtualNodes:
- name: a
  nodePool: gpu
  namespace: k8s
  network: host
  labels: {example.com/x: v}
  taints: []
  memoryOversubscription: false
  datacenters: [dc1]
  clusterDNS: ["10.0.0.10", "fd00::10"]
  hostAccess: {hostPaths: [/srv], privileged: true}
  runtimes:
    nomad-vm: {driver: qemu, config: {accelerator: kvm, machine_type: pc-q35-7.2}}
    mock: {driver: mock_driver}
- name: b
  taints: [{key: k, effect: NoExecute}]
`)
	if err != nil {
		t.Fatal(err)
	}
	a, b := c.VirtualNodes[0], c.VirtualNodes[1]
	if c.Cluster != "prod1" || c.OrphanGuard.Duration != time.Hour || !c.LeaderElection.Disabled ||
		c.LeaderElection.LeaseDuration.Duration != 15*time.Second || c.Kubelet.Port != 11000 {
		t.Errorf("%+v", c)
	}
	if len(*a.Taints) != 0 || len(*b.Taints) != 1 || a.Network != translate.NetworkHost {
		t.Errorf("%+v %+v", a.Taints, b.Taints)
	}
	if len(a.Runtimes) != 5 || a.Runtimes["nomad-vm"].Config["accelerator"] != "kvm" ||
		a.Runtimes[""].Driver != "docker" {
		t.Errorf("runtimes %v", a.Runtimes)
	}
	p := Profile(a)
	if p.Name != "a" || p.Namespace != "k8s" || p.NodePool != "gpu" || p.Network != translate.NetworkHost ||
		p.MemoryOversubscription ||
		p.MHzPerCore != DefaultMHzPerCore || !p.HostAccess.Privileged || len(p.ClusterDNS) != 2 || p.Datacenters[0] != "dc1" {
		t.Errorf("profile %+v", p)
	}
	yes := true
	a.MemoryOversubscription = &yes
	if !Profile(a).MemoryOversubscription {
		t.Error("the profile lacks memory oversubscription")
	}
}

func TestErrors(t *testing.T) {
	node := func(rest string) string { return "virtualNodes:\n- name: a\n  " + rest }
	for _, r := range []struct{ text, want string }{
		{"nonsense: 1", `unknown field "nonsense"`},
		{"nomad: {token: secret}", `unknown field "nomad.token"`},
		{"loglevel: info", `unknown field "loglevel"`},
		{node("hostAccess: {root: true}"), `unknown field "virtualNodes[0].hostAccess.root"`},
		{"logLevel: info\nlogLevel: debug", `key "logLevel" already set`},
		{"logLevel: [", "yaml"},
		{"logLevel: 7", "logLevel"},
		{"orphanGuard: soon", "soon"},
		{"cluster: My-Cluster", `cluster: "My-Cluster" must be 1 to 20 characters of a-z and 0-9`},
		{"cluster: " + strings.Repeat("a", 21), "cluster: "},
		{"logLevel: loud", `logLevel: "loud" must be one of trace, debug, info, warn, error`},
		{"logFormat: xml", `logFormat: "xml" must be text or json`},
		{"kubelet: {tlsCertFile: /c}", "kubelet: set both tlsCertFile and tlsKeyFile, or neither"},
		{"kubelet: {tlsKeyFile: /c}", "kubelet: set both tlsCertFile and tlsKeyFile, or neither"},
		{"kubelet: {port: -1}", "kubelet.port: -1 to -1"},
		{"kubelet: {port: 65535}\nvirtualNodes: [{name: a}, {name: b}]", "kubelet.port: 65535 to 65536"},
		{"orphanGuard: -1s", "orphanGuard: -1s must not be negative"},
		{"kubelet: {addressType: ExternalIP}", "kubelet.addressType"},
		{"kubelet: {signerName: mine}", "kubelet.signerName"},
		{"kubelet: {signerName: kubernetes.io/kube-apiserver-client}", "does not issue serving certificates"},
		{"leaderElection: {leaseDuration: 10ms}", "leaderElection.leaseDuration: 10ms must be at least 1s"},
		{"virtualNodes: [{nodePool: x}]", `virtualNodes[0].name: "":`},
		{"virtualNodes: [{name: Big_Name}]", `virtualNodes[0].name: "Big_Name":`},
		{"virtualNodes: [{name: a}, {name: a}]", `virtualNodes[1].name: "a" is used twice`},
		{node("network: overlay"), `virtualNodes[0].network: "overlay" must be bridge, host or cni/`},
		{node("network: cni/"), `virtualNodes[0].network: "cni/" must be bridge`},
		{node("runtimes: {x: {}}"), `virtualNodes[0].runtimes["x"].driver: "" must be docker or qemu`},
		{node("runtimes: {x: {driver: qemu, sandbox: true}}"), `runtimes["x"].sandbox: requires the driver docker`},
		{node("runtimes: {x: {driver: qemu, config: {network: bridge}}}"),
			`virtualNodes[0].runtimes["x"].config.network: "bridge" must be user or tap`},
		{node("runtimes: {x: {driver: qemu, config: {machine_type: microvm}}}"),
			`virtualNodes[0].runtimes["x"].config.machine_type: "microvm" must be pc, q35 or`},
		{node("runtimes: {x: {driver: qemu, config: {machine_type: 7}}}"), `config.machine_type: "7" must be`},
		{node("labels: {\"a b\": c}"), `virtualNodes[0].labels: key "a b":`},
		{node("labels: {a: \"b c\"}"), `virtualNodes[0].labels[a]: "b c":`},
		{node("processLimit: 5"), "virtualNodes[0].processLimit: 5 must be from 32 to 4194304, or -1 for no limit"},
		{node("podsPerClient: -1"), "virtualNodes[0].podsPerClient: -1 must not be negative"},
		{node("defaultMemoryMB: -1"), "virtualNodes[0].defaultMemoryMB: -1 must not be negative"},
		{node("unreachableAfter: -1s"), "virtualNodes[0].unreachableAfter: -1s must not be negative"},
		{node("clusterDNS: [dns]"), `virtualNodes[0].clusterDNS: "dns" must be an IP address`},
		{node("hostAccess: {hostPaths: [srv]}"), `virtualNodes[0].hostAccess: "srv" must be an absolute path`},
		{node("hostAccess: {hugePages: huge}"), `hostAccess.hugePages: "huge" must be an absolute path`},
		{node("hostAccess: {pciDevices: ['3b:00.0']}"), `hostAccess.pciDevices: "3b:00.0" must be a PCI address`},
		{node("hostAccess: {imagePaths: [img]}"), `virtualNodes[0].hostAccess: "img" must be an absolute path`},
		{node("taints: [{key: \"a b\", effect: NoExecute}]"), `virtualNodes[0].taints: key "a b":`},
		{node("taints: [{key: k, effect: Never}]"), `virtualNodes[0].taints[k].effect: "Never" must be one of`},
	} {
		_, err := load(t, r.text)
		if err == nil || !strings.Contains(err.Error(), r.want) {
			t.Errorf("%q: got %v, want %q", r.text, err, r.want)
		} else if !strings.Contains(err.Error(), "config.yaml") {
			t.Errorf("%q: %v does not name the file", r.text, err)
		}
	}
	if _, err := Load[Config](filepath.Join(t.TempDir(), "none")); err == nil || !strings.Contains(err.Error(), "none") {
		t.Errorf("a missing file: %v", err)
	}
}

func TestAllErrorsAtOnce(t *testing.T) {
	_, err := load(t, "logLevel: loud\nlogFormat: xml\ncluster: X")
	for _, part := range []string{"logLevel", "logFormat", "cluster"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%s is not in %v", part, err)
		}
	}
}
