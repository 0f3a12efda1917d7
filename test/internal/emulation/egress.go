package emulation

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// Egress is a proxyProtocol of the API server's egress selector.
type Egress string

// The egress proxies.
const (
	// Konnectivity is apiserver-network-proxy, with its agent on the regular node.
	Konnectivity Egress = "GRPC"
	// K3sTunnel stands in for the tunnel server of k3s, whose module cannot be built on its own.
	K3sTunnel Egress = "HTTPConnect"
)

func (p *Platform) egressSocket() string { return filepath.Join(p.dir, "egress.sock") }

func (p *Platform) egressFlags() []string {
	if p.Egress == "" {
		return nil
	}
	return []string{"--egress-selector-config-file=" + p.file("egress.yaml", fmt.Sprintf(`
apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
  - name: cluster
    connection: {proxyProtocol: %s, transport: {uds: {udsName: %q}}}
`, p.Egress, p.egressSocket()))}
}

func (p *Platform) startEgress() {
	switch p.Egress {
	case Konnectivity:
		p.startKonnectivity()
	case K3sTunnel:
		l, err := net.Listen("unix", p.egressSocket())
		p.must(err)
		p.t.Cleanup(func() { _ = l.Close() })
		go func() { _ = http.Serve(l, http.HandlerFunc(p.serveK3sTunnel)) }()
	}
}

func (p *Platform) startKonnectivity() {
	apiServer, err := url.Parse(p.cluster.OnPremAPIServer())
	p.must(err)
	port := func(flag string, n int) string { return fmt.Sprintf("--%s=%d", flag, p.slot.Port(n)) }
	ctx, host := p.t.Context(), apiServer.Hostname()
	agent, err := exec.LookPath("konnectivity-agent")
	p.must(err)
	for name, cmd := range map[string]*exec.Cmd{
		"server": exec.CommandContext(ctx, "konnectivity-server", "--mode=grpc", "--uds-name="+p.egressSocket(),
			"--server-port=0", "--agent-bind-address="+host, "--health-bind-address=127.0.0.1",
			port("agent-port", 0), port("admin-port", 1), port("health-port", 2), "--cluster-ca-cert="+p.pki("ca.crt"),
			"--cluster-cert="+p.pki("apiserver.crt"), "--cluster-key="+p.pki("apiserver.key")),
		"agent": p.cluster.OnPremCommand(ctx, agent, "--proxy-server-host="+host, port("proxy-server-port", 0),
			"--ca-cert="+p.pki("ca.crt"), "--agent-cert="+p.pki("admin.crt"), "--agent-key="+p.pki("admin.key")),
	} {
		log, err := os.Create(filepath.Join(p.dir, "logs", "konnectivity-"+name+".log"))
		p.must(err)
		cmd.Stderr = log
		p.must(cmd.Start())
		p.background.Go(func() { _, _ = cmd.Wait(), log.Close() })
	}
}

// serveK3sTunnel has the rule of k3s: a connection to a Node, by its name, InternalIP or ExternalIP, needs a tunnel
// from the k3s agent of that Node. Only the regular node has one. Other connections are direct.
func (p *Platform) serveK3sTunnel(w http.ResponseWriter, r *http.Request) {
	host, _, _ := net.SplitHostPort(r.RequestURI)
	if p.lacksTunnel(r.Context(), host) {
		http.Error(w, "no tunnel for this node", http.StatusBadGateway)
		return
	}
	backend, err := (&net.Dialer{}).DialContext(r.Context(), "tcp", r.RequestURI)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer backend.Close()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()
	_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(backend, buffered)
		_ = backend.Close()
	}()
	_, _ = io.Copy(client, backend)
}

func (p *Platform) lacksTunnel(ctx context.Context, host string) bool {
	others, _ := p.kube.CoreV1().Nodes().List(ctx,
		metav1.ListOptions{FieldSelector: "metadata.name!=" + devcluster.OnPremNode})
	return slices.ContainsFunc(others.Items, func(n corev1.Node) bool {
		return n.Name == host || slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool {
			return a.Address == host && (a.Type == corev1.NodeInternalIP || a.Type == corev1.NodeExternalIP)
		})
	})
}
