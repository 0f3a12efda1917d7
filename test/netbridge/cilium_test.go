package netbridge

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	noKubeProxy   = "kubeProxyReplacement=true"
	bpfMasquerade = "bpf.masquerade=true" // it also turns on BPF host routing
)

// TestCiliumDefaults has the defaults of Cilium's chart, and kube-proxy.
//
//test:lane test-cilium
func TestCiliumDefaults(t *testing.T) { testCilium(t, true) }

//test:lane test-cilium
func TestCiliumWithoutKubeProxy(t *testing.T) { testCilium(t, false, noKubeProxy) }

//test:lane test-cilium
func TestCiliumWithBPFMasquerading(t *testing.T) { testCilium(t, false, noKubeProxy, bpfMasquerade) }

//test:lane test-cilium
func TestCiliumNodePorts(t *testing.T) { testCilium(t, true, noKubeProxy, documentedValues(t, 0)) }

//test:lane test-cilium
func TestCiliumNodePortsWithBPFMasquerading(t *testing.T) {
	testCilium(t, true, noKubeProxy, bpfMasquerade, documentedValues(t, 0), documentedValues(t, 1))
}

// documentedValues returns the values that a command of the manual sets.
func documentedValues(t *testing.T, command int) string {
	commands := strings.Split(strings.Join(harness.Commands(t, "network/topology.md", "Cilium"), ""), "helm upgrade")[1:]
	var values []string
	for _, m := range regexp.MustCompile(`--set (\S+)`).FindAllStringSubmatch(commands[command], -1) {
		values = append(values, m[1])
	}
	return strings.Join(values, ",")
}

// ciliumScene is a ciliumBed with netbridge and pods.
type ciliumScene struct {
	*ciliumBed
	// db and cache are on the two nodes. web and batch are on Nomad.
	db, cache, web, batch *pod
	// mtu is that of regular pods before the installation.
	mtu string
}

// testCilium runs all steps with these values of the chart. With nodePorts, these must reach Nomad from outside.
//
// It runs Cilium's agent, CNI plugin and operator, built from its Go module, with the settings of its Helm chart and
// with all rights.
func testCilium(t *testing.T, nodePorts bool, values ...string) {
	b := newCiliumBed(t, values...)
	if b == nil {
		return
	}
	s := &ciliumScene{ciliumBed: b, db: b.regularPod(b.nodes[0], "db"), cache: b.regularPod(b.nodes[1], "cache")}
	s.mtu = mtuOf(s.db)
	w := bystanders{from: b.regularPod(b.nodes[0], "from"), to: s.cache, denied: b.regularPod(b.nodes[1], "denied")}
	expectCaller(t, w.from.NS, w.denied.address(), w.from.ip)
	s.policy("denied", w.denied, "policyTypes: [Ingress]")
	expectDropped(t, w.from.NS, w.denied.address())
	// Cilium takes many seconds to react to a device that comes or goes. So another stream outlasts that of leftAlone.
	if lost, wrong := b.countLoss(t, []*pod{w.from, w.to}, func() {
		w.leftAlone(t, b.testbed, func() *pod {
			b.install()
			s.web, s.batch = b.nomadPod("web"), b.nomadPod("batch")
			return s.web
		})
		for _, n := range b.nodes {
			n.start()
			n.waitSettled()
		}
		// If our device is among Cilium's, this step also waits until it has Cilium's programs.
		s.run("node ports", func(t *testing.T) { s.nodePorts(t, nodePorts) })
		s.run("pods", s.pods)
		s.run("calls from machines", s.machines)
		s.run("Services", s.services)
		s.run("policies of regular pods", s.regularPolicies)
		s.run("policies of pods on Nomad", s.nomadPolicies)
		s.run("doctor", s.doctor)
	}); lost+wrong > 0 {
		t.Errorf("the regular pods lost %d packets, and %d had a wrong source", lost, wrong)
	}
	s.run("Cilium restarts", s.ciliumRestarts)
	s.run("MTU of regular pods", s.sameMTU)
}

func (s *ciliumScene) run(name string, step func(*testing.T)) {
	outer := s.t
	defer func() { s.t = outer }()
	outer.Run(name, func(t *testing.T) {
		s.t = t
		step(t)
	})
}

// ciliumRestarts starts Cilium on a node that has our device and rules already.
func (s *ciliumScene) ciliumRestarts(t *testing.T) {
	s.restartCilium(s.nodes[0])
	late := s.regularPod(s.nodes[0], "late") // it waits until the agent has loaded its programs
	expectCaller(t, late.NS, s.web.address(), late.ip)
	s.pods(t)
	s.machines(t)
}

