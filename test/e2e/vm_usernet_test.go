package e2e

import (
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// probedPort is the only port that a [userVM] lists.
	probedPort = "5432"
	// podResolver is the name server of a [userVM], in the pod's network namespace.
	podResolver = "127.0.0.7"
	// lastLines is more than a pipe holds.
	lastLines = 15000
)

// userVM is the demo VM in qemu's user network.
type userVM struct {
	*corev1.Pod
	qemu int
}

// In the user network, probes and callers get the guest's answers, and not qemu's. The VM keeps that network and its
// memory when its next pod would get tap.
//
//test:lane e2e-heavy
func TestVirtualMachineUserNetwork(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createRuntimeClass(t, kube, tapClass)
	createClaim(t, ns, newClaim("root", "64Mi"))
	p := create(t, kube, ns, vmPod("user", suspending, withTCPProbe, func(p *corev1.Pod) {
		p.Annotations[translate.AnnotationVMNetwork] = translate.VMNetworkUser
	}))
	logConsoleOnFailure(t, p)
	eventually(t, 3*time.Minute, "the guest has booted", func() error {
		if p = await(t, kube, p, time.Minute, "running", phase(corev1.PodRunning)); ready(p) {
			t.Fatal("the pod is ready before its server has started")
		}
		_, err := findEvent(t, kube, p, "GuestProgram", "")
		return err
	})
	vm := userVM{p, pidOf(t, qemuOf(t, p))}
	awaitEventWith(t, kube, p, "Unhealthy", "dial tcp "+vm.address()+": connect: connection refused")
	t.Run("name servers", vm.testNameServers)
	t.Run("probes", vm.testProbes)
	t.Run("callers", vm.testCallers)

	state := readBoot + "; ip -4 -o addr show scope global | grep -o 10.0.2.15/"
	before := inGuest(t, p, state)
	deleteVM(t, p)
	p = create(t, kube, ns, vmPod("tap", suspending, withTCPProbe, func(p *corev1.Pod) {
		c, unlisted := &p.Spec.Containers[0], intstr.FromInt32(8080)
		c.StartupProbe = &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 5, FailureThreshold: 1000,
			ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: unlisted}}}
		c.ReadinessProbe.TCPSocket = &corev1.TCPSocketAction{Host: "localhost", Port: unlisted}
	}))
	p = await(t, kube, p, 2*time.Minute, "ready", ready)
	awaitEvent(t, kube, p, "NetworkKept")
	if got := inGuest(t, p, state); got != before {
		t.Errorf("the resumed guest: got %q, want %q", got, before)
	}
	ws, _ := dialers(t, p)
	if body, err := page(forwardWith(t, ws, 8080)); !strings.Contains(body, "Hello from a VM pod") {
		t.Errorf("port-forward to a port that is not listed: got page %q (error: %v)", body, err)
	}
	t.Run("output after a logout", userVM{Pod: p}.testLastOutput)
}

func withTCPProbe(p *corev1.Pod) {
	c, port := &p.Spec.Containers[0], intstr.Parse(probedPort)
	c.Command = []string{"sh", "-c", fmt.Sprint("echo first; touch /tmp/begun; until [ -e /tmp/end ]; do sleep 1; done; ",
		"sleep 1d & seq ", lastLines, " && printf last")}
	c.Ports = []corev1.ContainerPort{{ContainerPort: port.IntVal}, {ContainerPort: port.IntVal, Name: "twice"}}
	c.ReadinessProbe = &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 3, FailureThreshold: 1,
		ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: port}}}
	p.Spec.RuntimeClassName, p.Spec.DNSPolicy = new(tapClass), corev1.DNSNone
	p.Spec.DNSConfig = &corev1.PodDNSConfig{Nameservers: []string{"2001:db8::1", podResolver}, Searches: longSearchList()}
}

// longSearchList is more than the demo's guest takes by DHCP.
func longSearchList() (domains []string) {
	for i := range 32 {
		domains = append(domains, fmt.Sprintf("department-%02d.one.example", i))
	}
	return domains
}

func (vm userVM) address() string { return net.JoinHostPort(vm.Status.PodIP, probedPort) }

func (vm userVM) awaitReady(t *testing.T, want bool, when string) {
	t.Helper()
	await(t, kube, vm.Pod, 30*time.Second, fmt.Sprintf("ready: %v, %s", want, when),
		func(p *corev1.Pod) bool { return ready(p) == want })
}

