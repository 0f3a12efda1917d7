package usernet

import (
	"context"
	"errors"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// This qemu has no QMP, like a VM of the first definition. TestVirtualMachineUserNetwork has a guest that runs.
func TestPausedGuest(t *testing.T) {
	netlab.RequireRoot(t, "ip", "ss")
	need.Programs(t, "qemu-system-x86_64")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	pod, socket := netlab.New(t, "pod"), t.TempDir()+"/monitor"
	qemu := exec.CommandContext(ctx, "sh", "-c", `ulimit -Sn 100; exec "$0" "$@"`, "qemu-system-x86_64", "-S",
		"-nodefaults", "-display", "none", "-monitor", "unix:"+socket+",server=on,wait=off",
		"-netdev", "user,id=net0,hostfwd=tcp::80-:80", "-device", "e1000,netdev=net0,romfile=")
	qemu.Stderr = t.Output()
	pod.Must(qemu.Start)
	defer func() { cancel(); _ = qemu.Wait() }()
	in, err := netdial.Open(pod.Path())
	f := Of(qemu.Args, monitor.Text(socket).UserNetwork())
	var files unix.Rlimit
	if err := errors.Join(err, f.RaiseBacklogs(ctx, qemu.Process.Pid), RaiseDescriptors(qemu.Process.Pid),
		unix.Prlimit(qemu.Process.Pid, unix.RLIMIT_NOFILE, nil, &files)); err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	if backlog := strings.Fields(pod.Run("ss -Hltn"))[2]; backlog == "1" || files.Cur != files.Max {
		t.Errorf("got a backlog of %s, and %+v descriptors", backlog, files)
	}

	for _, to := range []string{"127.0.0.1:80", "127.0.0.1:81"} {
		short, cancel := context.WithTimeout(ctx, time.Second)
		conn, err := f.Dial(short, in, netip.MustParseAddrPort(to))
		if err == nil {
			err = conn.Accepted(short)
			conn.Close()
		}
		if err == nil || short.Err() == nil {
			t.Errorf("%s: got %v, want a timeout", to, err)
		}
		cancel()
	}
	isAdded := func(s monitor.Socket) bool { return s.State == monitor.Listening && s.Address != "*:80" }
	for all, err := f.qemu.Sockets(ctx); err != nil || slices.ContainsFunc(all, isAdded); all, err = f.qemu.Sockets(ctx) {
		if !timeutil.Sleep(ctx, 100*time.Millisecond) {
			t.Fatalf("a listener is left: %v (error: %v)", all, err)
		}
	}
}
