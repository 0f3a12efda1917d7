package netbridge

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
)

// TestFlannel tests a Nomad client and two Kubernetes nodes in two networks that use the real flannel, with its vxlan
// backend and masquerading. The Kubernetes nodes still reach each other through flannel, and source addresses are never
// changed.
func TestFlannel(t *testing.T) {
	requireTools(t)
	netlab.RequireRoot(t, "etcd", "flanneld")
	b := newEmptyTestbed(t)
	startEtcd(t, b)
	nom1, k8s1, k8s2 := b.host("nomad/nom1", 1, 11), b.host("k8s/k8s1", 1, 21), b.host("k8s/k8s2", 2, 22)
	nom1.Run("iptables -P FORWARD DROP")
	nom1.start()
	var pods []*pod
	for _, h := range []*host{k8s1, k8s2} {
		h.realFlannel(t)
		h.start()
	}
	for _, h := range b.hosts {
		h.waitFor("complete list of peers", func(st agent.Status) bool {
			return len(st.Peers) == 2 && st.Incomplete == "" && len(st.Drift) == 0 && len(st.Problems) == 0
		})
		pods = append(pods, h.pod())
	}
	checkAll := func(when string) {
		t.Helper()
		for _, from := range pods {
			for _, to := range pods {
				if from == to {
					continue
				}
				var seen string
				var err error
				// flannel's nodes find each other only some time after the start.
				for limit := time.Now().Add(15 * time.Second); time.Now().Before(limit); time.Sleep(100 * time.Millisecond) {
					if seen, err = sourceSeen(from.NS, to.NS, to.ip, 65536); err == nil && seen == from.ip {
						break
					}
				}
				if err != nil || seen != from.ip {
					t.Errorf("%s: %s to %s: got source address %s, error %v, want %s", when, from.host.Name, to.host.Name, seen, err,
						from.ip)
				}
			}
		}
	}
	checkAll("flannel and netbridge")
	for _, c := range []struct {
		from *host
		to   *pod
		dev  string
	}{{k8s1, pods[2], "flannel.1"}, {k8s2, pods[1], "flannel.1"}, {k8s1, pods[0], "nb0"}, {nom1, pods[1], "nb0"}} {
		if out := c.from.Run("ip route get " + c.to.ip); !strings.Contains(out, "dev "+c.dev+" ") {
			t.Errorf("%s to the pod on %s: got another route than through %s: %s", c.from.Name, c.to.host.Name, c.dev, out)
		}
	}
	// Outside of the network, pods have the address of their host, as before.
	for _, p := range pods {
		if seen, err := sourceSeen(p.NS, b.underlay, "192.168.101.1", 10); err != nil || seen != p.host.ep.String() {
			t.Errorf("%s to the outside: got source address %s, error %v, want %s", p.host.Name, seen, err, p.host.ep)
		}
	}
	// flannel creates its firewall rules again when it restarts, as in an upgrade.
	for _, h := range []*host{k8s1, k8s2} {
		h.realFlannel(t)
	}
	checkAll("flannel restarted")
	for _, h := range b.hosts {
		h.waitSettled()
	}
}

