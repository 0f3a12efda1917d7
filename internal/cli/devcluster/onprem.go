package devcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"
)

// OnPremNode is the name of the regular node; see [Options.OnPremNode].
const OnPremNode = "on-prem"

// onPremDir returns a path in the directory of containerd and the kubelet. The path is short,
// because both programs create sockets in subdirectories.
func (c *Cluster) onPremDir(elem ...string) string {
	return filepath.Join(append([]string{c.opts.shortDir(), "on-prem"}, elem...)...)
}

// KubeletDir returns the root directory of the real kubelet.
func (c *Cluster) KubeletDir() string { return c.onPremDir("kubelet") }

// onPremBridge returns the name of the pod bridge on the regular Kubernetes node.
func (c *Cluster) onPremBridge() string { return fmt.Sprintf("nknode%d", c.opts.PortBase) }

// onPremSubnet returns the subnet of the regular node. The node needs a subnet because a kubelet rejects a loopback
// address as its node IP. Without [Options.PodNetwork], the node's pods use this subnet, too.
func (c *Cluster) onPremSubnet() netip.Prefix {
	return netip.MustParsePrefix(fmt.Sprintf("172.29.%d.0/22", c.slot()*4))
}

func (c *Cluster) onPremAddress() netip.Addr {
	first := c.onPremSubnet().Addr().Next()
	if c.opts.PodNetwork {
		return first.Next()
	}
	return first
}

func (c *Cluster) containerdSocket() string { return c.onPremDir("containerd.sock") }

// startOnPremNode starts containerd and the kubelet. The API server must be running.
func (c *Cluster) startOnPremNode(ctx context.Context) error {
	if !c.opts.OnPremNode {
		return nil
	}
	if !c.opts.PodNetwork {
		address := netip.PrefixFrom(c.onPremAddress(), c.onPremSubnet().Bits())
		if err := createBridge(ctx, c.onPremBridge(), address); err != nil {
			return err
		}
	}
	for _, name := range []string{Containerd, Kubelet} {
		if err := c.Start(ctx, name); err != nil {
			return err
		}
	}
	if c.opts.PodNetwork {
		return c.joinOnPremNode(ctx)
	}
	return nil
}

func (c *Cluster) containerdCommand() (command, error) {
	path, err := c.find("containerd")
	if err != nil {
		return command{}, err
	}
	cni := findCNI()
	if cni == "" {
		return command{}, errNoCNI
	}
	network, err := c.onPremNetwork()
	if err != nil {
		return command{}, err
	}
	config := fmt.Sprintf(`# Written by nomad-kubelet's devcluster.
version = 2
root    = %[1]q
state   = %[2]q

[grpc]
  address = %[3]q

[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = %[6]q
  # Lowering oom_score_adj requires CAP_SYS_RESOURCE.
  restrict_oom_score_adj       = true
  netns_mounts_under_state_dir = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir  = %[4]q
    conf_dir = %[5]q
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      SystemdCgroup = false
  # Pods that Nomad only simulates can also run on this node.
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.nomad-mock]
    runtime_type = "io.containerd.runc.v2"
`, c.onPremDir("containerd"), c.onPremDir("containerd-state"), c.containerdSocket(), cni,
		c.onPremDir("cni"), pauseImage)
	if err := os.MkdirAll(c.onPremDir("cni"), 0o755); err != nil {
		return command{}, err
	}
	if err := os.WriteFile(c.onPremDir("cni", "10-pods.conflist"), network, 0o644); err != nil {
		return command{}, err
	}
	file := c.onPremDir("containerd.toml")
	return c.inNode(command{path: path, args: []string{"--config=" + file}}), os.WriteFile(file, []byte(config), 0o644)
}

// onPremNetwork returns the CNI configuration of the regular node.
func (c *Cluster) onPremNetwork() ([]byte, error) {
	subnet := c.onPremSubnet().String()
	if c.opts.PodNetwork {
		subnet = onPremPodCIDR
	}
	addresses := map[string]string{"subnet": subnet}
	plugin := map[string]any{"type": "bridge", "bridge": c.onPremBridge(), "isGateway": true, "hairpinMode": true}
	if c.opts.PodsInMachineSubnet {
		// Each pod has its own route. Packets to the machines keep the pod's address.
		net := strings.TrimSuffix(c.underlay().Addr().String(), "0")
		plugin = map[string]any{"type": "ptp"}
		addresses = map[string]string{
			"subnet": c.underlay().String(), "rangeStart": net + "10", "rangeEnd": net + "250", "gateway": net + "254",
		}
	}
	plugin["ipMasq"], plugin["ipam"] = true, map[string]any{
		"type": "host-local", "dataDir": c.onPremDir("addresses"), "ranges": [][]any{{addresses}},
		"routes": []any{map[string]string{"dst": "0.0.0.0/0"}},
	}
	return json.MarshalIndent(map[string]any{
		"cniVersion": "0.4.0",
		"name":       c.onPremBridge(),
		"plugins": []any{
			plugin,
			map[string]any{"type": "portmap", "capabilities": map[string]bool{"portMappings": true}},
		},
	}, "", "  ")
}

