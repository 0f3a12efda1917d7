package vm

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The guests of this file are boot sectors, which start at once. These are their steps, in machine code.

// outByte is: mov dx, port; mov al, value; out dx, al.
func outByte(port uint16, value byte) []byte {
	return []byte{0xba, byte(port), byte(port >> 8), 0xb0, value, 0xee}
}

// awaitBit is: mov dx, port; again: in al, dx; test al, bit; jz again.
func awaitBit(port uint16, bit byte) []byte {
	return []byte{0xba, byte(port), byte(port >> 8), 0xec, 0xa8, bit, 0x74, 0xfb}
}

func reports(code byte) []byte { return slices.Concat(outByte(0x2f8, code), outByte(0x2f8, '\n')) }

var (
	listens     = outByte(0x2fb, 0x07)
	awaitsAgent = awaitBit(0x2fd, 1)
	// enablesButton is: mov dx, 0x602; mov ax, 0x100; out dx, ax.
	enablesButton = []byte{0xba, 0x02, 0x06, 0xb8, 0x00, 0x01, 0xef}
	// awaitsButton is: mov dx, 0x600; again: in ax, dx; test ah, 1; jz again.
	awaitsButton = []byte{0xba, 0x00, 0x06, 0xed, 0xf6, 0xc4, 0x01, 0x74, 0xfa}
	// powersOff is: mov dx, 0x604; mov ax, 0x2000; out dx, ax.
	powersOff = []byte{0xba, 0x04, 0x06, 0xb8, 0x00, 0x20, 0xef}
	reboots   = outByte(0xcf9, 0x06)
	panics    = outByte(0x505, 1)
	// floods is: mov dx, 0x2f8; mov cx, 20000; again: mov al, cl; out dx, al; loop again.
	floods = []byte{0xba, 0xf8, 0x02, 0xb9, 0x20, 0x4e, 0x88, 0xc8, 0xee, 0xe2, 0xfb}
	// halts is: again: hlt; jmp again.
	halts = []byte{0xf4, 0xeb, 0xfd}
	// isUp writes to the console. The test then acts.
	isUp = outByte(0x3f8, '!')
)

// qemu exits with 0 only if the guest has reported that code.
func TestEnds(t *testing.T) {
	stop, kill := (*VM).shutDown, (*VM).Kill
	for name, tc := range map[string]struct {
		guest [][]byte
		// act is called after isUp, and before the agent supervises the command.
		act    func(*VM, context.Context) error
		code   int
		report string
	}{
		"success after the signal": {[][]byte{listens, isUp, awaitsAgent, reports('0'), powersOff}, stop, 0, "0\n"},
		"failure after the signal": {[][]byte{listens, isUp, awaitsAgent, reports('3'), powersOff}, stop, 3, "3\n"},
		"poweroff":                 {[][]byte{listens, isUp, awaitsAgent, powersOff}, stop, 143, ""},
		"panic":                    {[][]byte{listens, isUp, awaitsAgent, panics}, stop, 1, ""},
		"reboot after the end":     {[][]byte{listens, isUp, awaitsAgent, reports('3'), reboots}, stop, 3, "3\n"},
		"kill":                     {[][]byte{listens, isUp}, kill, 137, ""},
		"stop before the command": {
			[][]byte{enablesButton, isUp, awaitsButton, listens, awaitsAgent, reports('5'), powersOff}, stop, 5, "5\n"},
		"old script is stopped":          {[][]byte{enablesButton, isUp, awaitsButton, powersOff}, stop, 143, ""},
		"old script fails without agent": {[][]byte{reports('6'), isUp, awaitsAgent, powersOff}, nil, 7, "6\n"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			v, qemu := bootSector(ctx, t, slices.Concat(append(tc.guest, halts)...))
			if tc.act != nil {
				if err := tc.act(v, ctx); err != nil {
					t.Fatal(err)
				}
			}
			go v.process.Load().supervisor.run()
			_ = qemu.Wait()
			report, _, err := readReport(v.path(vmspec.Exit))
			if code := qemu.ProcessState.ExitCode(); code != tc.code || report != tc.report || err != nil {
				t.Errorf("got exit code %d and report %q (error: %v), want %d and %q", code, report, err, tc.code, tc.report)
			}
		})
	}
}