func (s *ciliumScene) sameMTU(t *testing.T) {
	for _, p := range []*pod{s.db, s.cache, s.regularPod(s.nodes[1], "last")} {
		if got := mtuOf(p); got != s.mtu {
			t.Errorf("%s: got %s, want %s as before the installation", p.Name, got, s.mtu)
		}
	}
}

// mtuOf returns the MTU of the pod's device, and those of its routes.
func mtuOf(p *pod) string {
	return fmt.Sprint(regexp.MustCompile(`mtu \d+`).FindAllString(p.Run("ip link show eth0")+p.Run("ip route"), -1))
}

const (
	callerPort = 8080
	// callerBytes go in each direction, so that a wrong MTU shows.
	callerBytes = 65536
)

func (p *pod) address() string { return fmt.Sprint(p.ip, ":", callerPort) }

// serveCallers answers the calls of callerSeen until the test ends.
func serveCallers(t *testing.T, ns *netlab.NS) {
	var l net.Listener
	ns.Must(func() (err error) { l, err = net.Listen("tcp4", fmt.Sprint(":", callerPort)); return err })
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				_ = c.SetDeadline(time.Now().Add(harness.Patient(5 * time.Second)))
				if _, err := io.CopyN(io.Discard, c, callerBytes); err == nil {
					_, _ = fmt.Fprintf(c, "%*s", callerBytes, c.RemoteAddr().(*net.TCPAddr).IP)
				}
			}()
		}
	}()
}

// dialOnce gives up before the kernel repeats the SYN.
func dialOnce(from *netlab.NS, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 900*time.Millisecond)
	defer cancel()
	return from.Dial(ctx, "tcp4", address)
}

// callerSeen calls a server of serveCallers, and returns the source address that the server sees.
func callerSeen(from *netlab.NS, address string) (netip.Addr, error) {
	c, err := dialOnce(from, address)
	if err != nil {
		return netip.Addr{}, err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(harness.Patient(5 * time.Second)))
	answer := make([]byte, callerBytes)
	if _, err = c.Write(answer); err == nil {
		_, err = io.ReadFull(c, answer)
	}
	if err != nil {
		return netip.Addr{}, err
	}
	return netip.ParseAddr(strings.TrimSpace(string(answer)))
}

// expectCaller waits until a call works. The server must see the source address, unless that is empty.
func expectCaller(t *testing.T, from *netlab.NS, address, source string) {
	t.Helper()
	var seen netip.Addr
	if err := harness.Poll(t.Context(), 20*time.Second, func() (err error) {
		seen, err = callerSeen(from, address)
		return err
	}); err != nil {
		t.Errorf("from %s to %s: %v", from.Name, address, err)
	} else if source != "" && seen.String() != source {
		t.Errorf("from %s to %s: got the source address %s, want %s", from.Name, address, seen, source)
	}
}

// expectDropped waits until a call gets no answer.
func expectDropped(t *testing.T, from *netlab.NS, address string) {
	t.Helper()
	eventually(t, "loss of calls from "+from.Name+" to "+address, 20*time.Second, func() bool {
		c, err := dialOnce(from, address)
		if err == nil {
			_ = c.Close()
		}
		return os.IsTimeout(err)
	})
}

func (h *host) overlayAddress() string {
	st, err := h.status()
	harness.Must(h.bed.t, err)
	return st.Own.Host.String()
}

func (s *ciliumScene) pods(t *testing.T) {
	all := []*pod{s.db, s.cache, s.web}
	for _, from := range all {
		for _, to := range all {
			expectCaller(t, from.NS, to.address(), from.ip)
		}
	}
	// Outside of the pod network, Cilium still masquerades.
	if seen, err := sourceSeen(s.db.NS, s.underlay, machineAddress, callerBytes); seen != s.db.host.ep.String() {
		t.Errorf("to the outside: got the source address %q, error %v, want %s", seen, err, s.db.host.ep)
	}
}

// machines calls as a pod with hostNetwork does, or an API server.
func (s *ciliumScene) machines(t *testing.T) {
	for _, n := range s.nodes {
		expectCaller(t, n.NS, s.web.address(), n.overlayAddress())
	}
	for _, p := range []*pod{s.db, s.cache} {
		expectCaller(t, s.client.NS, p.address(), s.client.overlayAddress())
	}
}

