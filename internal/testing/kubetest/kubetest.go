// Package kubetest runs a real API server with its etcd for tests, in any network namespace. There are no nodes.
package kubetest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/cert"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

const (
	// Admin is the account that may do everything.
	Admin = "admin"
	// Accounts is the namespace of the service accounts.
	Accounts = "nomad-kubelet"

	etcd, apiServer = "etcd", "kube-apiserver"
)

// Server is an API server on port 6443.
type Server struct {
	// Kube is the client of [Admin].
	Kube kubernetes.Interface

	t        testing.TB
	dir      string
	address  string
	services string
	programs map[string]*exec.Cmd

	mu sync.Mutex
	// ns is nil after the test.
	ns *netlab.NS
}

// Start runs a server at an IP address of ns until the test ends. The service accounts have tokens that also work after
// a restore.
func Start(t testing.TB, ns *netlab.NS, address string, accounts ...string) *Server {
	t.Helper()
	return StartWithServices(t, ns, address, "10.96.0.0/16", accounts...)
}

// StartWithServices is [Start] with a value for --service-cluster-ip-range.
func StartWithServices(t testing.TB, ns *netlab.NS, address, services string, accounts ...string) *Server {
	t.Helper()
	s := &Server{t: t, ns: ns, dir: t.TempDir(), address: address, services: services, programs: map[string]*exec.Cmd{}}
	tokens := Admin + ",admin,admin,system:masters\n"
	for _, name := range accounts {
		tokens += fmt.Sprintf("%s,system:serviceaccount:%s:%[1]s,%[1]s\n", name, Accounts)
	}
	certificate, key, err := cert.GenerateSelfSignedCertKey(address, nil, nil)
	s.must(errors.Join(err, os.WriteFile(s.path("tokens"), []byte(tokens), 0o600),
		os.WriteFile(s.path("crt"), certificate, 0o600), os.WriteFile(s.path("key"), key, 0o600)))
	t.Cleanup(func() {
		for name := range s.programs {
			s.kill(name)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.ns = nil
	})
	s.Kube = s.Client(Admin)
	s.startEtcd()
	s.Up()
	return s
}

func (s *Server) path(name string) string { return filepath.Join(s.dir, name) }

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// Kubeconfig returns the path of an account's kubeconfig.
func (s *Server) Kubeconfig(account string) string {
	file := s.path(account + ".kubeconfig")
	s.must(clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters: map[string]*clientcmdapi.Cluster{
			"c": {Server: "https://" + s.address + ":6443", CertificateAuthority: s.path("crt")},
		},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{"u": {Token: account}},
		Contexts:       map[string]*clientcmdapi.Context{"c": {Cluster: "c", AuthInfo: "u"}},
		CurrentContext: "c",
	}, file))
	return file
}

// Client returns the client of an account. It works from any network namespace.
func (s *Server) Client(account string) kubernetes.Interface {
	c, err := clientcmd.BuildConfigFromFlags("", s.Kubeconfig(account))
	s.must(err)
	c.QPS, c.Dial = -1, func(ctx context.Context, network, address string) (net.Conn, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.ns == nil {
			return nil, net.ErrClosed
		}
		return s.ns.Dial(ctx, network, address)
	}
	kube, err := kubernetes.NewForConfig(c)
	s.must(err)
	return kube
}

// start runs a program from PATH, or from bin/ in a directory above the test.
func (s *Server) start(name string, args ...string) {
	s.t.Helper()
	path, err := exec.LookPath(name)
	for dir, _ := os.Getwd(); err != nil && dir != "/"; dir = filepath.Dir(dir) {
		path, err = exec.LookPath(filepath.Join(dir, "bin", name))
	}
	need.That(s.t, err == nil, name+": make bin/"+name)
	log, err := os.Create(s.path(name + ".log"))
	s.must(err)
	defer log.Close()
	cmd := exec.Command(path, args...)
	cmd.Stdout, cmd.Stderr = log, log
	s.must(s.ns.Start(cmd))
	s.programs[name] = cmd
}

func (s *Server) kill(name string) {
	if cmd := s.programs[name]; cmd != nil {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()         // it reports the signal
		delete(s.programs, name)
	}
}

func (s *Server) startEtcd() {
	s.start(etcd, "--data-dir="+s.path(etcd), "--listen-client-urls=http://127.0.0.1:2379",
		"--advertise-client-urls=http://127.0.0.1:2379", "--listen-peer-urls=http://127.0.0.1:2380")
}

// Up starts the API server, and waits until it is ready.
func (s *Server) Up() {
	s.t.Helper()
	advertised := "192.0.2.1"
	if first, _, _ := strings.Cut(s.services, ","); strings.Contains(first, ":") {
		advertised = "2001:db8::1" // it must have the first family
	}
	s.start(apiServer, "--etcd-servers=http://127.0.0.1:2379", "--bind-address="+s.address,
		"--advertise-address="+advertised, "--endpoint-reconciler-type=none", "--service-cluster-ip-range="+s.services,
		"--tls-cert-file="+s.path("crt"), "--tls-private-key-file="+s.path("key"), "--token-auth-file="+s.path("tokens"),
		"--authorization-mode=RBAC", "--service-account-issuer=test", "--service-account-key-file="+s.path("key"),
		"--service-account-signing-key-file="+s.path("key"))
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		if s.Kube.Discovery().RESTClient().Get().AbsPath("/readyz").MaxRetries(0).Do(ctx).Error() == nil {
			return
		}
	}
	out, _ := os.ReadFile(s.path(apiServer + ".log"))
	s.t.Fatalf("the API server is not ready:\n%s", out)
}

// EnforceQuotas starts the controller without which a ResourceQuota has no effect.
func (s *Server) EnforceQuotas() {
	s.start("kube-controller-manager", "--kubeconfig="+s.Kubeconfig(Admin), "--controllers=resourcequota-controller",
		"--leader-elect=false", "--secure-port=0")
}

// Stop kills the API server.
func (s *Server) Stop() { s.kill(apiServer) }

// Freeze suspends the API server, so that its connections stay open without a response.
func (s *Server) Freeze() { s.must(s.programs[apiServer].Process.Signal(syscall.SIGSTOP)) }

// Thaw resumes a frozen API server.
func (s *Server) Thaw() { s.must(s.programs[apiServer].Process.Signal(syscall.SIGCONT)) }

// Save copies the data of etcd, and returns the directory of the copy.
func (s *Server) Save() string {
	backup, process := s.t.TempDir(), s.programs[etcd].Process
	s.must(errors.Join(process.Signal(syscall.SIGSTOP), os.CopyFS(backup, os.DirFS(s.path(etcd))),
		process.Signal(syscall.SIGCONT)))
	return backup
}

// Restore restarts etcd and the API server with the result of Save. With an empty directory, it is a new cluster.
func (s *Server) Restore(backup string) {
	s.t.Helper()
	s.kill(apiServer)
	s.kill(etcd)
	s.must(errors.Join(os.RemoveAll(s.path(etcd)), os.Mkdir(s.path(etcd), 0o700), os.CopyFS(s.path(etcd), os.DirFS(backup))))
	s.startEtcd()
	s.Up()
}
