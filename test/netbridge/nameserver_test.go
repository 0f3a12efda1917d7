package netbridge

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	ourServer   = dnsAddress + ":53"
	siteServer  = "192.168.101.1" // the name server of the machines
	serviceName = "web.default.svc.cluster.local."
	serviceIP   = "10.96.7.7"
	publicIP    = "198.51.100.7" // of all names in example.org, according to siteServer
)

// dnsBed has a Nomad client, and CoreDNS in a pod of a Kubernetes node.
type dnsBed struct {
	*testbed
	client       *host
	pod, coreDNS *netlab.NS
	// callers are a pod, the client itself, and a job on another bridge.
	callers []*netlab.NS
	// debian is a root directory with dnsmasq, systemd-resolved and ethtool.
	debian string
	// resolvConf is the /etc/resolv.conf of the agent.
	resolvConf string
}

//test:lane test-netbridge-short
func TestNameServer(t *testing.T) {
	b := newDNSBed(t)
	for _, s := range []struct {
		name string
		test func(*testing.T)
	}{
		{"beside other servers", b.besideOthers},
		{"a flow of a former server", b.keepsFlows},
		{"checksums", b.checksums},
		{"the problem dns", b.reportsProblem},
		{"firewalls", b.firewalls},
		{"the rules of CoreDNS", b.allNames},
		{"the cluster is unreachable", b.outage},
	} {
		t.Run(s.name, func(t *testing.T) { b.t = t; s.test(t) })
	}
	b.t = t
}

func newDNSBed(t *testing.T) *dnsBed {
	b := &dnsBed{testbed: newEmptyTestbed(t), resolvConf: tempFile(t, "nameserver "+siteServer)}
	netlab.RequireRoot(t, "coredns", "getent", "unshare")
	b.debian = debianPrograms(t, "name-servers",
		"?or(?exact-name(dnsmasq-base),?exact-name(systemd-resolved),?exact-name(ethtool))")

	node := b.host("k8s/k8s1", 1, 21)
	node.start()
	node.waitSettled()
	server := node.pod()
	b.coreDNS = server.NS
	b.startServers(t, node)
	b.settings.DNS.Servers = []netip.Addr{netip.MustParseAddr(server.ip)}
	b.set()

	b.client = b.host("nomad/nom1", 1, 11, func(c map[string]any) { c["dns"] = map[string]any{"address": dnsAddress} })
	b.client.as = withResolvConf(b.resolvConf)
	for _, rule := range []string{
		"-m conntrack --ctstate ESTABLISHED,RELATED", "-p udp --dport 53", "-p tcp --dport 53", "-p udp --dport 8473",
	} {
		b.client.Run("iptables -A INPUT -j ACCEPT " + rule)
	}
	b.client.Run("iptables -P INPUT DROP")
	b.client.Must(func() error { return os.WriteFile("/proc/sys/net/ipv4/icmp_ratemask", []byte("0"), 0) })
	b.restart()
	job := netlab.New(t, "job")
	netlab.Join(job, "eth0", b.client.NS, "job")
	b.client.Run("ip link add docker0 up type bridge")
	b.client.Run("ip link set job master docker0")
	b.client.Run("ip address add 172.17.0.1/16 dev docker0")
	b.client.Run("iptables -t nat -A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE")
	job.Run("ip address add 172.17.0.2/16 dev eth0")
	job.Run("ip route add default via 172.17.0.1")
	b.pod = b.client.pod().NS
	b.callers = []*netlab.NS{b.pod, b.client.NS, job}
	awaitAnswer(t, b.pod, ourServer, serviceName, serviceIP)
	return b
}

// debianPrograms unpacks packages into a directory of the cache, and returns it.
func debianPrograms(t *testing.T, name, packages string) string {
	get := exec.Command("flock", ".", harness.Root+"/tools/test/debian-program.sh", "bookworm", packages)
	get.Dir = filepath.Join(harness.Cache, name)
	harness.Must(t, os.MkdirAll(get.Dir, 0o755))
	if out, err := get.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return get.Dir
}

