//test:lane test-vm-pods
package e2e

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// firewallImage has busybox and both kinds of iptables from this machine.
const firewallImage = `cd "$1"; mkdir bin run tmp; chmod 755 .; cp "$2" bin/busybox
	for name in $(bin/busybox --list | grep -vx 'busybox\|modprobe'); do ln -s busybox bin/$name; done
	for kind in legacy nft; do
		cp $(which xtables-$kind-multi) bin; for name in iptables ip6tables; do ln -s xtables-$kind-multi bin/$name-$kind; done
	done
	extensions=$(ls /usr/lib/*/xtables/*)
	cp -L --parents $(ldd bin/xtables* $extensions | grep -o '[[:space:]]/[^ ]*' | sort -u) $extensions .
	tar -c . | docker import -c 'ENV PATH=/bin' - "$3"`

// meshRules sends each connection to port 8080 to the proxy, except for the proxy's own.
const meshRules = `set -e; for tables in ip6tables-legacy iptables-legacy; do
		$tables -t nat -A PREROUTING -p tcp -m multiport --dports 8080,8081 -j REDIRECT --to-ports 4143
		$tables -t nat -A OUTPUT -m owner --uid-owner 2102 -j RETURN
		$tables -t nat -A OUTPUT -p tcp --dport 8080 -j REDIRECT --to-ports 4143
	done`

// linuxRules has what meshes use beyond gVisor, for a port without traffic.
const linuxRules = `
	for tables in iptables-legacy ip6tables-legacy iptables-nft ip6tables-nft; do
		$tables -t mangle -A PREROUTING -p tcp --dport 9 -m conntrack --ctstate NEW -j TPROXY --on-port 4143 --tproxy-mark 1
		$tables -t mangle -A OUTPUT -p tcp --dport 9 -m mark --mark 1 -m comment --comment mesh -j CONNMARK --save-mark
		$tables -t raw -A OUTPUT -p udp --dport 9 -m owner --gid-owner 2102 -j CT --zone 1
		$tables -t nat -A OUTPUT -p tcp -m multiport --dports 7,9 -j REDIRECT --to-ports 4143
	done
	mkdir -p /dev/net; mknod /dev/net/tun c 10 200; tunctl -t vpn`

func adding(capabilities ...corev1.Capability) *corev1.SecurityContext {
	return &corev1.SecurityContext{Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}, Add: capabilities}}
}

