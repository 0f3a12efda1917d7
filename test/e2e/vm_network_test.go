package e2e

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// tapClass is the RuntimeClass of VMs whose guest has the address of the pod.
const tapClass = "nomad-vm-tap"

// q35Class is like [tapClass], with another machine type.
const q35Class = "nomad-vm-q35"

// addTapRuntime adds [tapClass] and [q35Class] to the runtimes of a virtual node.
func addTapRuntime(n *config.VirtualNode) {
	runtimes := map[string]translate.Runtime{
		tapClass: {Driver: "qemu", Config: map[string]any{translate.ConfigNetwork: translate.VMNetworkTap}},
		q35Class: {Driver: "qemu", Config: map[string]any{
			translate.ConfigNetwork: translate.VMNetworkTap, translate.ConfigMachineType: "q35",
		}},
	}
	maps.Copy(runtimes, n.Runtimes)
	n.Runtimes = runtimes
}

// createRuntimeClass creates a RuntimeClass for a runtime of the virtual node, unless it exists.
func createRuntimeClass(t *testing.T, k kubernetes.Interface, name string) {
	t.Helper()
	class := &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Handler: name}
	_, err := k.NodeV1().RuntimeClasses().Create(t.Context(), class, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}
}

// reserveAddress keeps other pods from getting the address of a pod that ends. All clusters of a machine share the
// position of CNI's host-local plugin, so it can give out a free address again at once.
func reserveAddress(t *testing.T, ip string) {
	t.Helper()
	for _, file := range []string{"/var/run/cni/nomad/" + ip, "/var/lib/cni/networks/nomad/" + ip} {
		if fileExists(file) {
			must(t, os.WriteFile(file, []byte(t.Name()), 0o600))
			t.Cleanup(func() { must(t, os.Remove(file)) })
			return
		}
	}
	t.Fatalf("host-local has no file for %s", ip)
}

// whoamiPort is the port of [whoami], in guests and containers. No pod spec lists it.
const whoamiPort = 9090

// whoami is a script that starts a web server. The server responds with the client's address.
const whoami = `mkdir -p /tmp/who/cgi-bin && cd /tmp/who && ` +
	`printf '#!/bin/sh\necho\necho $REMOTE_ADDR\n' >cgi-bin/who && chmod +x cgi-bin/who && ` +
	`httpd -p 0.0.0.0:9090 -h /tmp/who`

// whoamiRequest returns a script that sends a request to [whoami]. It does not use busybox's wget, because that is
// linked statically and resolves names with libraries that the guest does not have.
func whoamiRequest(host string) string {
	return fmt.Sprintf(`printf 'GET /cgi-bin/who HTTP/1.0\r\n\r\n' | nc -w 5 %s %d | tail -n 1`, host, whoamiPort)
}