// startServers starts the machines' name server, that of a stub domain, and CoreDNS.
func (b *dnsBed) startServers(t *testing.T, node *host) {
	const stubServer = "192.168.102.1"
	background(t, b.underlay, b.dnsmasq("--bind-interfaces", "--listen-address="+siteServer, "--address=/#/",
		"--address=/example.org/"+publicIP)...)
	background(t, b.underlay, b.dnsmasq("--bind-interfaces", "--listen-address="+stubServer, "--address=/corp/10.1.1.1")...)
	node.flannel()
	// With --no-daemon, an idle TCP connection of CoreDNS would block dnsmasq.
	background(t, b.coreDNS, "coredns", "-conf", tempFile(t, `. {
		rewrite name exact shop.example.org `+serviceName+`
		hosts /dev/null {
			`+serviceIP+` `+serviceName+`
			10.2.2.2 pinned.example.org later.example.org
			ttl 1
			fallthrough
		}
		forward . `+siteServer+` {
			prefer_udp
		}
	}
	corp {
		forward . `+stubServer+` {
			prefer_udp
		}
	}`))
	awaitAnswer(t, b.coreDNS, "127.0.0.1:53", "db.corp.", "10.1.1.1")
	awaitAnswer(t, b.coreDNS, "127.0.0.1:53", "example.org.", publicIP)
}

func (b *dnsBed) restart() {
	b.client.kill()
	b.client.start()
	b.client.waitSettled()
}

func (b *dnsBed) dnsmasq(flags ...string) []string {
	return append([]string{b.debian + "/run", "usr/sbin/dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv",
		"--no-hosts"}, flags...)
}

// resolved runs systemd-resolved in its own root directory, so that it cannot change this machine's resolver.
func (b *dnsBed) resolved(setting string) []string {
	return []string{"unshare", "--mount", "sh", "-ec", `cd "$0"
		mkdir -p root; mount -t tmpfs -o mode=755 root root; cd root
		mkdir -p etc/systemd run/systemd
		for dir in ../usr ../lib* /dev /proc; do mkdir "${dir##*/}"; mount --rbind "$dir" "${dir##*/}"; done
		echo systemd-resolve:x:0:0::/: >etc/passwd
		printf '[Resolve]\nDNS=%s\nLLMNR=no\nMulticastDNS=no\n%s\n' "$1" "$2" >etc/systemd/resolved.conf
		SYSTEMD_LOG_TARGET=console exec chroot . /lib/systemd/systemd-resolved`, b.debian, siteServer, setting}
}

func withResolvConf(file string, command ...string) []string {
	return append([]string{"unshare", "--mount", "sh", "-ec", `mount --bind "$0" /etc/resolv.conf; exec "$@"`, file},
		command...)
}

func tempFile(t *testing.T, text string) string {
	file := t.TempDir() + "/file"
	harness.Must(t, os.WriteFile(file, []byte(text+"\n"), 0o644))
	return file
}

// background runs a command until stop is called, or the test ends.
func background(t *testing.T, ns *netlab.NS, command ...string) (stop func()) {
	var out strings.Builder
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = &out, &out
	harness.Must(t, ns.Start(cmd))
	stop = sync.OnceFunc(func() {
		_ = cmd.Process.Kill() // it may have ended
		if _ = cmd.Wait(); t.Failed() {
			t.Log(out.String())
		}
	})
	t.Cleanup(stop)
	return stop
}

// askOn returns the address of a name, or the code of an answer without one.
func askOn(c net.Conn, name string) (string, error) {
	client := dns.Client{Timeout: harness.Patient(5 * time.Second)}
	m, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: c})
	if err != nil {
		return "", err
	}
	if len(m.Answer) == 0 {
		return dns.RcodeToString[m.Rcode], nil
	}
	return dns.Field(m.Answer[0], 1), nil
}