// serve runs a program for each connection to the probed port.
func (vm userVM) serve(t *testing.T, program string) {
	t.Helper()
	inGuest(t, vm.Pod, "setsid nc -ll -p "+probedPort+" -e "+program+" >/dev/null 2>&1 </dev/null & echo $! >/tmp/pid")
	vm.awaitReady(t, true, "with the server "+program)
}

func (vm userVM) testNameServers(t *testing.T) {
	want := "search " + strings.Join(longSearchList()[:15], " ") + "\nnameserver 10.0.2.3"
	if got := inGuest(t, vm.Pod, "cat /etc/resolv.conf"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	network, err := netdial.Open(fmt.Sprintf("/proc/%d/ns/net", vm.qemu))
	must(t, err)
	defer network.Close()
	var conn net.PacketConn
	must(t, network.Do(func() (err error) { conn, err = net.ListenPacket("udp4", podResolver+":53"); return err }))
	serveNames(t, conn)
	if got := inGuest(t, vm.Pod, "nslookup -type=a a.one.example"); !strings.Contains(got, "192.0.2.7") {
		t.Errorf("got %q, want the answer of the pod's name server", got)
	}
}

func (vm userVM) testProbes(t *testing.T) {
	vm.serve(t, "true") // closes at once
	inGuest(t, vm.Pod, "kill $(cat /tmp/pid)")
	vm.awaitReady(t, false, "after the server's end")
	vm.serve(t, "wc -c") // is silent
	inGuest(t, vm.Pod, "ip route add "+vm.Status.PodIP+" dev lo")
	vm.awaitReady(t, false, "while the guest drops its answers")
	inGuest(t, vm.Pod, "ip route del "+vm.Status.PodIP+" dev lo")
	vm.awaitReady(t, true, "when it answers again")
}

func (vm userVM) testCallers(t *testing.T) {
	dial := func() *net.TCPConn {
		conn, err := net.DialTimeout("tcp", vm.address(), patient(10*time.Second))
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		must(t, conn.SetDeadline(time.Now().Add(patient(time.Minute))))
		return conn.(*net.TCPConn)
	}
	conn := dial()
	_, err := conn.Write(make([]byte, 300_000))
	must(t, err)
	must(t, conn.CloseWrite())
	if got, err := io.ReadAll(conn); string(got) != "300000\n" {
		t.Errorf("after a half-close: got %q (error: %v)", got, err)
	}
	limits, err := os.ReadFile(fmt.Sprintf("/proc/%d/limits", vm.qemu))
	must(t, err)
	if files := regexp.MustCompile(`open files +(\d+) +(\d+)`).FindStringSubmatch(string(limits)); files[1] != files[2] {
		t.Errorf("qemu may open %s of %s files", files[1], files[2])
	}
	must(t, syscall.Kill(vm.qemu, syscall.SIGSTOP))
	defer syscall.Kill(vm.qemu, syscall.SIGCONT)
	vm.awaitReady(t, false, "while qemu hangs")
	for range 20 { // they must all fit into qemu's backlog
		dial()
	}
}

// testLastOutput ends the shell on the console, which hangs that up, and then lets the command end.
func (vm userVM) testLastOutput(t *testing.T) {
	inGuest(t, vm.Pod, `until [ -e /tmp/begun ]; do sleep 1; done
		shell() { ps -o pid,args | awk '$2 == "-/bin/sh" { print $1 }' | grep .; }
		exec 5>/dev/ttyS0; kill -9 $(shell) || exit; while echo >&5; do sleep 1; done
		until grep -q '(sh) S' /proc/$(shell)/stat; do sleep 1; done`)
	_, _, _ = execIn(t, vm.Pod, "c", nil, "touch", "/tmp/end") // the VM can end first
	await(t, kube, vm.Pod, 2*time.Minute, "succeeded", phase(corev1.PodSucceeded))
	var want strings.Builder
	for i := range lastLines {
		fmt.Fprintln(&want, i+1)
	}
	eventually(t, 20*time.Second, "the log has all output", func() error {
		got := strings.ReplaceAll(logs(t, kube, vm.Pod, &corev1.PodLogOptions{}), "\r", "")
		if !strings.Contains(got, want.String()+"last") {
			return fmt.Errorf("got %d bytes: %.300q ... %q", len(got), got, got[max(0, len(got)-300):])
		}
		return nil
	})
}
