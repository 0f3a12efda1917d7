package consultest

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// Token is the management token of a server with ACLs.
const Token = "5f3c7f0e-8a11-4a53-9d3b-3a3f8f1c2b77"

// Server is one Consul server.
type Server struct {
	Client *api.Client
	// Address is the URL of the server's Unix socket. It can be used as CONSUL_HTTP_ADDR.
	Address string

	t   testing.TB
	ns  *netlab.NS
	bin string
	dir string
	cmd *exec.Cmd
}

// DNSPort is the server's DNS port on the loopback device of its namespace.
const DNSPort = 8600

// Start runs a Consul server in the network namespace ns until the test ends. The HTTP API listens on a Unix socket
// and on all addresses of ns. Without a consul binary, Start skips the test.
func Start(t testing.TB, ns *netlab.NS, acls bool) *Server {
	t.Helper()
	bin := findConsul(t)
	dir, err := os.MkdirTemp("", "consul")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := &Server{Address: "unix://" + filepath.Join(dir, "http.sock"), t: t, ns: ns, bin: bin, dir: dir}
	config := map[string]any{
		"server":               true,
		"bootstrap_expect":     1,
		"data_dir":             filepath.Join(dir, "data"),
		"bind_addr":            "127.0.0.1",
		"advertise_addr":       "127.0.0.1",
		"addresses":            map[string]any{"http": s.Address + " 0.0.0.0"},
		"ports":                map[string]any{"dns": DNSPort, "grpc": -1, "grpc_tls": -1},
		"performance":          map[string]any{"raft_multiplier": 1},
		"connect":              map[string]any{"enabled": false},
		"limits":               map[string]any{"http_max_conns_per_client": 200},
		"disable_update_check": true,
		"log_level":            "warn",
	}
	if acls {
		config["acl"] = map[string]any{
			"enabled": true, "default_policy": "deny", "tokens": map[string]any{"initial_management": Token},
		}
	}
	data, _ := json.Marshal(config)
	if err := os.WriteFile(filepath.Join(dir, "consul.json"), data, 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := api.DefaultConfig()
	cfg.Address = s.Address
	if acls {
		cfg.Token = Token
	}
	if s.Client, err = api.NewClient(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Stop)
	s.Up()
	return s
}

// findConsul searches PATH, then bin/ in the directories above the test.
func findConsul(t testing.TB) string {
	t.Helper()
	path, err := exec.LookPath("consul")
	for dir, _ := os.Getwd(); err != nil && dir != "/"; dir = filepath.Dir(dir) {
		path, err = exec.LookPath(filepath.Join(dir, "bin/consul"))
	}
	need.That(t, err == nil, "consul: make bin/consul")
	return path
}

// Up starts the server with its existing data, and waits until it has a leader.
func (s *Server) Up() {
	s.t.Helper()
	s.cmd = exec.Command(s.bin, "agent", "-config-file="+filepath.Join(s.dir, "consul.json"))
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	s.cmd.Stdout, s.cmd.Stderr = log, log
	err = s.ns.Start(s.cmd)
	_ = log.Close()
	if err != nil {
		s.t.Fatalf("start consul: %v", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for ctx.Err() == nil {
		_, meta, err := s.Client.KV().Get("ready", (&api.QueryOptions{}).WithContext(ctx))
		if err == nil && meta.KnownLeader {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	out, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	s.t.Fatalf("consul has no leader after a minute:\n%s", out)
}

// Stop kills the server and keeps its data.
func (s *Server) Stop() {
	if s.cmd != nil {
		_ = s.cmd.Process.Kill()
		_ = s.cmd.Wait()
		s.cmd = nil
	}
}

// Freeze suspends the process, so that its connections stay open without a response.
func (s *Server) Freeze() { _ = s.cmd.Process.Signal(syscall.SIGSTOP) }

// Thaw resumes a frozen process.
func (s *Server) Thaw() { _ = s.cmd.Process.Signal(syscall.SIGCONT) }

// Wipe restarts the server without data. [Token] stays valid.
func (s *Server) Wipe() {
	s.t.Helper()
	s.Stop()
	if err := os.RemoveAll(filepath.Join(s.dir, "data")); err != nil {
		s.t.Fatal(err)
	}
	s.Up()
}