// A guest with a tap device has the address of the pod. Others reach all its ports, and it sees their addresses. It
// uses the name servers of the pod. Probes and port-forward work. All this also holds after a crash and after a reboot.
//
//test:lane e2e-heavy
func TestVirtualMachineTap(t *testing.T) {
	t.Parallel()
	createRuntimeClass(t, kube, q35Class)
	ns := namespace(t, kube)
	resolver, clients := nameServerOf(t, cluster)
	peer := create(t, kube, ns, pod("peer", whoami+" && exec sleep 3600"))
	start := time.Now()
	p := create(t, kube, ns, vmPod("vm", restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.RuntimeClassName = new(q35Class)
		p.Spec.DNSPolicy = corev1.DNSNone
		c := &p.Spec.Containers[0]
		c.Ports = nil
		c.ReadinessProbe = &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 5, ProbeHandler: corev1.ProbeHandler{
			HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt32(8080)}}}
		c.LivenessProbe = &corev1.Probe{PeriodSeconds: 2, TimeoutSeconds: 5,
			FailureThreshold: int32(patient(time.Minute) / (2 * time.Second)),
			ProbeHandler: corev1.ProbeHandler{
				TCPSocket: &corev1.TCPSocketAction{Host: "127.0.0.1", Port: intstr.FromInt32(8080)}}}
		p.Spec.DNSConfig = &corev1.PodDNSConfig{
			Nameservers: []string{resolver, "2001:db8::1", "127.0.0.2"},
			Searches:    append([]string{"one.example", "two.example."}, longSearchList()[:30]...),
		}
	}))
	logConsoleOnFailure(t, p)
	peer = await(t, kube, peer, 60*time.Second, "ready", ready)
	p = await(t, kube, p, 120*time.Second, "ready", ready)
	t.Logf("the readiness probe, HTTP in the guest, succeeded after %.1f s", time.Since(start).Seconds())
	ip := p.Status.PodIP
	reserveAddress(t, ip)

	inGuest := func(script string) string {
		t.Helper()
		out, errOut, code := execIn(t, p, "c", nil, "sh", "-c", script)
		if code != 0 {
			t.Errorf("%s: exit code %d, stdout %q, stderr %q", script, code, out, errOut)
		}
		return out
	}
	check := func(what string, got, want string) {
		t.Helper()
		if strings.TrimSpace(got) != want {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
	}
	guestAgent := func() error {
		if _, errOut, code := execIn(t, p, "c", nil, "true"); code != 0 {
			return errors.New(errOut)
		}
		return nil
	}
	inPeer := func(script string) string {
		t.Helper()
		out, errOut, _ := execIn(t, peer, "c", nil, "sh", "-c", script)
		return out + errOut
	}
	const addresses = `ip -4 -o addr show scope global | awk '{sub("/.*", "", $4); print $4}'`
	eventually(t, 30*time.Second, "the guest agent responds", guestAgent)
	check("addresses in the guest", inGuest(addresses), ip)
	check("machine type", inGuest("grep -o Q35 /sys/class/dmi/id/product_name"), "Q35")
	check("name servers", inGuest("cat /etc/resolv.conf"), "search one.example two.example "+
		strings.Join(longSearchList()[:14], " ")+"\nnameserver "+resolver+"\nnameserver 127.0.0.2")
	inGuest(whoami)
	check("the client's address in the guest", inPeer(whoamiRequest(ip)), peer.Status.PodIP)
	check("the guest's address in the other pod", inGuest(whoamiRequest(peer.Status.PodIP)), ip)
	if out := inGuest("nslookup a.one.example " + resolver); !strings.Contains(out, "192.0.2.7") ||
		!slices.Contains(clients(), ip) {
		t.Errorf("got DNS response %q, want 192.0.2.7; got DNS clients %q, want %s", out, clients(), ip)
	}
	ws, old := dialers(t, p)
	for name, url := range map[string]string{"websocket": forwardWith(t, ws, 8080), "old": forwardWith(t, old, 8080)} {
		body, err := page(url)
		if !strings.Contains(body, "Hello from a VM pod") {
			t.Errorf("port-forward (%s): got page %q (error: %v)", name, body, err)
		}
	}

	// When the guest crashes, the VM restarts with the same address.
	before := status(p, "c").RestartCount
	_, _, _ = execIn(t, p, "c", nil, "sh", "-c", "(sleep 1; echo c >/proc/sysrq-trigger) >/dev/null 2>&1 &")
	p = await(t, kube, p, 90*time.Second, "restarted and ready", func(p *corev1.Pod) bool {
		return ready(p) && status(p, "c").RestartCount == before+1 && status(p, "c").State.Running != nil
	})
	check("podIP after a crash", p.Status.PodIP, ip)
	eventually(t, 30*time.Second, "the guest agent responds", guestAgent)
	check("addresses in the guest after a crash", inGuest(addresses), ip)
	inGuest(whoami)
	check("the client's address in the guest after a crash", inPeer(whoamiRequest(ip)), peer.Status.PodIP)

	// After a reboot, the guest requests the address by DHCP again.
	boots := strings.Count(logs(t, kube, p, &corev1.PodLogOptions{}), "demo-vm is up")
	_, _, _ = execIn(t, p, "c", nil, "sh", "-c", "(sleep 1; reboot) >/dev/null 2>&1 &")
	eventually(t, 90*time.Second, "the guest has rebooted and has its address", func() error {
		out := logs(t, kube, p, &corev1.PodLogOptions{})
		if n := strings.Count(out, "demo-vm is up"); n != boots+1 ||
			!strings.Contains(out[strings.LastIndex(out, "demo-vm is up"):], "address "+ip+"/") {
			return fmt.Errorf("got %d boots, want %d; log: %q", n, boots+1, out[max(0, len(out)-300):])
		}
		return nil
	})
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	if n := status(p, "c").RestartCount; n != before+1 {
		t.Errorf("got %d restarts, want %d", n, before+1)
	}
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 60*time.Second)
	awaitNoJob(t, nomad, jobID(cluster, p), 20*time.Second)
	eventually(t, 20*time.Second, "the client has nothing left of the pod's network", func() error {
		for _, list := range []string{
			"iptables-save", "ip -4 route show table all", "ip rule show", "nft list tables bridge", "ip link show",
		} {
			words := strings.Fields(list)
			out, err := exec.CommandContext(t.Context(), words[0], words[1:]...).CombinedOutput()
			if err != nil || strings.Contains(string(out), ip+"/") || strings.Contains(string(out), vmspec.Tap) ||
				strings.Contains(string(out), "nomad-kubelet-vm") {
				return fmt.Errorf("%s: %v\n%s", list, err, out)
			}
		}
		return nil
	})
}

