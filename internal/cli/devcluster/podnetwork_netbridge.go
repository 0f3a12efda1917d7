package devcluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

func (c *Cluster) consulAddress() string {
	return netip.AddrPortFrom(c.underlayAddress(), consulHTTP).String()
}

// ConsulAddress returns the address of Consul's HTTP API. It requires [Options.PodNetwork].
func (c *Cluster) ConsulAddress() string { return c.consulAddress() }

// consulCommand returns the command that starts a Consul server. Only this machine and the regular node can reach the
// server.
func (c *Cluster) consulCommand() (command, error) {
	path, err := c.find("consul")
	if err != nil {
		return command{}, err
	}
	config, err := json.Marshal(map[string]any{
		"server": true, "bootstrap_expect": 1, "data_dir": filepath.Join(c.opts.Dir, "consul"), "node_name": "dev",
		"bind_addr": c.underlayAddress().String(), "client_addr": c.underlayAddress().String(),
		"ports":   map[string]any{"grpc": -1, "grpc_tls": -1, "http": consulHTTP, "dns": consulDNS},
		"connect": map[string]any{"enabled": false}, "disable_update_check": true, "log_level": "warn",
		"performance": map[string]any{"raft_multiplier": 1},
		"acl":         map[string]any{"enabled": c.opts.NotInstalled, "default_policy": "deny"},
	})
	if err != nil {
		return command{}, err
	}
	file := filepath.Join(c.opts.Dir, "run", "consul.json")
	return command{path: path, args: []string{"agent", "-config-file=" + file}}, os.WriteFile(file, config, 0o600)
}

// setFabric writes the pod network's settings to Consul. relay is the ID of the relay, or empty.
func (c *Cluster) setFabric(ctx context.Context, relay string) error {
	values := map[string]any{
		"clusterCIDRs": []string{clusterCIDR}, "serviceCIDR": serviceCIDR, "burstCIDR": burstCIDR, "hostCIDR": hostCIDR,
		"dns": map[string]any{"domain": clusterDomain, "servers": []string{c.onPremAddress().String()}},
	}
	if c.opts.PodsInMachineSubnet {
		values["podSubnets"] = []netip.Prefix{c.underlay()}
	}
	if c.opts.NAT {
		values["backend"] = "wireguard"
	}
	if relay != "" {
		values["relay"] = map[string]string{"id": relay, "endpoint": RelayEndpoint}
	}
	settings, err := json.Marshal(values)
	if err != nil {
		return err
	}
	file := filepath.Join(c.opts.Dir, "run", "fabric.json")
	if err := os.WriteFile(file, settings, 0o600); err != nil {
		return err
	}
	_, err = c.netbridge(ctx, "fabric", "set", "--consul-address", c.consulAddress(), "-f", file)
	return err
}

// netbridge runs a netbridge command and returns its output.
func (c *Cluster) netbridge(ctx context.Context, args ...string) ([]byte, error) {
	path, err := c.find("netbridge")
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env = cleanEnv()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("netbridge %s: %s", strings.Join(args, " "), strings.TrimSpace(stderr.String()))
	}
	return out, nil
}

func (c *Cluster) netbridgeConfig(component string) string {
	return filepath.Join(c.opts.Dir, "run", component+".yaml")
}

func (c *Cluster) netbridgeSocket(component string) string {
	return filepath.Join(c.opts.shortDir(), component+".sock")
}

// netbridgeTokenFile returns the file with netbridge's Nomad token.
func (c *Cluster) netbridgeTokenFile() string { return filepath.Join(c.opts.Dir, "netbridge.token") }

// CNIConfigDir returns Nomad's cni_config_dir. netbridge writes its CNI network there.
func (c *Cluster) CNIConfigDir() string { return filepath.Join(c.opts.Dir, "run", "cni") }