// The init container of a mesh redirects the pod's connections. Only who adds a right has it, and only in the pod.
func TestKernelFirewall(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	busybox, err := devcluster.StaticBusybox()
	must(t, err)
	tools := ns + ":1"
	t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), tools) })
	onClientMachine(t, firewallImage, t.TempDir(), busybox, tools)
	p := pod("p", "nc -ll -p 8080 -e echo app & "+idle, ownKernel)
	rules, proxy := container("rules", meshRules), sidecarContainer("proxy", "nc -ll -p 4143 -e echo proxy & "+idle)
	rules.Image, rules.SecurityContext = tools, adding("NET_ADMIN", "NET_RAW", "MKNOD")
	proxy.SecurityContext = &corev1.SecurityContext{RunAsUser: new(int64(2102))}
	if *vmPods {
		rules.Command[len(rules.Command)-1] += linuxRules
		p.Spec.SecurityContext = &corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{
			{Name: "net.ipv4.tcp_notsent_lowat", Value: "16384"}, {Name: "net.netfilter.nf_conntrack_max", Value: "5000"},
		}}
	}
	p.Spec.InitContainers = []corev1.Container{rules, proxy}
	p = await(t, kube, create(t, kube, ns, p), kernelStart, "ready or failed", func(p *corev1.Pod) bool {
		return ready(p) || p.Status.Phase == corev1.PodFailed
	})
	if !ready(p) {
		t.Fatalf("the rules have failed: %s", logs(t, kube, p, &corev1.PodLogOptions{Container: "rules"}))
	}
	awaitShell(t, p, "c", "nc 127.0.0.1 8080", "proxy\n")
	awaitShell(t, p, "proxy", "nc 127.0.0.1 8080", "app\n")
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(p.Status.PodIP, "8080"), time.Minute)
	must(t, err)
	defer conn.Close()
	if got, err := io.ReadAll(conn); string(got) != "proxy\n" {
		t.Errorf("a caller from outside got %q and the error %v", got, err)
	}
	if *vmPods {
		awaitShell(t, p, "c", "cd /proc/sys/net; cat ipv4/tcp_notsent_lowat netfilter/nf_conntrack_max", "16384\n5000\n")
	} else {
		awaitEventWith(t, kube, p, "Approximated", "gVisor has only iptables-legacy")
		awaitShell(t, p, "c", "ping -c 1 127.0.0.1 2>&1 | grep -c denied", "1\n")
	}

	// A raw socket reaches the client, but only with the pod's address. In gVisor, the match owner would drop its packets.
	l, err := net.ListenPacket("ip4:icmp", "0.0.0.0")
	must(t, err)
	defer l.Close()
	debug(t, kube, p, "debug", "", "iptables-legacy -t nat -F; echo $? >/tmp/code; "+idle, func(c *corev1.EphemeralContainer) {
		c.Image, c.SecurityContext = tools, adding("NET_ADMIN", "NET_RAW")
	})
	await(t, kube, p, kernelStart, "debugged", ephemeralRunning("debug"))
	awaitShell(t, p, "debug", "cat /tmp/code", "0\n")
	other := p.Status.PodIP[:strings.LastIndexByte(p.Status.PodIP, '.')] + ".252"
	out, errOut, _ := execIn(t, p, "debug", nil, "sh", "-c", `to=$(ip route | awk '/^default/ { print $3 }')
		send() { ping -c 1 -W 1 -I $1 $to; }
		send $0; ip address add $1/32 dev eth0; send $1; send $0`, p.Status.PodIP, other)
	if strings.Count(out, "1 packets transmitted") != 3 || strings.Count(out, "1 packets received") != 2 {
		t.Fatalf("want three packets and two answers, got %q and the errors %q", out, errOut)
	}
	must(t, l.SetReadDeadline(time.Now().Add(time.Minute)))
	for own := 0; own < 2; {
		_, sender, err := l.ReadFrom(make([]byte, 1500))
		must(t, err)
		switch sender.String() {
		case p.Status.PodIP:
			own++
		case other:
			t.Errorf("the pod has sent a packet from %s", other)
		}
	}
}

// A session of port-forward outlives a server's reset, and an upload to a server that has closed. It ends with the pod.
func TestForwardAfterReset(t *testing.T) {
	withEachRuntime(t, func(t *testing.T, ns string, runtime option) {
		p := pod("p", `nc -ll -p 8080 -e sh -c 'echo hello; sleep 0.3' & `+idle, runtime)
		p = await(t, kube, create(t, kube, ns, p), kernelStart, "ready", ready)
		awaitShell(t, p, "c", "nc 127.0.0.1 8080", "hello\n")
		overWebsocket, overSPDY := dialers(t, p)
		urls := []string{forwardWith(t, overWebsocket, 8080), forwardWith(t, overSPDY, 8080)}
		for _, url := range urls {
			for _, unread := range []int{10, 10 << 20, 0} {
				conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
				must(t, err)
				defer conn.Close()
				must(t, conn.SetDeadline(time.Now().Add(patient(time.Minute))))
				_, err = io.ReadFull(conn, make([]byte, len("hello\n")))
				must(t, err)
				_, _ = conn.Write(make([]byte, unread)) // these fail after a reset
				_, _ = io.Copy(io.Discard, conn)
			}
		}
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, kernelStart)
		for _, url := range urls {
			eventually(t, 10*time.Second, "the session has ended", func() error {
				conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
				if err != nil {
					return nil
				}
				return errors.Join(errors.New("it still listens"), conn.Close())
			})
		}
	})
}