// ctr runs containerd's command-line tool.
func (c *Cluster) ctr(ctx context.Context, args ...string) error {
	path, err := c.find("ctr")
	if err != nil {
		return err
	}
	connect := []string{"--address", c.containerdSocket(), "--namespace", "k8s.io"}
	cmd := exec.CommandContext(ctx, path, append(connect, args...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ctr %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

func (c *Cluster) containerdReady(ctx context.Context) error {
	return c.ctr(ctx, "images", "list", "--quiet")
}

// onPremKubelet returns the configuration of the real kubelet. The values make the kubelet change as little as possible
// on this machine.
func (c *Cluster) onPremKubelet() ([]byte, error) {
	dns, domain := []string(nil), ""
	if c.opts.PodNetwork {
		dns, domain = []string{clusterDNS}, clusterDomain
	}
	reserved := map[string]string{}
	if c.opts.Burst {
		reserved["cpu"] = strconv.Itoa(max(0, runtime.NumCPU()-2))
	}
	return yaml.Marshal(&kubeletconfig.KubeletConfiguration{
		SystemReserved: reserved, MaxPods: 240,
		ClusterDNS: dns, ClusterDomain: domain,
		TypeMeta: metav1.TypeMeta{APIVersion: kubeletconfig.SchemeGroupVersion.String(), Kind: "KubeletConfiguration"},
		Address:  c.onPremAddress().String(),
		Port:     int32(c.Ports.Kubelet),
		Authentication: kubeletconfig.KubeletAuthentication{
			X509:      kubeletconfig.KubeletX509Authentication{ClientCAFile: c.pki().path("ca.crt")},
			Webhook:   kubeletconfig.KubeletWebhookAuthentication{Enabled: new(true)},
			Anonymous: kubeletconfig.KubeletAnonymousAuthentication{Enabled: new(false)},
		},
		Authorization:            kubeletconfig.KubeletAuthorization{Mode: kubeletconfig.KubeletAuthorizationModeWebhook},
		HealthzPort:              new(int32(c.Ports.KubeletHealth)),
		CgroupDriver:             "cgroupfs",
		FailCgroupV1:             new(false),
		FailSwapOn:               new(false),
		OOMScoreAdj:              new(int32(0)),
		MakeIPTablesUtilChains:   new(false),
		ContainerRuntimeEndpoint: "unix://" + c.containerdSocket(),
		PodLogsDir:               c.onPremDir("logs"),
		VolumePluginDir:          c.onPremDir("volume-plugins"),
		// Use low eviction thresholds, because the disk of a development machine is often nearly full.
		EvictionHard: map[string]string{
			"memory.available": "100Mi", "nodefs.available": "1%", "imagefs.available": "1%",
			"nodefs.inodesFree": "1%", "imagefs.inodesFree": "1%",
		},
		ImageGCHighThresholdPercent: new(int32(100)),
	})
}

func (c *Cluster) kubeletCommand() (command, error) {
	path, err := c.find("kubelet")
	if err != nil {
		return command{}, err
	}
	config, err := c.onPremKubelet()
	if err != nil {
		return command{}, err
	}
	const cert = "on-prem-kubelet"
	p := c.pki()
	node := subject{name: "system:node:" + OnPremNode, groups: []string{"system:nodes"}}
	if err := p.issue("ca", cert, node); err != nil {
		return command{}, err
	}
	// An API server that verifies kubelets needs a serving certificate from the cluster's CA.
	node.hosts = []string{OnPremNode, c.onPremAddress().String()}
	if err := p.issue("ca", cert+"-serving", node); err != nil {
		return command{}, err
	}
	kubeconfig, file := p.path(cert+".kubeconfig"), c.onPremDir("kubelet.yaml")
	if err := c.writeKubeconfig(kubeconfig, cert, c.OnPremAPIServer()); err != nil {
		return command{}, err
	}
	return c.inNode(command{path: path, args: []string{
		"--config=" + file, "--kubeconfig=" + kubeconfig, "--root-dir=" + c.KubeletDir(),
		"--hostname-override=" + OnPremNode, "--node-ip=" + c.onPremAddress().String(),
		"--tls-cert-file=" + p.path(cert+"-serving.crt"), "--tls-private-key-file=" + p.path(cert+"-serving.key"),
		"--node-labels=kubernetes.io/arch=" + runtime.GOARCH,
	}}), os.WriteFile(file, config, 0o644)
}

// kubeletReady checks that the regular node is Ready.
func (c *Cluster) kubeletReady(ctx context.Context) error {
	client, err := c.kubernetes()
	if err != nil {
		return err
	}
	node, err := client.CoreV1().Nodes().Get(ctx, OnPremNode, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if !nodeReady(node) {
		return fmt.Errorf("node %s is not Ready", OnPremNode)
	}
	return nil
}
