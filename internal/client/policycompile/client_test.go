package policycompile_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/clientlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

func TestIngressRulesHoldAgainstTheClient(t *testing.T) {
	l, address := clientlab.New(t), netip.MustParseAddr("10.1.0.2")
	pod := l.Pod(2)
	l.Listen(pod, 80, 81, 5353)
	l.Forward("10.96.0.7:80", "10.1.0.2:80", clientlab.Uplink+":8080", "10.1.0.2:80", "10.96.0.10:53", "10.1.0.2:5353")
	ways := map[string]clientlab.Way{
		"direct": {To: "10.1.0.2:80"}, "service": {To: "10.96.0.7:80"}, "host-port": {To: clientlab.Uplink + ":8080"},
		"from-uplink": {From: clientlab.Uplink, To: "10.1.0.2:80"}, "from-overlay": {From: clientlab.Overlay, To: "10.1.0.2:80"},
		"from-dns": {From: clientlab.NameServer, To: "10.1.0.2:80"}, "other-port": {To: "10.1.0.2:81"},
		"dns": {To: "10.96.0.10:53"}, "broadcast": {To: "10.1.0.255:80"},
	}
	const port80, closed = "direct service host-port from-uplink from-overlay from-dns", `{policyTypes: [Ingress]}`
	l.Expect(l.Client, ways, port80+" other-port dns broadcast")
	admit := func(rule string) string { return `{policyTypes: [Ingress], ingress: [` + rule + `]}` }
	for _, c := range []struct{ policy, want string }{
		{"", port80 + " other-port dns"},
		{closed, ""},
		{admit(`{from: [{podSelector: {}}]}`), ""},
		{admit(`{from: [{ipBlock: {cidr: 10.2.0.0/20}}], ports: [{protocol: UDP, port: 80}]}`), port80},
		{admit(`{from: [{ipBlock: {cidr: 10.2.0.0/20, except: [10.2.0.2/32]}}]}`), ""},
		{admit(`{from: [{ipBlock: {cidr: 169.254.0.0/16}}]}`), "from-dns"},
		{`{policyTypes: [Egress]}`, port80 + " other-port dns"},
	} {
		t.Log("policy:", c.policy)
		l.Enforce(c.policy, policytable.Exempt)
		l.Expect(l.Client, ways, c.want)
	}
	l.Enforce(closed, policytable.Exempt, address) // the pod is the cluster's DNS
	l.Expect(l.Client, ways, "dns")

	// The pod gets answers from its client, and its probes need no rule.
	l.Serve(l.Client, 80)
	l.Connect(pod, clientlab.Gateway+":80")
	l.Serve(pod, 80)
	l.Connect(pod, "10.1.0.2:80")

	l.Enforce("", policytable.Exempt)
	l.Client.Must(func() error { return policytable.Isolate(clientlab.Bridge, address) })
	l.Expect(l.Client, ways, "")
}

// BenchmarkNewConnection compares the time of a new connection to a pod with and without the chains for the client and
// for untrusted pods. The two clients take turns. Run it as root, with -benchtime=20000x.
func BenchmarkNewConnection(b *testing.B) {
	for _, caller := range []string{"client", "pod", "machine"} {
		b.Run("from-"+caller, func(b *testing.B) {
			var callers [2]*netlab.NS
			var servers [2]int
			for i := range callers {
				l := clientlab.New(b)
				callers[i] = map[string]*netlab.NS{"client": l.Client, "pod": l.Pod(3), "machine": l.World}[caller]
				l.Pod(2).Must(func() (err error) { servers[i], err = listen(); return err })
				defer unix.Close(servers[i])
				l.Enforce(`{policyTypes: [Ingress], ingress: [{ports: [{port: 80}], from: [{podSelector: {}},
					{ipBlock: {cidr: 10.2.0.0/20}}, {ipBlock: {cidr: `+clientlab.Neighbour+`/32}}]}]}`, policytable.Exempt)
				if i == 0 {
					l.Client.Run("nft delete chain ip " + policytable.Name + " sent")
					l.Client.Run("nft delete chain ip " + policytable.Name + " releasing")
				}
			}
			const batch = 50
			var times [2][]time.Duration
			for n := range 2 * (b.N/batch + 1) {
				callers[n%2].Must(func() (err error) {
					began := time.Now()
					for i := 0; i < batch && err == nil; i++ {
						err = connect(servers[n%2])
					}
					times[n%2] = append(times[n%2], time.Since(began)/batch)
					return err
				})
			}
			median := func(all []time.Duration) float64 { return float64(slices.Sorted(slices.Values(all))[len(all)/2]) }
			b.ReportMetric(median(times[0]), "ns-without")
			b.ReportMetric(median(times[1]), "ns/op")
			b.ReportMetric(median(times[1])/median(times[0]), "ratio")
		})
	}
}

var server = &unix.SockaddrInet4{Addr: [4]byte{10, 1, 0, 2}, Port: 80}

func listen() (fd int, err error) {
	if fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0); err == nil {
		err = unix.Bind(fd, server)
	}
	if err == nil {
		err = unix.Listen(fd, 10)
	}
	return fd, err
}

// connect opens, accepts and resets a connection. It needs no second thread, whose wake-up would hide the rules' time.
func connect(listener int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for err = unix.Connect(fd, server); err == unix.EINTR; {
		err = unix.Connect(fd, server)
	}
	if err != nil {
		return err
	}
	accepted, _, err := unix.Accept(listener)
	if err != nil {
		return err
	}
	defer unix.Close(accepted)
	return unix.SetsockoptLinger(accepted, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
}
