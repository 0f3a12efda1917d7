package wireguard

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/overlaytest"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/wireguard/userspace"
)

const serveEnv = "NETBRIDGE_TEST_SERVES"

// TestMain serves a device if a test has started this binary with serveEnv.
func TestMain(m *testing.M) {
	if name := os.Getenv(serveEnv); name != "" {
		fmt.Fprintln(os.Stderr, userspace.Run(context.Background(), name, hclog.Default()))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// device is unique, because all namespaces share the sockets in /var/run/wireguard.
var device = fmt.Sprint("nbt", os.Getpid())

func host(t *testing.T) (*overlaytest.Host, *Backend) {
	t.Helper()
	need.File(t, "/dev/net/tun")
	n := overlaytest.NewHost(t)
	private, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		t.Fatal(err)
	}
	var b *Backend
	n.Must(func() (err error) {
		cfg := Config{Name: device, Key: private, Port: port, Endpoint: overlaytest.Endpoint, Host: overlaytest.Addr}
		b, err = New(cfg, hclog.NewNullLogger())
		return err
	})
	return n, b
}

// serve starts a process that serves the device.
func serve(t *testing.T, n *overlaytest.Host) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), serveEnv+"="+device)
	if err := n.Start(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { kill(cmd) })
	for limit := time.Now().Add(10 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		if _, err := n.Try("ip", "link", "show", device); err == nil {
			return cmd
		}
		if time.Now().After(limit) {
			t.Fatal("no device")
		}
	}
}

func kill(cmd *exec.Cmd) {
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	_ = os.Remove("/var/run/wireguard/" + device + ".sock")
}

func TestTheDeviceGetsThere(t *testing.T) {
	n, b := host(t)
	g := overlaytest.Goal()
	var err error
	n.Must(func() error {
		_, err = b.Ensure(g)
		return nil
	})
	if err != nil && !strings.Contains(err.Error(), "run netbridge wireguard --device "+device) {
		t.Error("without WireGuard in the kernel or a process:", err)
	}
	if err == nil {
		t.Skip("this kernel has WireGuard")
	}
	serve(t, n)
	c := n.Ensure(b, g)
	if !c.Device || c.Set != 2+5+1 || c.Removed != 0 {
		t.Errorf("%+v", c)
	}
	n.ExpectOutput(map[string]string{
		"mtu 1440":          "ip link show " + device,
		"inet 10.78.0.9/32": "ip addr show " + device,
		"10.77.1.0/25 via 10.78.0.1 dev " + device + " proto 76 onlink": "ip route",
		"unreachable 10.77.0.0/16 proto 76":                             "ip route",
	})
	client, err := wgctrl.New()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	d, err := client.Device(device)
	if err != nil || d.PrivateKey != b.cfg.Key || d.ListenPort != port || len(d.Peers) != 2 {
		t.Errorf("%+v %v", d, err)
	}
	if c := n.Ensure(b, g); c.Any() || c.Repeat {
		t.Errorf("a second time changes %+v", c)
	}
	if d, err := client.Device(device); err != nil || d.Peers[0].PersistentKeepaliveInterval != firstKeepalive {
		t.Errorf("the second time sets no keepalive: %+v %v", d, err)
	}
	// After a restart, the agent keeps the existing state.
	var again *Backend
	n.Must(func() (err error) {
		again, err = New(b.cfg, hclog.NewNullLogger())
		return err
	})
	if c := n.Ensure(again, g); c.Any() {
		t.Errorf("adoption changes %+v", c)
	}
	n.ExpectNoDrift(again, g)

	one := overlaytest.Goal()
	one.Peers = one.Peers[:1]
	one.Prune = false
	if c := n.Ensure(b, one); c.Any() {
		t.Errorf("without a complete list: %+v", c)
	}
	one.Prune = true
	if c := n.Ensure(b, one); c.Removed != 3+1 || c.Set != 0 {
		t.Errorf("%+v", c)
	}
	if d, err = client.Device(device); err != nil || len(d.Peers) != 1 || d.Peers[0].PublicKey != key(1) {
		t.Errorf("%+v %v", d, err)
	}
	if out := n.Run("ip route"); strings.Contains(out, "10.78.0.2") {
		t.Error(out)
	}
}

// The backend reports when a process ends and another one starts, and uses the new one.
func TestAnotherProcess(t *testing.T) {
	n, b := host(t)
	cmd := serve(t, n)
	n.Ensure(b, overlaytest.Goal())
	events := n.Watch(b)
	_ = cmd.Process.Kill()
	events.Await("device was removed")
	_ = cmd.Wait()
	began := time.Now()
	again := exec.Command(os.Args[0])
	again.Env = append(os.Environ(), serveEnv+"="+device)
	if err := n.Start(again); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { kill(again) })
	events.Await("device was set down")
	if c := n.Ensure(b, overlaytest.Goal()); !c.Device {
		t.Errorf("%+v", c)
	}
	n.ExpectNoDrift(b, overlaytest.Goal())
	t.Logf("restored %s after the start", time.Since(began))
	// A second process for the same device fails.
	second := exec.Command(os.Args[0])
	second.Env = again.Env
	var out []byte
	n.Must(func() error { out, _ = second.CombinedOutput(); return nil })
	if !strings.Contains(string(out), "in use") {
		t.Errorf("%s", out)
	}
}

func TestADeviceOfSomebodyElse(t *testing.T) {
	n, b := host(t)
	for _, kind := range []string{"bridge", "vxlan id 20034 dstport 8473"} {
		n.Run("ip link add " + device + " type " + kind)
		if err := n.EnsureError(b, overlaytest.Goal()); !strings.Contains(err.Error(), "of another program") {
			t.Error(err)
		}
		n.Run("ip link del " + device)
	}
	// A tun device without a process.
	n.Run("ip tuntap add " + device + " mode tun")
	if err := n.EnsureError(b, overlaytest.Goal()); !strings.Contains(err.Error(), "WireGuard does not respond") {
		t.Error(err)
	}
}

func TestManyPeers(t *testing.T) {
	n, b := host(t)
	serve(t, n)
	g := overlaytest.Many(1000)
	began := time.Now()
	c := n.Ensure(b, g)
	first := time.Since(began)
	began = time.Now()
	if c := n.Ensure(b, g); c.Any() {
		t.Errorf("%+v", c)
	}
	t.Logf("%d changes in %s, adopted in %s", c.Set, first, time.Since(began))
}