// expose creates a Service for a pod, and returns its address and its node port.
func (s *ciliumScene) expose(p *pod, kind corev1.ServiceType) (address string, nodePort int32) {
	service, err := s.records.Kube.CoreV1().Services(ciliumNamespace).Create(s.t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{GenerateName: p.Name + "-"},
		Spec: corev1.ServiceSpec{Type: kind, Selector: map[string]string{"app": p.Name},
			Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(callerPort)}}},
	}, metav1.CreateOptions{})
	harness.Must(s.t, err)
	return service.Spec.ClusterIP + ":80", service.Spec.Ports[0].NodePort
}

func (s *ciliumScene) services(t *testing.T) {
	db, _ := s.expose(s.db, corev1.ServiceTypeClusterIP)
	web, _ := s.expose(s.web, corev1.ServiceTypeClusterIP)
	expectCaller(t, s.web.NS, db, s.web.ip)
	expectCaller(t, s.client.NS, db, s.client.overlayAddress())
	for _, p := range []*pod{s.db, s.cache} {
		expectCaller(t, p.NS, web, p.ip)
		expectCaller(t, p.host.NS, web, p.host.overlayAddress())
	}
}

// nodePorts calls from a machine outside the cluster.
func (s *ciliumScene) nodePorts(t *testing.T, reachNomad bool) {
	_, web := s.expose(s.web, corev1.ServiceTypeNodePort)
	_, db := s.expose(s.db, corev1.ServiceTypeNodePort)
	for _, n := range s.nodes {
		expectCaller(t, s.underlay, fmt.Sprint(n.ep, ":", db), "")
		expectCaller(t, n.NS, fmt.Sprint(n.ep, ":", web), "")
		if reachNomad {
			expectCaller(t, s.underlay, fmt.Sprint(n.ep, ":", web), n.overlayAddress())
		} else {
			expectDropped(t, s.underlay, fmt.Sprint(n.ep, ":", web))
		}
	}
}

// policy creates a NetworkPolicy for a pod, which exists until the step ends.
func (s *ciliumScene) policy(name string, p *pod, rules string) {
	s.lab.Policy(ciliumNamespace, name, fmt.Sprintf("{podSelector: {matchLabels: {app: %s}}, %s}", p.Name, rules))
	s.t.Cleanup(func() { s.kubectl("delete networkpolicy -n " + ciliumNamespace + " " + name) })
}

// regularPolicies shows that Cilium knows a pod on Nomad only by its address.
func (s *ciliumScene) regularPolicies(t *testing.T) {
	// Cilium compiles its programs again after a change of the devices, and a policy waits for that. So does a new pod.
	s.regularPod(s.nodes[0], "after-compilation")
	const selectors = "[{podSelector: {matchLabels: {app: web}}}, {namespaceSelector: {}}]"
	s.policy("selectors", s.db, "ingress: [{from: "+selectors+"}], egress: [{to: "+selectors+"}]")
	expectDropped(t, s.web.NS, s.db.address())
	expectDropped(t, s.db.NS, s.web.address())
	expectCaller(t, s.cache.NS, s.db.address(), s.cache.ip)
	expectCaller(t, s.db.NS, s.cache.address(), s.db.ip)

	block := fmt.Sprintf("[{ipBlock: {cidr: %s}}]", s.settings.BurstCIDR)
	s.policy("block", s.db, "ingress: [{from: "+block+"}], egress: [{to: "+block+"}]")
	for _, p := range []*pod{s.web, s.batch} {
		expectCaller(t, p.NS, s.db.address(), p.ip)
		expectCaller(t, s.db.NS, p.address(), s.db.ip)
	}
	expectDropped(t, s.client.NS, s.db.address())
}

func (s *ciliumScene) nomadPolicies(t *testing.T) {
	const db = "[{podSelector: {matchLabels: {app: db}}}]"
	s.policy("web", s.web, "ingress: [{from: "+db+"}], egress: [{to: "+db+"}]")
	expectDropped(t, s.cache.NS, s.web.address())
	expectDropped(t, s.web.NS, s.cache.address())
	expectCaller(t, s.db.NS, s.web.address(), s.db.ip)
	expectCaller(t, s.web.NS, s.db.address(), s.web.ip)
}

func (s *ciliumScene) doctor(t *testing.T) {
	for _, n := range s.nodes {
		out, err := n.Try(program, "doctor", "--config", n.config, "--cni-conf-dir", "/run/host/etc/cni/net.d")

		if err != nil {
			t.Errorf("on %s: %v\n%s", n.Name, err, out)
		}
	}
}
