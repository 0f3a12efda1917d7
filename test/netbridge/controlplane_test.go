package netbridge

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	nomadapi "github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	// deployedFabric is the fabric in the files below deploy.
	deployedFabric = "default"
	// These are the controllers' settings hold and collect.after.
	holdTime       = 8 * time.Second
	collectAfter   = 4 * time.Second
	machineAddress = "192.168.101.1"
)

// controlPlane has Kubernetes without kubelets, Nomad and Consul, all with access control, on one machine that is a
// network namespace. It also has two controllers, with exactly the rights from the files below deploy.
type controlPlane struct {
	*testbed
	dir   string
	c     *devcluster.Cluster
	kube  *kubernetes.Clientset
	nomad *nomadapi.Client
	// policies and tokens are those of Consul, by name. They are needed to create them again after Consul has lost its
	// state.
	policies, tokens map[string]string
	replicas         []*replica
}

// replica is a controller process.
type replica struct {
	p    *controlPlane
	name string
	port int
	cmd  *exec.Cmd
	log  *os.File
}

func newControlPlane(t *testing.T) *controlPlane {
	t.Helper()
	here := netlab.Current(t, "machine")
	here.Run("ip link set lo up")
	here.Run("ip link add under0 type bridge")
	here.Run("ip addr add " + machineAddress + "/24 dev under0")
	here.Run("ip link set under0 up")
	// Forwarding is enabled on every Kubernetes node. The agent cannot enable it, because /proc/sys is read-only in its
	// container.
	allowForwarding(here)
	here.Run("ip route add default via 192.168.101.254")
	slot := harness.Reserve(t)
	p := &controlPlane{testbed: &testbed{t: t, underlay: here, consul: consultest.Start(t, here, true)},
		dir: slot.Dir(), policies: map[string]string{}, tokens: map[string]string{}}
	p.registry = registry.New(p.consul.Client, deployedFabric)
	p.settings = fabric.Settings{ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
		ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16")}
	p.settings.Complete()
	p.setUp()
	p.up(slot)
	return p
}

// setUp writes the fabric's settings, and creates Consul's policies and tokens again.
func (p *controlPlane) setUp() {
	p.t.Helper()
	if err := p.registry.SetSettings(p.t.Context(), p.settings); err != nil {
		p.t.Fatal(err)
	}
	for name := range p.policies {
		p.grant(name)
	}
}

// up starts Kubernetes and Nomad.
func (p *controlPlane) up(slot *harness.Slot) {
	t := p.t
	p.c, p.kube = startCluster(t, slot, devcluster.Options{
		NoDocker: true, NoNomadKubelet: true, SplitNomad: true,
		// Nomad must detect a lost client within seconds. The client is disconnected first if its allocations wait for
		// it.
		ExtraNomadHCL: fmt.Sprintf(`server {
  heartbeat_grace   = "1s"
  min_heartbeat_ttl = "2s"
}
client {
  network_interface = "under0"
  cni_config_dir    = %q
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
`, p.cniConfig()),
	})
	var err error
	if p.nomad, err = p.c.NomadClient(); err != nil {
		t.Fatal(err)
	}
}

func (p *controlPlane) cniConfig() string { return filepath.Join(p.dir, "cni") }

// consulToken creates a Consul token with a policy from deploy/consul, and returns the file with the token. change
// modifies the policy's rules. It may be nil.
func (p *controlPlane) consulToken(name, policy string, change func(string) string) string {
	p.t.Helper()
	rules, err := os.ReadFile(filepath.Join("../../deploy/consul", policy))
	if err != nil {
		p.t.Fatal(err)
	}
	p.policies[name], p.tokens[name] = string(rules), string(uuid.NewUUID())
	if change != nil {
		p.policies[name] = change(p.policies[name])
	}
	p.grant(name)
	return p.file(name+".consul-token", p.tokens[name])
}

// grant creates a policy and its token in Consul.
func (p *controlPlane) grant(name string) {
	p.t.Helper()
	acl := p.consul.Client.ACL()
	policy, _, err := acl.PolicyCreate(&consulapi.ACLPolicy{Name: name, Rules: p.policies[name]}, nil)
	if err == nil {
		_, _, err = acl.TokenCreate(&consulapi.ACLToken{SecretID: p.tokens[name],
			Policies: []*consulapi.ACLLink{{ID: policy.ID}}}, nil)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// nomadToken creates a Nomad token with a policy from deploy/nomad.
func (p *controlPlane) nomadToken(name, policy string) string {
	p.t.Helper()
	rules, err := os.ReadFile(filepath.Join("../../deploy/nomad", policy))
	if err != nil {
		p.t.Fatal(err)
	}
	if _, err := p.nomad.ACLPolicies().Upsert(&nomadapi.ACLPolicy{Name: name, Rules: string(rules)}, nil); err != nil {
		p.t.Fatal(err)
	}
	token, _, err := p.nomad.ACLTokens().Create(&nomadapi.ACLToken{Name: name, Type: "client", Policies: []string{name}},
		nil)
	if err != nil {
		p.t.Fatal(err)
	}
	return token.SecretID
}

func (p *controlPlane) file(name, text string) string {
	p.t.Helper()
	file := filepath.Join(p.dir, name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
	return file
}

// kubeconfig writes a kubeconfig with the token of a service account in kube-system, and returns its path.
func (p *controlPlane) kubeconfig(account string) string {
	p.t.Helper()
	token, err := p.kube.CoreV1().ServiceAccounts(metav1.NamespaceSystem).CreateToken(p.t.Context(), account,
		&authenticationv1.TokenRequest{
			Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(3600))},
		}, metav1.CreateOptions{})
	if err != nil {
		p.t.Fatal(err)
	}
	rest, err := p.c.RESTConfig()
	if err != nil {
		p.t.Fatal(err)
	}
	kc := clientcmdapi.NewConfig()
	kc.Clusters["c"] = &clientcmdapi.Cluster{Server: rest.Host,
		CertificateAuthority: filepath.Join(p.dir, "pki", "ca.crt")}
	kc.AuthInfos["u"] = &clientcmdapi.AuthInfo{Token: token.Status.Token}
	kc.Contexts["d"] = &clientcmdapi.Context{Cluster: "c", AuthInfo: "u"}
	kc.CurrentContext = "d"
	file := filepath.Join(p.dir, account+".kubeconfig")
	if err := clientcmd.WriteToFile(*kc, file); err != nil {
		p.t.Fatal(err)
	}
	return file
}

// node creates the agent of a Kubernetes node. It has only the rights from the files below deploy, including the
// capabilities of the DaemonSet.
func (p *controlPlane) node(name string) *host {
	p.t.Helper()
	token := p.consulToken(name, "netbridge-agent.hcl", func(rules string) string {
		return strings.NewReplacer("/nodes/nomad/", "/nodes/k8s/", "/seen/nomad/", "/seen/k8s/").Replace(rules)
	})
	account := p.kubeconfig("netbridge-agent")
	h := p.machine(p.underlay, fabric.ID("k8s/"+name), netip.MustParseAddr(machineAddress), func(c map[string]any) {
		c["fabric"] = deployedFabric
		c["node"] = map[string]any{"kind": "k8s", "name": name, "endpoint": machineAddress}
		c["kubernetes"] = map[string]any{"kubeconfig": account}
		c["consul"] = map[string]any{"address": machineAddress + ":8500", "tokenFile": token}
		c["metricsAddress"] = "none"
	})
	h.as = []string{"setpriv", "--bounding-set=" + caps(p.t), "--inh-caps=" + caps(p.t), "--no-new-privs"}
	return h
}

// caps returns the capabilities of the DaemonSet's container in the syntax of setpriv.
func caps(t *testing.T) string {
	t.Helper()
	data, err := os.ReadFile(manifest)
	if err != nil {
		t.Fatal(err)
	}
	for doc := range strings.SplitSeq(string(data), "\n---\n") {
		var set appsv1.DaemonSet
		if err := yaml.Unmarshal([]byte(doc), &set); err != nil || set.Kind != "DaemonSet" {
			continue
		}
		c := set.Spec.Template.Spec.Containers[0].SecurityContext
		if !slices.Equal(c.Capabilities.Drop, []corev1.Capability{"ALL"}) || *c.AllowPrivilegeEscalation {
			t.Error("the agent's container does not drop all other capabilities, or allows privilege escalation")
		}
		words := "-all"
		for _, name := range c.Capabilities.Add {
			words += ",+" + strings.ToLower(string(name))
		}
		return words
	}
	t.Fatal(manifest + " has no DaemonSet")
	return ""
}

// controllers starts two replicas.
func (p *controlPlane) controllers() {
	p.t.Helper()
	nomad := p.file("controller.nomad-token", p.nomadToken("netbridge-controller", "netbridge-controller.hcl"))
	p.startControllers(fmt.Sprintf("{address: %q, tokenFile: %q}", p.c.NomadAddress(), nomad))
}

// startControllers starts two replicas with this section nomad in their configuration.
func (p *controlPlane) startControllers(nomad string) {
	p.t.Helper()
	account := p.kubeconfig("netbridge-controller")
	token := p.consulToken("controller", "netbridge-controller.hcl", nil)
	for i, name := range []string{"one", "two"} {
		r := &replica{p: p, name: name, port: p.c.Ports.Kubelet + 3 + i}
		config := fmt.Sprintf(`fabric: %s
consul: {address: %q, tokenFile: %q}
nomad: %s
kubernetes: {kubeconfig: %q}
leaderElection: {leaseDuration: 4s}
collect: {after: %s, interval: 500ms}
export: {names: {default: [web, console, front, other, quiet, foreign, "mass-*"]}}
hold: %s
address: "127.0.0.1:%d"
logLevel: debug
`, deployedFabric, p.consul.Address, token, nomad, account, collectAfter, holdTime, r.port)
		p.file(name+".yaml", config)
		var err error
		if r.log, err = os.Create(filepath.Join(p.dir, name+".log")); err != nil {
			p.t.Fatal(err)
		}
		p.t.Cleanup(func() {
			r.kill()
			if p.t.Failed() {
				out, _ := os.ReadFile(r.log.Name())
				lines := strings.Split(string(out), "\n")
				p.t.Logf("controller %s:\n%s", r.name, strings.Join(lines[max(0, len(lines)-60):], "\n"))
			}
			_ = r.log.Close()
		})
		p.replicas = append(p.replicas, r)
		r.start()
	}
	eventually(p.t, "ready controllers", 30*time.Second, func() bool {
		return !slices.ContainsFunc(p.replicas, func(r *replica) bool { return !r.ready() })
	})
}

func (r *replica) start() {
	r.p.t.Helper()
	r.cmd = exec.Command(program, "controller", "--config", filepath.Join(r.p.dir, r.name+".yaml"))
	r.cmd.Stdout, r.cmd.Stderr = r.log, r.log
	if err := r.p.underlay.Start(r.cmd); err != nil {
		r.p.t.Fatal(err)
	}
}

// kill kills the controller with SIGKILL, so that it does not release the Lease.
func (r *replica) kill() {
	if r.cmd != nil {
		_ = r.cmd.Process.Kill()
		_ = r.cmd.Wait()
		r.cmd = nil
	}
}

func (r *replica) get(path string) (int, []byte) {
	resp, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d%s", r.port, path))
	if err != nil {
		return 0, nil
	}
	defer resp.Body.Close()
	var body bytes.Buffer
	_, _ = body.ReadFrom(resp.Body)
	return resp.StatusCode, body.Bytes()
}

func (r *replica) ready() bool {
	code, _ := r.get("/readyz")
	return code == http.StatusOK
}

// metric returns the value of a metric, such as netbridge_controller_leader, or -1 if it does not exist.
func (r *replica) metric(name string) float64 {
	_, body := r.get("/metrics")
	for s := bufio.NewScanner(bytes.NewReader(body)); s.Scan(); {
		if text, ok := strings.CutPrefix(s.Text(), name+" "); ok {
			v, _ := strconv.ParseFloat(text, 64)
			return v
		}
	}
	return -1
}

// leader returns the replica that is the leader, or nil if not exactly one is.
func (p *controlPlane) leader() *replica {
	var leaders []*replica
	for _, r := range p.replicas {
		if r.metric("netbridge_controller_leader") == 1 {
			leaders = append(leaders, r)
		}
	}
	if len(leaders) != 1 {
		return nil
	}
	return leaders[0]
}

// metric returns a metric of the leader, or -1 if there is no leader.
func (p *controlPlane) metric(name string) float64 {
	if r := p.leader(); r != nil {
		return r.metric(name)
	}
	return -1
}

func (p *controlPlane) kubectl(args ...string) string {
	p.t.Helper()
	return kubectl(p.t, p.c, args...)
}

// hasRecord reports whether Consul has a record of the node.
func (p *controlPlane) hasRecord(id fabric.ID) bool {
	p.t.Helper()
	all, err := p.registry.Records(p.t.Context())
	if err != nil {
		p.t.Fatal(err)
	}
	_, ok := all[id]
	return ok
}

// logged reports whether a controller has logged the text.
func (p *controlPlane) logged(text string) bool {
	return slices.ContainsFunc(p.replicas, func(r *replica) bool {
		log, _ := os.ReadFile(r.log.Name())
		return bytes.Contains(log, []byte(text))
	})
}

// processesOf returns the processes whose command line contains the text.
func processesOf(text string) (pids []int) {
	lines, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range lines {
		line, err := os.ReadFile(file)
		if err != nil || !strings.Contains(strings.ReplaceAll(string(line), "\x00", " "), text) {
			continue
		}
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file))); err == nil && pid != os.Getpid() {
			pids = append(pids, pid)
		}
	}
	return pids
}

func killAll(pids []int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

// statusAt returns the status of the agent at a socket.
func statusAt(socket string) (agent.Status, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return agent.FetchStatus(ctx, socket)
}
