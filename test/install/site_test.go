// Package install builds a release and follows docs/install/install.md. It starts from Kubernetes with a real kubelet,
// and a Nomad with default settings and ACLs.
package install

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/vishvananda/netns"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

var binDir = flag.String("bin", "bin", "directory of the repository with the programs of Kubernetes and Helm")

// site is a user's clusters and working directory.
type site struct {
	*devcluster.Cluster
	slot    *testbed.Slot
	options devcluster.Options
	root    string // the repository
	dir     string // the unpacked release
	certs   string
	// programDir replaces /usr/local/bin on the Nomad client.
	programDir string
	platform   *emulation.Platform
	// node is the name of the first virtual Node.
	node string
	// setupFlags are added to nomad-setup and install.
	setupFlags string
	// helmTemplate installs the chart as Argo CD does: Helm only renders it.
	helmTemplate bool
	// noConsul is for [site.on].
	noConsul bool
	// writers has the UIDs of the pods that [site.awaitLedger] has seen.
	writers string
}

const installCommand = "nomad-kubelet install --apply"

var must = testbed.Must

func (s *site) createCertificates(t *testing.T) {
	s.sh(t, "cd "+s.certs+`; rm -f *.pem; nomad tls ca create; nomad tls cert create -cli
		nomad tls cert create -server -additional-dnsname client.global.nomad`)
}

// on starts both clusters for a release, with an emulation of a platform. This machine is the Nomad client. Nomad has
// mTLS, and by default there is a Consul.
func (s site) on(t *testing.T, profile emulation.Profile) *site {
	s.certs, s.programDir = t.TempDir(), t.TempDir()
	s.sh(t, "rm -f values.yaml db.tar") // of the previous platform
	s.createCertificates(t)
	s.slot = testbed.Reserve(t)
	host := s.slot.Host.String()
	ca, cli := s.certs+"/nomad-agent-ca.pem", s.certs+"/global-cli-nomad"
	s.start(t, profile, devcluster.Options{
		VMImage:  true,
		NoConsul: s.noConsul,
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
	})
	for name, value := range map[string]string{
		"NOMAD_ADDR": fmt.Sprintf("https://%s:%d", host, s.Ports.NomadHTTP), "NOMAD_TLS_SERVER_NAME": "server.global.nomad",
		"NOMAD_CACERT": ca, "NOMAD_CLIENT_CERT": cli + ".pem", "NOMAD_CLIENT_KEY": cli + "-key.pem",
	} {
		t.Setenv(name, value)
	}
	return &s
}

