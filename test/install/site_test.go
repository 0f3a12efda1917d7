// Package install builds a release and follows docs/install.md. It starts from Kubernetes with a real kubelet,
// and a Nomad agent with default settings, ACLs and mTLS.
package install

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/hashicorp/nomad/api"
	"github.com/vishvananda/netns"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

var binDir = flag.String("bin", "bin", "directory of the repository with the programs of Kubernetes and Helm")

// site is a user's clusters and working directory.
type site struct {
	*devcluster.Cluster
	slot     *testbed.Slot
	options  devcluster.Options
	root     string // the repository
	dir      string // the unpacked release
	certs    string
	images   *httptest.Server
	registry string // the address of images
	// programDir replaces /usr/local/bin on the Nomad client.
	programDir string
	platform   *emulation.Platform
	// setupFlags are added to nomad-setup.
	setupFlags string
	// helmTemplate installs the chart as Argo CD does: Helm only renders it.
	helmTemplate bool
	// writers has the UIDs of the pods that [site.awaitLedger] has seen.
	writers string
}

var must = testbed.Must

// newRelease unpacks a release of the source code in a directory. The default is this repository.
func newRelease(t *testing.T, source string) *site {
	need.Machine(t)
	root := testbed.Root
	s := &site{root: root, dir: t.TempDir()}
	t.Setenv("PATH", s.dir+":"+root+"/"+*binDir+":"+root+"/bin:"+os.Getenv("PATH"))
	s.images = httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(s.images.Close)
	s.registry = s.images.Listener.Addr().String()
	s.release(t, cmp.Or(source, root), "v0.1.0")
	return s
}

// on starts both clusters for a release, with an emulation of a platform.
func (s site) on(t *testing.T, profile emulation.Profile) *site {
	s.certs, s.programDir = t.TempDir(), t.TempDir()
	s.sh(t, "rm -f values.yaml")
	s.createCertificates(t)
	s.start(t, profile)
	go func() { _ = s.images.Config.Serve(s.listenOnNode(t, s.registry)) }()
	return &s
}

