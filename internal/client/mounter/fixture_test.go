package mounter

import (
	"context"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

const testDriver = "bind.test"

// client is a Nomad client with a plugin that binds local directories. It has the faults that a good plugin lacks. The
// tests in test/e2e use a real server.
type client struct {
	csi.UnimplementedNodeServer
	csi.UnimplementedIdentityServer
	*Manager
	t      *testing.T
	dir    string
	kill   func()
	server *grpc.Server
	can    []csi.NodeServiceCapability_RPC_Type
	// instead has a func(context.Context) error that replaces a call, by a name such as "Stage".
	instead sync.Map

	seen          sync.Mutex
	calls, events []string
	published     *csi.NodePublishVolumeRequest
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func newClient(t *testing.T, can ...csi.NodeServiceCapability_RPC_Type) *client {
	need.Root(t)
	dir, err := os.MkdirTemp("", "m") // short, for the socket
	must(t, err, unix.Mount("tmpfs", dir, "tmpfs", 0, ""), unix.Mount("", dir, "", unix.MS_PRIVATE, ""))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH), os.Remove(dir)) })
	c := &client{t: t, dir: dir, can: append(can, csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME)}
	must(t, os.MkdirAll(c.path("plugins", testDriver), 0o700))
	l, err := net.Listen("unix", c.path("plugins", testDriver, podmount.SocketName))
	must(t, err)
	c.server = grpc.NewServer(grpc.UnaryInterceptor(c.intercept))
	csi.RegisterNodeServer(c.server, c)
	csi.RegisterIdentityServer(c.server, c)
	go c.server.Serve(l)
	t.Cleanup(c.server.Stop)
	c.startAgent()
	return c
}

func (c *client) path(names ...string) string { return filepath.Join(c.dir, filepath.Join(names...)) }

func (c *client) note(list *[]string, entry string) {
	c.seen.Lock()
	defer c.seen.Unlock()
	*list = append(*list, entry)
}

func (c *client) text(list *[]string) string {
	c.seen.Lock()
	defer c.seen.Unlock()
	return strings.Join(*list, " ")
}

func (c *client) startAgent() {
	m := &Manager{
		Allocations: c.path("alloc"), States: mountdirs.States(c.path("run")), Plugins: Plugins(c.path("plugins")),
		Interval: 100 * time.Millisecond, Changed: func(string) {}, Log: hclog.NewNullLogger(),
		Warn:  func(_, reason, message string) { c.note(&c.events, reason+": "+message) },
		Local: func(_ context.Context, name string) (string, error) { return c.path("server", name), nil },
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.Manager, c.kill = m, func() { m.mu.Lock(); cancel(); m.mu.Unlock() } // no state is written afterwards
	c.t.Cleanup(c.kill)
	must(c.t, m.Start(ctx))
}

func (c *client) intercept(ctx context.Context, in any, i *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	name, ofVolume := strings.CutSuffix(strings.TrimPrefix(path.Base(i.FullMethod), "Node"), "Volume")
	if f, ok := c.instead.Load(name); ok {
		return &csi.NodeStageVolumeResponse{}, f.(func(context.Context) error)(ctx) // all responses are empty
	}
	out, err := next(ctx, in)
	if ofVolume && err == nil {
		c.note(&c.calls, name)
	}
	return out, err
}

func (*client) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: testDriver}, nil
}

func (*client) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (c *client) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (
	*csi.NodeGetCapabilitiesResponse, error) {
	out := &csi.NodeGetCapabilitiesResponse{}
	for _, kind := range c.can {
		rpc := &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: kind}}
		out.Capabilities = append(out.Capabilities, &csi.NodeServiceCapability{Type: rpc})
	}
	return out, nil
}

func bind(from, to string) error {
	if mounted, err := mountdirs.IsMount(to); mounted || makeMountPoint(to) != nil {
		return err
	}
	return unix.Mount(from, to, "", unix.MS_BIND, "")
}

func unbind(at string) error {
	if mounted, err := mountdirs.IsMount(at); !mounted {
		return err
	}
	return unix.Unmount(at, unix.MNT_DETACH)
}

func (c *client) NodeStageVolume(_ context.Context, r *csi.NodeStageVolumeRequest) (
	*csi.NodeStageVolumeResponse, error) {
	return nil, bind(c.path("server", r.VolumeId), r.StagingTargetPath)
}

func (c *client) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (
	*csi.NodePublishVolumeResponse, error) {
	c.seen.Lock()
	defer c.seen.Unlock()
	c.published = r
	return nil, bind(r.StagingTargetPath, r.TargetPath)
}

func (*client) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (
	*csi.NodeUnpublishVolumeResponse, error) {
	return nil, unbind(r.TargetPath)
}

func (*client) NodeUnstageVolume(_ context.Context, r *csi.NodeUnstageVolumeRequest) (
	*csi.NodeUnstageVolumeResponse, error) {
	return nil, unbind(r.StagingTargetPath)
}

// newVolume returns a volume with the file "f".
func (c *client) newVolume(handle string) podmount.Volume {
	must(c.t, os.MkdirAll(c.path("server", handle), 0o755), os.WriteFile(c.path("server", handle, "f"), nil, 0o600))
	source := &podmount.CSI{Driver: testDriver, Handle: handle}
	return podmount.Volume{ID: source.ID(), Name: handle, CSI: source}
}

// ask requests volumes for a pod, whose allocation has the same name. The pod "vm" is a VM.
func (c *client) ask(pod string, volumes ...podmount.Volume) {
	c.t.Helper()
	must(c.t, os.MkdirAll(c.path("alloc", pod), 0o700),
		c.Set(pod, podmount.Request{Pod: pod, Volumes: volumes, VM: pod == "vm"}))
}

// mount waits until a pod has a volume, and returns its directory.
func (c *client) mount(pod string, v podmount.Volume) string {
	c.t.Helper()
	c.ask(pod, v)
	c.until(pod+" is ready", func() bool { return c.States.Ready(pod) })
	return c.root.Target(pod, v.ID)
}

func (c *client) unmount(pod string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	must(c.t, c.Unmount(ctx, pod))
}

func (c *client) until(what string, is func() bool) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); !is(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatalf("timeout: %s; calls: %s; events: %s", what, c.text(&c.calls), c.text(&c.events))
		}
	}
}

// waits checks that a pod is held back with an event.
func (c *client) waits(pod, event string) {
	c.t.Helper()
	if c.until(event, func() bool { return strings.Contains(c.text(&c.events), event) }); c.States.Ready(pod) {
		c.t.Fatalf("pod %s is ready", pod)
	}
}

func (c *client) wantCalls(want string) {
	c.t.Helper()
	if got := c.text(&c.calls); got != want {
		c.t.Errorf("got the calls %q, want %q", got, want)
	}
}

func (c *client) wantNothingLeft() {
	c.t.Helper()
	dirs, _ := filepath.Glob(filepath.Join(string(c.root), "*", "*"))
	states, _ := filepath.Glob(c.path("run", "*"))
	if left := slices.Concat(dirs, states); len(left) > 0 {
		c.t.Errorf("left: %v", left)
	}
}

// groupOf fails the test unless a directory has the file "f".
func (c *client) groupOf(dir string) uint32 {
	c.t.Helper()
	var st unix.Stat_t
	must(c.t, unix.Stat(filepath.Join(dir, "f"), &st))
	return st.Gid
}