// gRPC probes and host ports reach a guest with a tap device. The guest forwards the probe to a server of this test,
// which makes the pod ready and unready.
//
//test:lane e2e-long
func TestVirtualMachineTapGRPCProbe(t *testing.T) {
	t.Parallel()
	createRuntimeClass(t, kube, tapClass)
	ns := namespace(t, kube)
	const port = 9000
	hostPort := int32(slot.Port(0))
	address, health := healthServer(t)
	serverHost, serverPort, _ := net.SplitHostPort(address)
	p := create(t, kube, ns, vmPod("vm", func(p *corev1.Pod) {
		p.Spec.RuntimeClassName = new(tapClass)
		c := &p.Spec.Containers[0]
		c.Command = []string{"nc", "-ll", "-p", strconv.Itoa(port), "-e", "nc", serverHost, serverPort}
		c.Ports = []corev1.ContainerPort{{ContainerPort: 8080, HostPort: hostPort}}
		c.ReadinessProbe = &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 5, FailureThreshold: 1,
			ProbeHandler: corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: port, Service: new("shop")}}}
	}))
	p = await(t, kube, p, 120*time.Second, "running and not ready", func(p *corev1.Pod) bool {
		return status(p, "c").State.Running != nil && !ready(p)
	})
	if message := awaitEvent(t, kube, p, "Unhealthy"); !strings.Contains(message, "Readiness probe failed") {
		t.Errorf("got event %q, want a failed readiness probe", message)
	}
	health.SetServingStatus("shop", healthpb.HealthCheckResponse_SERVING)
	p = await(t, kube, p, 120*time.Second, "ready", ready)
	hostURL := fmt.Sprintf("http://%s:%d/", p.Status.HostIP, hostPort)
	if body, err := page(hostURL); !strings.Contains(body, "Hello from a VM pod") {
		t.Errorf("host port: got page %q (error: %v)", body, err)
	}
	health.SetServingStatus("shop", healthpb.HealthCheckResponse_NOT_SERVING)
	p = await(t, kube, p, 30*time.Second, "unready", func(p *corev1.Pod) bool { return !ready(p) })
	eventually(t, 20*time.Second, "kubectl events shows the response of the server", func() error {
		out := kubectl(t, "-n", ns, "events", "--for=pod/vm")
		if !strings.Contains(out, `service unhealthy (responded with "NOT_SERVING")`) {
			return errors.New(out)
		}
		return nil
	})
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 60*time.Second)
	if body, err := page(hostURL); err == nil {
		t.Errorf("the host port still responds after the pod was deleted: %q", body)
	}
}

// healthServer starts a server for gRPC health checks, at an address that pods can reach. At first it has no services.
func healthServer(t *testing.T) (address string, h *health.Server) {
	t.Helper()
	host, _, err := net.SplitHostPort(cluster.KubeletAddress())
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp4", net.JoinHostPort(host, "0"))
	if err != nil {
		t.Fatal(err)
	}
	s, h := grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(s, h)
	go func() { _ = s.Serve(l) }() // returns when the test ends
	t.Cleanup(s.Stop)
	return l.Addr().String(), h
}

// An annotation cannot select tap if the runtime has user. [TestVirtualMachineUserNetwork] has the reverse.
//
//test:lane e2e-heavy
func TestVirtualMachineNetworkAnnotation(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, vmPod("more", func(p *corev1.Pod) {
		p.Annotations[translate.AnnotationVMNetwork] = translate.VMNetworkTap
	}))
	p = await(t, kube, p, 20*time.Second, "failed", phase(corev1.PodFailed))
	if want := "config.network: tap"; !strings.Contains(p.Status.Message, want) {
		t.Errorf("got message %q, want it to contain %q", p.Status.Message, want)
	}
}

// page returns the body at a URL.
func page(url string) (string, error) {
	resp, err := (&http.Client{Timeout: patient(10 * time.Second)}).Get(url)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

// nameServerOf starts a DNS server that the pods of a cluster can reach. clients returns the addresses of its clients.
func nameServerOf(t *testing.T, c *devcluster.Cluster) (address string, clients func() []string) {
	t.Helper()
	address, _, err := net.SplitHostPort(c.KubeletAddress())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.ListenPacket("udp4", net.JoinHostPort(address, "53"))
	if err != nil {
		t.Fatal(err)
	}
	return address, serveNames(t, conn)
}

// serveNames answers for a.one.example until the test ends.
func serveNames(t *testing.T, conn net.PacketConn) (clients func() []string) {
	var mu sync.Mutex
	var seen []string
	s := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, m *dns.Msg) {
		host, _, _ := net.SplitHostPort(w.RemoteAddr().String())
		mu.Lock()
		seen = append(seen, host)
		mu.Unlock()
		r := new(dns.Msg).SetReply(m)
		if q := m.Question[0]; q.Name == "a.one.example." && q.Qtype == dns.TypeA {
			header := dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}
			r.Answer = []dns.RR{&dns.A{Hdr: header, A: net.IPv4(192, 0, 2, 7)}}
		}
		_ = w.WriteMsg(r) // after an error, the client retries
	})}
	go func() { _ = s.ActivateAndServe() }() // returns when the test ends
	t.Cleanup(func() { conn.Close() })
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(seen)
	}
}