// startEtcd starts etcd with flannel's network configuration.
func startEtcd(t *testing.T, b *testbed) {
	t.Helper()
	const url = "http://192.168.101.1:2379"
	cmd := exec.Command("etcd", "--data-dir="+t.TempDir(), "--listen-client-urls="+url, "--advertise-client-urls="+url,
		"--listen-peer-urls=http://127.0.0.1:2380", "--unsafe-no-fsync", "--log-level=error")
	if err := b.underlay.Start(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	network := map[string]any{"Network": "10.244.0.0/16", "SubnetLen": 24, "Backend": map[string]any{"Type": "vxlan"}}
	value, _ := json.Marshal(network)
	put, _ := json.Marshal(map[string]string{
		"key":   base64.StdEncoding.EncodeToString([]byte("/coreos.com/network/config")),
		"value": base64.StdEncoding.EncodeToString(value),
	})
	client := &http.Client{Transport: &http.Transport{DialContext: b.underlay.Dial, DisableKeepAlives: true}}
	eventually(t, "etcd", 20*time.Second, func() bool {
		resp, err := client.Post(url+"/v3/kv/put", "application/json", bytes.NewReader(put))
		if err != nil {
			return false
		}
		_ = resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}

// realFlannel starts or restarts flanneld on the host, and configures the host's pods and agent with the range from
// flannel.
func (h *host) realFlannel(t *testing.T) {
	t.Helper()
	file, log := filepath.Join(h.dir, "subnet.env"), filepath.Join(h.dir, "flanneld.log")
	if h.flanneld != nil {
		_ = h.flanneld.Process.Kill()
		_ = h.flanneld.Wait()
	}
	_ = os.Remove(file)
	out, err := os.Create(log)
	if err != nil {
		t.Fatal(err)
	}
	h.flanneld = exec.Command("flanneld", "-etcd-endpoints=http://192.168.101.1:2379", "-iface=eth0", "-ip-masq",
		"-subnet-file="+file)
	h.flanneld.Stdout, h.flanneld.Stderr = out, out
	err = h.Start(h.flanneld)
	_ = out.Close()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = h.flanneld.Process.Kill()
		if t.Failed() {
			text, _ := os.ReadFile(log)
			t.Logf("flanneld of %s:\n%s", h.Name, text)
		}
	})
	env := map[string]string{}
	eventually(t, "flannel's range for "+h.Name, 30*time.Second, func() bool {
		data, err := os.ReadFile(file)
		if err != nil {
			return false
		}
		for line := range strings.Lines(string(data)) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			env[key] = value
		}
		return env["FLANNEL_SUBNET"] != "" && env["FLANNEL_MTU"] != ""
	})
	subnet := strings.Replace(env["FLANNEL_SUBNET"], ".1/", ".0/", 1)
	// The same configuration as from flannel's CNI plugin (flannel-io/cni-plugin, flannel_linux.go).
	h.cni = fmt.Sprintf(`{"cniVersion":"1.0.0","name":"cluster","plugins":[{"type":"bridge","bridge":"cni0","isGateway":true,"ipMasq":false,"mtu":%s,
"ipam":{"type":"host-local","dataDir":%q,"ranges":[[{"subnet":%q}]],"routes":[{"dst":"10.244.0.0/16"},{"dst":"0.0.0.0/0"}]}}]}`,
		env["FLANNEL_MTU"], filepath.Join(h.dir, "host-local"), subnet)
	h.configure(t, func(c map[string]any) { c["node"].(map[string]any)["podCIDRs"] = []string{subnet} })
}

// configure changes the agent's configuration file.
func (h *host) configure(t *testing.T, change func(map[string]any)) {
	t.Helper()
	c := map[string]any{}
	data, err := os.ReadFile(h.config)
	if err == nil {
		err = json.Unmarshal(data, &c)
	}
	if err != nil {
		t.Fatal(err)
	}
	change(c)
	data, _ = json.Marshal(c)
	if err := os.WriteFile(h.config, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// clusterNetwork returns the CNI configuration for pods on a Kubernetes node: the one from flannel, or a plain bridge.
func (h *host) clusterNetwork() (*libcni.NetworkConfigList, error) {
	if h.cni == "" {
		h.cni = fmt.Sprintf(`{"cniVersion":"1.0.0","name":"cluster","plugins":[{"type":"bridge","bridge":"cni0","isGateway":true,
"ipam":{"type":"host-local","dataDir":%q,"ranges":[[{"subnet":"10.244.1.0/24"}]],"routes":[{"dst":"0.0.0.0/0"}]}}]}`, filepath.Join(h.dir, "host-local"))
	}
	return libcni.ConfListFromBytes([]byte(h.cni))
}