// start starts both clusters in the site's slot. Nothing of ours is installed there.
func (s *site) start(t *testing.T, profile emulation.Profile, opts devcluster.Options) {
	s.slot.KeepAboveReserve(t)
	opts.Dir, opts.BinDir = s.slot.Dir(), s.root+"/"+*binDir+":"+s.root+"/bin"
	opts.NotInstalled, opts.PodNetwork = true, true
	opts.ServerHCL, opts.ClientHCL = "server { enabled = true }", "client { enabled = true }"
	// The DaemonSet of netbridge creates these directories.
	for _, dir := range []string{"/var/lib/netbridge", "/run/netbridge"} {
		if _, err := os.Stat(dir); err != nil {
			t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
		}
	}
	s.platform = emulation.Configure(t, profile, &opts)
	s.Cluster, s.options = s.slot.Up(t, opts).Cluster, opts
	t.Cleanup(func() { // the chart's pod network is not the cluster's, and can be removed only after its agent
		testbed.KeepEvidence(t)
		must(t, s.Down(context.Background()))
		s.removeNetwork(t)
	})
	t.Setenv("NOMAD_TOKEN", s.sh(t, "cat "+s.ManagementTokenFile()))
	if route := s.routeToPods(); route != "" {
		s.sh(t, "ip route add "+route)
		t.Cleanup(func() { _, _ = s.try("ip route delete " + route) }) // the pod network may have replaced it
	}
	s.platform.Start(s.Cluster, s.slot)
	go func() { _ = images().Config.Serve(s.listenOnNode(t, registryAddress())) }()
	if !opts.NoConsul {
		t.Setenv("CONSUL_HTTP_ADDR", "http://"+s.ConsulAddress())
		t.Setenv("CONSUL_HTTP_TOKEN", s.sh(t, "consul acl bootstrap | awk '/^SecretID/ { print $2 }'"))
	}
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

// try runs a shell script in the unpacked release.
func (s *site) try(script string) (string, error) {
	out, err := s.shell(script).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// shell returns the command of [site.try]. If this machine is the Nomad client, the setup commands get its paths.
func (s *site) shell(script string) *exec.Cmd {
	if s.Cluster != nil && s.options.Clients == 0 {
		flags := fmt.Sprintf(" --program-dir=%s --docker-host=%s", s.programDir, s.DockerHost()) + s.setupFlags
		script = strings.NewReplacer("sudo ", "",
			"client-setup", fmt.Sprintf("client-setup --program-dir=%s --docker-config=%s --nomad-config-dir=%s",
				s.programDir, s.DockerConfigFile(), s.NomadConfigDir(devcluster.Nomad))+" --cni-config-dir="+s.CNIConfigDir()+
				// Earlier releases lack this flag.
				" $(./nomad-kubelet client-setup --help | grep -q etc-dir && echo --etc-dir="+s.Dir()+"/etc)",
			"nomad-setup", "nomad-setup"+flags, "nomad-kubelet install", "nomad-kubelet install"+flags,
		).Replace(script)
	}
	cmd := exec.Command("timeout", "15m", "sh", "-ec", script)
	cmd.Dir = s.dir
	if s.Cluster != nil {
		cmd.Env = append(cmd.Environ(), "KUBECONFIG="+s.KubeconfigFile())
	}
	return cmd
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

// pages has the page of each section that the tests follow.
var pages = map[string]string{
	"Build a release":                       "docs/install/release.md",
	"Install":                               "docs/install/install.md",
	"Install step by step":                  "docs/install/gitops.md",
	"Clients without a package":             "docs/install/clients.md",
	"Add the pod network":                   "docs/network/setup.md",
	"Change the configuration":              "docs/install/config-changes.md",
	"Upgrade":                               "docs/install/upgrade.md",
	"Upgrade step by step":                  "docs/install/upgrade.md",
	"Rotate the token and the certificates": "docs/operate/credentials.md",
	"Report a problem":                      "docs/operate/troubleshooting.md",
	"Uninstall":                             "docs/install/uninstall.md",
}

// commands returns the commands in a section of the manual.
func (s *site) commands(t *testing.T, heading string) []string {
	return testbed.Commands(t, strings.TrimPrefix(pages[heading], "docs/"), heading)
}

var helmCommand = regexp.MustCompile(`helm (?:install|upgrade) (.*) --wait`)

// follow runs the commands of a section of the manual, and returns their output.
func (s *site) follow(t *testing.T, heading string) string {
	t.Helper()
	return s.run(t, s.commands(t, heading)...)
}

// changeStepByStep applies values.yaml without the command install.
func (s *site) changeStepByStep(t *testing.T) {
	t.Helper()
	s.run(t, s.commands(t, "Upgrade step by step")[1:3]...)
}

// run runs commands of the manual, and returns their output.
func (s *site) run(t *testing.T, commands ...string) (all string) {
	t.Helper()
	for _, command := range commands {
		if s.helmTemplate {
			command = helmCommand.ReplaceAllString(command, `helm template $1 | kubectl apply --server-side -f -
				kubectl -n nomad-kubelet rollout status deployments,daemonsets --timeout=5m`)
		}
		command = strings.TrimSpace(command)
		begin, run := time.Now(), s.sh
		if strings.HasPrefix(command, "sudo ") {
			run = s.onClients
		}
		out := run(t, command)
		t.Logf("$ %s # %.1f s\n%s", command, time.Since(begin).Seconds(), out)
		all += out + "\n"
	}
	return all
}

// onClients runs a command of the manual on each Nomad client. The clients have no systemd.
func (s *site) onClients(t *testing.T, command string) (all string) {
	t.Helper()
	restart := func(docker, nomad string) {
		if strings.Contains(command, "systemctl reload docker") {
			must(t, s.Signal(docker, syscall.SIGHUP))
		}
		must(t, s.Stop(t.Context(), nomad))
		must(t, s.Start(t.Context(), nomad))
	}
	restarts := strings.HasSuffix(command, "sudo systemctl restart nomad")
	for _, m := range s.Machines() {
		if restarts {
			restart(m.Docker(), m.Nomad())
		} else {
			all += s.shOn(t, m, strings.TrimPrefix(command, "sudo ")) + "\n"
		}
	}
	switch {
	case s.options.Clients > 0:
	case restarts:
		restart(devcluster.Docker, devcluster.Nomad)
	case strings.HasPrefix(command, "sudo dpkg -i"): // a package would change this machine
		return s.sh(t, s.commands(t, "Clients without a package")[0])
	case strings.HasPrefix(command, "sudo dpkg --purge"):
		return s.sh(t, s.commands(t, "Clients without a package")[1])
	case strings.HasPrefix(command, "sudo ./nomad-kubelet "):
		return s.sh(t, command)
	default:
		t.Fatalf("%s could change this machine", command)
	}
	return all
}

// shOn is [site.sh] on a separate Nomad client.
func (s *site) shOn(t *testing.T, m *devcluster.Machine, script string) string {
	t.Helper()
	cmd := m.Command(t.Context(), "/bin/sh", "-ec", "cd "+s.dir+"\n"+script)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s on %s: %v\n%s", script, m.Name, err, out)
	}
	return strings.TrimSpace(string(out))
}