// A report stays exact although the agent reads nothing from the port, and the file does not keep the excess.
func TestLongReport(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	v, qemu := bootSector(ctx, t, slices.Concat(listens, isUp, awaitsAgent, floods, halts))
	defer func() { cancel(); _ = qemu.Wait() }()
	go v.process.Load().supervisor.run()
	if err := v.shutDown(ctx); err != nil {
		t.Fatal(err)
	}
	want := make([]byte, maxReport)
	for i := range want {
		want[i] = byte(20000 - i)
	}
	for got := []byte{}; !slices.Equal(got, want); got, _ = os.ReadFile(v.path(vmspec.Exit)) {
		if !timeutil.Sleep(ctx, 50*time.Millisecond) {
			t.Fatalf("got %d bytes, want the first %d that the guest has sent", len(got), len(want))
		}
	}
}

func commandVM(t *testing.T) *VM {
	t.Helper()
	dir := taskDir(t)
	v, err := New(dir, dir, testRecord(t), func() (string, error) { return filepath.Join(dir, "log"), nil },
		hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	v.command.exists.Store(true)
	v.process.Store(v.newProcess(t.Context(), &qemuproc.Process{}))
	return v
}

// bootSector runs a guest until its step isUp.
func bootSector(ctx context.Context, t *testing.T, code []byte) (*VM, *exec.Cmd) {
	t.Helper()
	needProgram(t, "qemu-system-x86_64", "qemu-system-x86")
	v, disk := commandVM(t), make([]byte, 1<<20)
	copy(disk, code)
	disk[510], disk[511] = 0x55, 0xaa
	if err := os.WriteFile(v.path("boot.img"), disk, 0o600); err != nil {
		t.Fatal(err)
	}
	const server = ",server=on,wait=off"
	qemu := exec.CommandContext(ctx, "qemu-system-x86_64", "-machine", "pc,accel=tcg", "-m", "16", "-display", "none",
		"-nodefaults", "-drive", "file=boot.img,format=raw,if=ide", "-device", "isa-debug-exit",
		"-device", "pvpanic", "-action", "panic=exit-failure", "-serial", "stdio",
		"-chardev", "socket,id=exit,path="+vmspec.ExitPort+server+",logfile="+vmspec.Exit, "-serial", "chardev:exit",
		"-qmp", "unix:"+vmspec.QMPMonitor+server, "-monitor", "unix:"+vmspec.Monitor+server)
	qemu.Dir, qemu.Stderr = v.dir, os.Stderr
	console, err := qemu.StdoutPipe()
	if err == nil {
		err = qemu.Start()
	}
	if err == nil {
		_, err = console.Read(make([]byte, 1))
	}
	if err != nil {
		t.Fatal(err)
	}
	return v, qemu
}

// A command is interrupted if Nomad stops it, unless it has ended or the agent was first.
func TestInterrupted(t *testing.T) {
	for name, tc := range map[string]struct {
		before func(*VM) error
		want   bool
	}{
		"running": {func(*VM) error { return nil }, true},
		"ended":   {func(v *VM) error { return os.WriteFile(v.path(vmspec.Exit), []byte("0\n"), 0o600) }, false},
		"stopped": {func(v *VM) error { return v.record.Dir.MarkStopping(v.record.Name, v.socketID()) }, false},
	} {
		v := commandVM(t)
		err := errors.Join(os.WriteFile(v.path(vmspec.Start), nil, 0o600), tc.before(v), v.markInterrupted())
		var run podruns.Run
		for _, id := range []string{v.socketID(), "next"} {
			run.Start(id, 0, time.Now())
			err = errors.Join(err, v.endRun(&run))
		}
		if err != nil || run.Ends[0].Interrupted != tc.want || run.Ends[1].Interrupted {
			t.Errorf("%s: got %+v (error: %v)", name, run.Ends, err)
		}
	}
}