func checkAnswerOn(c net.Conn, name, want string) error {
	if got, err := askOn(c, name); got != want {
		return errors.Join(err, fmt.Errorf("%s from %s: got %q, want %s", name, c.LocalAddr(), got, want))
	}
	return nil
}

// checkAnswer asks with UDP and with TCP.
func checkAnswer(t *testing.T, from *netlab.NS, server, name, want string) error {
	for _, network := range []string{"udp", "tcp"} {
		c, err := from.Dial(t.Context(), network, server)
		if err == nil {
			err = errors.Join(checkAnswerOn(c, name, want), c.Close())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func awaitAnswer(t *testing.T, from *netlab.NS, server, name, want string) {
	t.Helper()
	harness.Eventually(t, 20*time.Second, server+" answers", func() error { return checkAnswer(t, from, server, name, want) })
}

func (b *dnsBed) expect(t *testing.T, answers map[string]string) {
	t.Helper()
	for name, want := range answers {
		if err := checkAnswer(t, b.pod, ourServer, name, want); err != nil {
			t.Error(err)
		}
	}
}

// besideOthers starts each server after the agent, and then the agent after it. The agent also uses it for outside names.
func (b *dnsBed) besideOthers(t *testing.T) {
	use := func(server string) {
		harness.Must(b.t, os.WriteFile(b.resolvConf, []byte("nameserver "+server), 0o644))
	}
	defer func() { b.t = t; use(siteServer); b.restart() }()
	for name, other := range map[string]struct {
		address string
		command []string
	}{
		"dnsmasq":          {"127.0.0.1", b.dnsmasq("--server=" + siteServer)},
		"bind-interfaces":  {"127.0.0.1", b.dnsmasq("--server="+siteServer, "--bind-interfaces")},
		"bind-dynamic":     {"127.0.0.1", b.dnsmasq("--server="+siteServer, "--bind-dynamic")},
		"systemd-resolved": {"127.0.0.53", b.resolved("")},
		"on all addresses": {"127.0.0.1", b.resolved("DNSStubListener=no\nDNSStubListenerExtra=0.0.0.0")},
	} {
		t.Run(name, func(t *testing.T) {
			b.t = t
			bothAnswer := func() {
				t.Helper()
				awaitAnswer(t, b.client.NS, other.address+":53", "example.org.", publicIP)
				for _, from := range b.callers {
					harness.Must(t, checkAnswer(t, from, ourServer, serviceName, serviceIP))
				}
			}
			background(t, b.client.NS, other.command...)
			bothAnswer()
			b.client.kill()
			for _, from := range b.callers { // so that it asks its second server at once
				if err := checkAnswer(t, from, ourServer, serviceName, serviceIP); !errors.Is(err, syscall.ECONNREFUSED) {
					t.Errorf("without the agent: got %v, want a refusal", err)
				}
			}
			b.client.Run("nft delete table ip netbridge")
			use(other.address)
			b.restart()
			bothAnswer()
			b.expect(t, map[string]string{"example.org.": publicIP})
		})
	}
}

// keepsFlows has sockets that conntrack knows from a server on port 53, as after an upgrade of the agent.
func (b *dnsBed) keepsFlows(t *testing.T) {
	b.client.kill()
	b.client.Run("nft delete table ip netbridge")
	stop := background(t, b.client.NS, b.dnsmasq("--address=/#/")...)
	awaitAnswer(t, b.pod, ourServer, serviceName, "NXDOMAIN")
	var flows []net.Conn
	for _, from := range b.callers {
		c, err := from.Dial(t.Context(), "udp", ourServer)
		harness.Must(t, err)
		defer c.Close()
		harness.Must(t, checkAnswerOn(c, serviceName, "NXDOMAIN"))
		flows = append(flows, c)
	}
	stop()
	b.restart()
	for _, c := range flows {
		harness.Must(t, checkAnswerOn(c, serviceName, serviceIP))
	}
}

// checksums sends queries without a checksum, and with a complete one, as a VM does. On a veth device, the kernel
// otherwise neither computes nor checks it.
func (b *dnsBed) checksums(t *testing.T) {
	c, err := b.pod.Dial(t.Context(), "udp", ourServer)
	harness.Must(t, err)
	defer c.Close()
	raw, err := c.(*net.UDPConn).SyscallConn()
	harness.Must(t, err)
	harness.Must(t, raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_NO_CHECK, 1) }))
	harness.Must(t, errors.Join(err, checkAnswerOn(c, serviceName, serviceIP)))

	b.pod.Run(b.debian + "/run sbin/ethtool --offload eth0 tx off rx off")
	b.client.Run(b.debian + "/run sbin/ethtool --offload nbr0 tx off")
	b.expect(t, map[string]string{serviceName: serviceIP})
}