// netbridgeCommand returns the command of the Nomad client's netbridge agent.
func (c *Cluster) netbridgeCommand() (command, error) {
	id, err := os.ReadFile(filepath.Join(c.nomadDir(), "client", "client-id"))
	if err != nil {
		return command{}, fmt.Errorf("read the ID of the Nomad client: %w", err)
	}
	return c.netbridgeAgent(Netbridge, map[string]any{
		"node":            map[string]any{"kind": "nomad", "id": string(id), "endpoint": c.underlayAddress().String()},
		"nomad":           map[string]any{"address": c.NomadAddress(), "tokenFile": c.netbridgeTokenFile()},
		"networkPolicies": true, "kubernetes": map[string]any{"kubeconfig": c.KubeconfigFile()},
		"cni": map[string]any{"configDir": c.CNIConfigDir(), "hostPorts": true},
		"dns": map[string]any{"address": nodeLocalDNS,
			"consulAddress": netip.AddrPortFrom(c.underlayAddress(), consulDNS).String()},
	})
}

// onPremUID returns the UID of the regular node.
func (c *Cluster) onPremUID() (string, error) {
	client, err := c.kubernetes()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	node, err := client.CoreV1().Nodes().Get(ctx, OnPremNode, metav1.GetOptions{})
	return string(node.UID), err
}

// onPremNetbridgeCommand returns the command of the regular node's netbridge agent.
func (c *Cluster) onPremNetbridgeCommand() (command, error) {
	uid, err := c.onPremUID()
	if err != nil {
		return command{}, err
	}
	config := map[string]any{
		"node": map[string]any{
			"kind": "k8s", "id": uid, "endpoint": c.onPremAddress().String(), "podCIDRs": []string{onPremPodCIDR},
		},
	}
	if c.opts.NAT {
		config["device"] = OnPremWireGuard
	}
	cmd, err := c.netbridgeAgent(OnPremNetbridge, config)
	return c.inNode(cmd), err
}

func (c *Cluster) netbridgeAgent(component string, config map[string]any) (command, error) {
	path, err := c.find("netbridge")
	if err != nil {
		return command{}, err
	}
	config["consul"] = map[string]any{"address": c.consulAddress()}
	config["stateDir"] = filepath.Join(c.opts.Dir, component)
	config["socket"] = c.netbridgeSocket(component)
	config["metricsAddress"] = "none"
	data, err := yaml.Marshal(config)
	if err != nil {
		return command{}, err
	}
	file := c.netbridgeConfig(component)
	return command{path: path, args: []string{"agent", "--config", file}}, os.WriteFile(file, data, 0o644)
}

// netbridgeReady returns the readiness check of a netbridge agent. The agent must have an address in the pod network,
// and "netbridge status" must report no problems.
func (c *Cluster) netbridgeReady(component string) func(context.Context) error {
	return func(ctx context.Context) error {
		out, err := c.netbridge(ctx, "status", "--socket", c.netbridgeSocket(component), "-o", "json")
		if err != nil {
			return err
		}
		var st struct {
			Own        struct{ Host netip.Addr }
			Incomplete string
			Problems   map[string]string
			Drift      []string
		}
		if err := json.Unmarshal(out, &st); err != nil {
			return err
		}
		if !st.Own.Host.IsValid() || st.Incomplete != "" || len(st.Problems)+len(st.Drift) > 0 {
			return fmt.Errorf("%s is not ready: address %v, incomplete %q, problems %v, drift %v",
				component, st.Own.Host, st.Incomplete, st.Problems, st.Drift)
		}
		return nil
	}
}

// PodNetns returns the path of the network namespace of the pod on Nomad that has this IP address.
func (c *Cluster) PodNetns(address string) (string, error) {
	var owner struct{ Netns string }
	data, err := os.ReadFile(filepath.Join(c.opts.Dir, Netbridge, "ipam", "used", address))
	if err == nil {
		err = json.Unmarshal(data, &owner)
	}
	return owner.Netns, err
}
