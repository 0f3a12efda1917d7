package network

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// services has Services that all lead to one pod.
type services struct {
	b      *testing.B
	kube   *kubernetes.Clientset
	client pod
	server pod
	port   int
	ips    []netip.Addr
}

// BenchmarkServices measures connections from a pod to Services, which kube-proxy implements with nftables. The
// baseline is a connection to the pod behind them.
func BenchmarkServices(b *testing.B) {
	requirePrograms(b, "kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd", "kube-proxy", "nft")
	bed := newTestbed(b)
	// kube-proxy runs in the underlay's namespace, so that is the node.
	here := &host{NS: bed.ns, bed: bed, dir: b.TempDir()}
	here.Must(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) })
	s := &services{b: b, kube: controlPlane(b, here)}
	near, far := netip.MustParsePrefix("10.77.1.0/25"), netip.MustParsePrefix("10.77.2.0/25")
	here.bridge("near0", near, underlayMTU)
	here.bridge("far0", far, underlayMTU)
	s.client, s.server = here.pod("near0", near, underlayMTU), here.pod("far0", far, underlayMTU)
	s.listen()
	var p50 []time.Duration
	for _, n := range []int{10, 1000, 10000} {
		s.grow(n)
		direct := s.connect(func() (netip.Addr, int) { return s.server.ip, s.port })
		service := s.connect(func() (netip.Addr, int) { return s.ips[rand.N(len(s.ips))], 80 })
		report.Add(fmt.Sprintf("%d Services: connect to a ClusterIP", n), quantiles(service),
			"connect to the pod: "+quantiles(direct))
		p50 = append(p50, figures.Quantile(service, 0.5))
	}
	// The time must not grow with the number of Services, apart from noise. With iptables it would grow many times.
	met := p50[2] <= p50[0]*3/2
	report.Goal(b, "10,000 Services compared with 10, p50", fmt.Sprintf("%.2f times", float64(p50[2])/float64(p50[0])), "",
		"at most 1.5 times", met)
}

// controlPlane starts the Kubernetes control plane, and kube-proxy on this machine.
func controlPlane(b *testing.B, here *host) *kubernetes.Clientset {
	b.Helper()
	c := harness.Up(b, devcluster.Options{NoDocker: true, NoNomad: true, NoNomadKubelet: true, Out: os.Stdout})
	log, err := os.Create(filepath.Join(here.dir, "kube-proxy.log"))
	must(b, err)
	cmd := exec.Command(filepath.Join(bin, "kube-proxy"), "--kubeconfig="+c.KubeconfigFile(), "--hostname-override=bench",
		"--proxy-mode=nftables",
		"--healthz-bind-address="+c.Slot.Address(0), "--metrics-bind-address="+c.Slot.Address(1),
		// The size of the kernel's connection table cannot be set in this namespace.
		"--conntrack-max-per-core=0", "--conntrack-min=0", "--conntrack-tcp-timeout-established=0",
		"--conntrack-tcp-timeout-close-wait=0")
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(b, here.Start(cmd))
	b.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // killed
		if out, err := os.ReadFile(log.Name()); err == nil && b.Failed() {
			b.Logf("kube-proxy:\n%s", out[max(0, len(out)-4000):])
		}
		_ = log.Close()
	})
	return c.Kube
}

// listen accepts connections in the server pod, and closes them.
func (s *services) listen() {
	var fd int
	s.server.Must(func() (err error) {
		if fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err != nil {
			return err
		}
		if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: s.server.ip.As4()}); err != nil {
			return err
		}
		name, err := unix.Getsockname(fd)
		if err != nil {
			return err
		}
		s.port = name.(*unix.SockaddrInet4).Port
		return unix.Listen(fd, 4096)
	})
	s.b.Cleanup(func() { _ = unix.Shutdown(fd, unix.SHUT_RDWR); _ = unix.Close(fd) })
	go func() {
		for {
			c, _, err := unix.Accept(fd)
			if err != nil {
				return
			}
			_ = unix.Close(c)
		}
	}()
}

// grow creates Services until there are n, and waits until kube-proxy has configured them.
func (s *services) grow(n int) {
	began := time.Now()
	ips := make([]netip.Addr, n)
	copy(ips, s.ips)
	var g errgroup.Group
	g.SetLimit(64)
	for i := len(s.ips); i < n; i++ {
		g.Go(func() (err error) {
			ips[i], err = s.create(i)
			return err
		})
	}
	must(s.b, g.Wait())
	s.ips = ips
	fmt.Printf("created %d Services in %s\n", n, time.Since(began).Round(time.Millisecond))
	began = time.Now()
	for _, ip := range []netip.Addr{ips[0], ips[n/2], ips[n-1]} {
		await(s.b, fmt.Sprintf("connection to %s, one of %d Services", ip, n), 5*time.Minute, func() bool {
			_, err := s.dial(ip, 80)
			return err == nil
		})
	}
	fmt.Printf("kube-proxy configured the first, the last and one between them %s later\n",
		time.Since(began).Round(time.Millisecond))
}

func (s *services) create(i int) (netip.Addr, error) {
	name, proto, port, ready := fmt.Sprint("s", i), corev1.ProtocolTCP, int32(s.port), true
	ctx := s.b.Context()
	svc, err := s.kube.CoreV1().Services("default").Create(ctx,
		&corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{
			Ports: []corev1.ServicePort{{Name: "p", Port: 80, TargetPort: intstr.FromInt32(port), Protocol: proto}},
		}}, metav1.CreateOptions{})
	if err != nil {
		return netip.Addr{}, err
	}
	_, err = s.kube.DiscoveryV1().EndpointSlices("default").Create(ctx, &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new("p"), Port: &port, Protocol: &proto}},
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{s.server.ip.String()},
			Conditions: discoveryv1.EndpointConditions{Ready: &ready}}},
	}, metav1.CreateOptions{})
	if err != nil {
		return netip.Addr{}, err
	}
	return netip.ParseAddr(svc.Spec.ClusterIP)
}

// connect measures connections to the addresses that to returns.
func (s *services) connect(to func() (netip.Addr, int)) []time.Duration {
	out := make([]time.Duration, *connections)
	for i := range out {
		took, err := s.dial(to())
		for errors.Is(err, unix.EINTR) { // Go preempts goroutines with signals
			took, err = s.dial(to())
		}
		must(s.b, err)
		out[i] = took
	}
	return out
}

// dial measures a connection with a blocking socket. It closes the connection with a reset, so that the port is free
// immediately.
func (s *services) dial(ip netip.Addr, port int) (took time.Duration, err error) {
	var fd int
	err = s.client.Do(func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		return err
	})
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	if err := unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}); err != nil {
		return 0, err
	}
	// This also limits the time of connect(2) (socket(7)).
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &unix.Timeval{Sec: 1}); err != nil {
		return 0, err
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	began := time.Now()
	for err = unix.EINTR; err == unix.EINTR; { // with a timeout, Go's own signals interrupt the call
		err = unix.Connect(fd, &unix.SockaddrInet4{Port: port, Addr: ip.As4()})
	}
	return time.Since(began), err
}
