package devcluster

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

//go:embed coredns.yaml
var coreDNSManifests string

// kubeProxyCommand returns the command of kube-proxy for the virtual or the regular node.
func (c *Cluster) kubeProxyCommand(node string) (command, error) {
	path, err := c.find("kube-proxy")
	if err != nil {
		return command{}, err
	}
	server, name := c.apiServerURL(), KubeProxy
	if node == OnPremNode {
		server, name = c.OnPremAPIServer(), OnPremKubeProxy
	}
	p := c.pki()
	if err := p.issue("ca", "kube-proxy", subject{name: "system:kube-proxy"}); err != nil {
		return command{}, err
	}
	kubeconfig := p.path(name + ".kubeconfig")
	if err := c.writeKubeconfig(kubeconfig, "kube-proxy", server); err != nil {
		return command{}, err
	}
	cmd := command{path: path, args: []string{
		"--kubeconfig=" + kubeconfig, "--hostname-override=" + node, "--proxy-mode=" + kubeProxyMode,
		"--healthz-bind-address=", "--metrics-bind-address=",
		// Do not change the machine's conntrack settings.
		"--conntrack-max-per-core=0", "--conntrack-min=0",
		"--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0",
	}}
	if node == OnPremNode {
		cmd = c.inNode(cmd)
	}
	return cmd, nil
}

// kubeProxyReady returns the readiness check for a node's kube-proxy. The check passes if nftables has a rule for the
// Service "kubernetes".
func (c *Cluster) kubeProxyReady(node string) func(context.Context) error {
	return func(ctx context.Context) error {
		cmd := command{path: lookPath("nft"), args: []string{"list", "map", "ip", "kube-proxy", "service-ips"}}
		if node == OnPremNode {
			cmd = c.inNode(cmd)
		}
		out, err := exec.CommandContext(ctx, cmd.path, cmd.args...).CombinedOutput()
		if err != nil || !strings.Contains(string(out), kubernetesService) {
			return fmt.Errorf("kube-proxy has no rule for the Service kubernetes yet: %s", strings.TrimSpace(string(out)))
		}
		return nil
	}
}

// coreDNSCommand returns the command of CoreDNS, which runs on the regular node.
func (c *Cluster) coreDNSCommand() (command, error) {
	path, err := c.find("coredns")
	if err != nil {
		return command{}, err
	}
	const account = "coredns"
	p := c.pki()
	if err := p.issue("ca", account, subject{name: "system:coredns"}); err != nil {
		return command{}, err
	}
	kubeconfig := p.path(account + ".kubeconfig")
	if err := c.writeKubeconfig(kubeconfig, account, c.OnPremAPIServer()); err != nil {
		return command{}, err
	}
	// This CoreDNS configuration follows the default of kubeadm (cmd/kubeadm/app/phases/addons/dns/manifests.go).
	corefile := fmt.Sprintf(`.:53 {
    bind %s
    errors
    health 127.0.0.1:8080
    ready 127.0.0.1:8181
    kubernetes %s in-addr.arpa ip6.arpa {
        kubeconfig %s
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
    }
    forward . /etc/resolv.conf
    cache 30
    loadbalance
}
`, c.onPremAddress(), clusterDomain, kubeconfig)
	file := filepath.Join(c.opts.Dir, "run", "Corefile")
	return c.inNode(command{path: path, args: []string{"-conf=" + file}}), os.WriteFile(file, []byte(corefile), 0o644)
}

// coreDNSReady checks that CoreDNS resolves the name of the Service "kubernetes".
func (c *Cluster) coreDNSReady(ctx context.Context) error {
	busybox, err := StaticBusybox()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	name := "kubernetes.default.svc." + clusterDomain
	out, err := exec.CommandContext(ctx, busybox, "nslookup", name, c.onPremAddress().String()).CombinedOutput()
	if err != nil || !strings.Contains(string(out), kubernetesService) {
		return fmt.Errorf("CoreDNS does not resolve the Service kubernetes yet: %s", strings.TrimSpace(string(out)))
	}
	return nil
}