func (b *dnsBed) reportsProblem(t *testing.T) {
	await := func(want string) {
		t.Helper()
		b.client.Run("nft delete table ip netbridge") // the agent repairs that, and checks again
		b.client.waitFor("problem dns with "+want, func(st agent.Status) bool {
			return strings.Contains(st.Problems["dns"], want) && (want != "" || len(st.Problems) == 0)
		})
	}
	b.client.Run("iptables -I INPUT -d " + dnsAddress + " -j REJECT")
	await("does not answer")
	b.client.Run("iptables -D INPUT 1")
	await("")

	b.client.kill()
	stop := background(t, b.client.NS, b.dnsmasq("--port=293", "--address=/#/")...)
	awaitAnswer(t, b.pod, ourServer, serviceName, "NXDOMAIN")
	b.client.start()
	b.client.waitFor("problem dns", func(st agent.Status) bool { return strings.Contains(st.Problems["dns"], "in use") })
	stop()
	await("")

	b.client.Run("nft flush ruleset")
	awaitAnswer(t, b.pod, ourServer, serviceName, serviceIP)
}

// answersOfCoreDNS has a rewrite, an entry of hosts, a stub domain and a forwarded name.
var answersOfCoreDNS = map[string]string{
	"shop.example.org.": serviceIP, "pinned.example.org.": "10.2.2.2", "db.corp.": "10.1.1.1", "example.org.": publicIP,
}

func (b *dnsBed) allNames(t *testing.T) {
	b.expect(t, map[string]string{"shop.example.org.": publicIP, "pinned.example.org.": publicIP, "db.corp.": "NXDOMAIN"})
	b.settings.DNS.AllNames = true
	b.set()
	b.restart()
	awaitAnswer(t, b.pod, ourServer, "db.corp.", "10.1.1.1")
	b.expect(t, answersOfCoreDNS)
}

func (b *dnsBed) outage(t *testing.T) {
	file := tempFile(t, fmt.Sprintf("nameserver %s\noptions ndots:5\n"+
		"search default.svc.cluster.local svc.cluster.local cluster.local", dnsAddress))
	search := func(name string) string {
		out, _ := b.pod.Try(withResolvConf(file, "getent", "-s", "dns", "ahostsv4", name)...) // it fails without an answer
		return out
	}
	search("known.example.org")
	b.coreDNS.Run("iptables -A INPUT -j DROP")
	for name, resolves := range map[string]bool{"known.example.org": true, "first.example.org": false} {
		if out := search(name); strings.Contains(out, publicIP) != resolves {
			t.Errorf("%s: got %q", name, out)
		}
	}
	b.expect(t, answersOfCoreDNS)
	b.expect(t, map[string]string{"other.default.svc.cluster.local.": "SERVFAIL", "later.example.org.": "SERVFAIL"})
	b.client.waitSettled()
	b.coreDNS.Run("iptables -F INPUT")
	awaitAnswer(t, b.pod, ourServer, "later.example.org.", "10.2.2.2")
}