// listenOnNode listens in the network of the real node. The calling goroutine stays in that network.
func (s *site) listenOnNode(t *testing.T, address string) net.Listener {
	runtime.LockOSThread()
	ns, err := netns.GetFromName(s.slot.NodeNetns)
	must(t, cmp.Or(err, netns.Set(ns), ns.Close()))
	l, err := net.Listen("tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func (s *site) createCertificates(t *testing.T) {
	s.sh(t, "cd "+s.certs+`; rm -f *.pem; nomad tls ca create; nomad tls cert create -cli
		nomad tls cert create -server -additional-dnsname client.global.nomad`)
}

// release builds a release for this machine's architecture, and unpacks it. Without -trimpath, the build uses the same
// cache as all other tests.
func (s *site) release(t *testing.T, source, version string) {
	dist, command := t.TempDir(), s.commands(t, "Build a release")[0]
	command = strings.NewReplacer("registry.example.com", s.registry, "v0.1.0", version).Replace(command)
	s.sh(t, fmt.Sprintf("%s -C %s ARCHS=%s CLI_PLATFORMS= RELEASE_FLAGS= DIST=%s", command, source, runtime.GOARCH, dist))
	s.sh(t, "tar --strip-components=1 -xf "+dist+"/*.tar.gz; cd "+dist+"; sha256sum --check SHA256SUMS")
	// The archive must have the image that was pushed.
	tag, err := name.NewTag(s.registry + "/nomad-kubelet:" + version)
	must(t, err)
	pushed, err := remote.Head(tag)
	must(t, err)
	s.sh(t, "tar -xOf "+dist+"/*_image.tar index.json | grep -q "+pushed.Digest.String())
	s.sh(t, "grep -q k8s.io/client-go sbom/nomad-kubelet.cdx.json")
}

func (s *site) start(t *testing.T, profile emulation.Profile) {
	// The DaemonSet of netbridge creates these directories.
	for _, dir := range []string{"/var/lib/netbridge", "/run/netbridge"} {
		if _, err := os.Stat(dir); err != nil {
			t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
		}
	}
	s.slot = testbed.Reserve(t)
	host := s.slot.Host.String()
	ca, cli := s.certs+"/nomad-agent-ca.pem", s.certs+"/global-cli-nomad"
	opts := devcluster.Options{
		Dir: s.slot.Dir(), BinDir: s.root + "/" + *binDir + ":" + s.root + "/bin", BindAddress: "0.0.0.0",
		NotInstalled: true, PodNetwork: true, VMImage: true,
		ServerHCL: "server { enabled = true }", ClientHCL: "client { enabled = true }",
		NomadTLS: &api.TLSConfig{CACert: ca, ClientCert: cli + ".pem", ClientKey: cli + "-key.pem"},
		// As in real clusters, the advertised address is not in the certificate.
		ExtraNomadHCL: fmt.Sprintf(`
			addresses { http = "0.0.0.0" }
			advertise { http = "`+host+`" }
			tls {
				http = true
				rpc  = true
				ca_file   = %q
				cert_file = "%[2]s.pem"
				key_file  = "%[2]s-key.pem"
				verify_server_hostname = true
				verify_https_client    = true
			}`, ca, s.certs+"/global-server-nomad"),
	}
	s.platform = emulation.Configure(t, profile, &opts)
	s.Cluster, s.options = s.slot.Up(t, opts).Cluster, opts
	t.Cleanup(func() { // the chart's pod network is not the cluster's, and can be removed only after its agent
		testbed.KeepEvidence(t)
		must(t, s.Down(context.Background()))
		s.removeNetwork(t)
	})
	for name, value := range map[string]string{
		"NOMAD_ADDR": fmt.Sprintf("https://%s:%d", host, s.Ports.NomadHTTP), "NOMAD_TLS_SERVER_NAME": "server.global.nomad",
		"NOMAD_CACERT": ca, "NOMAD_CLIENT_CERT": cli + ".pem", "NOMAD_CLIENT_KEY": cli + "-key.pem",
		"NOMAD_TOKEN": s.sh(t, "cat "+s.ManagementTokenFile()),
	} {
		t.Setenv(name, value)
	}
	if route := s.routeToPods(); route != "" {
		s.sh(t, "ip route add "+route)
		t.Cleanup(func() { _, _ = s.try("ip route delete " + route) }) // the pod network may have replaced it
	}
	s.platform.Start(s.Cluster, s.slot)
	t.Setenv("CONSUL_HTTP_ADDR", "http://"+host+":8500")
	t.Setenv("CONSUL_HTTP_TOKEN", s.sh(t, "consul acl bootstrap | awk '/^SecretID/ { print $2 }'"))
}

// routeToPods returns the route of the API server to the pods of the real node, until the pod network is installed.
func (s *site) routeToPods() string {
	switch {
	case s.platform.CNI == emulation.VPC:
		return "" // they are in the subnet of the machines
	case s.platform.NoRouteToPods:
		return "unreachable 10.244.0.0/16 metric 999"
	}
	return "10.244.0.0/16 via " + s.slot.Node.String() + " metric 999"
}

// ownPods returns a kubectl command for the pods of nomad-kubelet.
func ownPods(args string) string {
	return "kubectl -n nomad-kubelet " + args + " -l app.kubernetes.io/name=nomad-kubelet"
}

// try runs a shell script in the unpacked release. It adds the paths of this machine to the setup commands.
func (s *site) try(script string) (string, error) {
	if s.Cluster != nil {
		script = strings.NewReplacer("sudo ", "",
			"client-setup", fmt.Sprintf("client-setup --program-dir=%s --docker-config=%s --nomad-config-dir=%s",
				s.programDir, s.DockerConfigFile(), s.NomadConfigDir(devcluster.Nomad))+" --cni-config-dir="+s.CNIConfigDir()+
				// Earlier releases lack this flag.
				" $(./nomad-kubelet client-setup --help | grep -q etc-dir && echo --etc-dir="+s.Dir()+"/etc)",
			"nomad-setup", fmt.Sprintf("nomad-setup --program-dir=%s --docker-host=%s", s.programDir, s.DockerHost())+
				s.setupFlags,
		).Replace(script)
	}
	cmd := exec.Command("timeout", "15m", "sh", "-ec", script)
	cmd.Dir = s.dir
	if s.Cluster != nil {
		cmd.Env = append(cmd.Environ(), "KUBECONFIG="+s.KubeconfigFile())
	}
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// sh runs a script that must succeed.
func (s *site) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := s.try(script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// lacks waits until a script succeeds with some output, which must not contain a text.
func (s *site) lacks(t *testing.T, script, text string) {
	t.Helper()
	if out := s.expect(t, script, "."); strings.Contains(out, text) {
		t.Errorf("%s: the output contains %q:\n%s", script, text, out)
	}
}

// expect runs a script until it succeeds and its output matches a regular expression.
func (s *site) expect(t *testing.T, script, want string) string {
	t.Helper()
	return testbed.Expect(t, 2*time.Minute, s.try, script, want)
}

// commands returns the commands in a section of docs/install.md.
func (s *site) commands(t *testing.T, heading string) []string {
	return testbed.Commands(t, "install.md", heading)
}

var helmCommand = regexp.MustCompile(`helm (?:install|upgrade) (.*) --wait`)

// follow runs the commands of a section of docs/install.md, and returns their output.
func (s *site) follow(t *testing.T, heading string) string {
	t.Helper()
	return s.run(t, s.commands(t, heading)...)
}

// run runs commands of the manual, and returns their output.
func (s *site) run(t *testing.T, commands ...string) (all string) {
	t.Helper()
	for _, command := range commands {
		if strings.Contains(command, "systemctl reload docker") {
			must(t, s.Signal(devcluster.Docker, syscall.SIGHUP))
		}
		if strings.HasSuffix(command, "sudo systemctl restart nomad") {
			must(t, s.Stop(t.Context(), devcluster.Nomad))
			must(t, s.Start(t.Context(), devcluster.Nomad))
			continue
		}
		if s.helmTemplate {
			command = helmCommand.ReplaceAllString(command, `helm template $1 | kubectl apply --server-side -f -
				kubectl -n nomad-kubelet rollout status deployments,daemonsets --timeout=5m`)
		}
		out := s.sh(t, command)
		t.Logf("$ %s\n%s", strings.TrimSpace(command), out)
		all += out + "\n"
	}
	return all
}
