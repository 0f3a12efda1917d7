package vm

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/guest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// linuxVM runs the demo VM, with a command, a disk at /data, and a root volume for its memory.
type linuxVM struct {
	*testVM
	qemu      *exec.Cmd
	stopAgent func()
}

// waitsForStop is the command of a [linuxVM].
const waitsForStop = `trap 'echo && echo bye >/dev/last; exit 7' TERM; touch /tmp/begun; while :; do sleep 1 & wait; done`

// bootLimit limits a wait that can include a boot. Beside other tests, an emulated Linux takes over a minute for that.
const bootLimit = 5 * time.Minute

// bootLinux starts a pod. programs is the directory of its agent.
func bootLinux(t *testing.T, claim, programs string) *linuxVM {
	t.Helper()
	need.Root(t)
	cache, err := filepath.Abs("../../.dev/test-cache")
	options := devcluster.Options{Dir: t.TempDir(), VMImage: true, VMCacheDir: cache, NoDocker: true}
	succeed(t, err, devcluster.Prerequisites(t.Context(), options, true, t.Output()))
	succeed(t, devcluster.BuildVMImage(t.Context(), cache))
	v := &linuxVM{testVM: newTestVM(t, claim)}
	v.programDir, v.record.Deadline = programs, func() time.Time { return time.Now().Add(time.Hour) }
	v.archive = v.path(vmspec.PodDisk)
	data := filepath.Join(claim, "data")
	process := &agentapi.Process{Words: words("sh", "-c", waitsForStop), Message: "/dev/last"}
	succeed(t, os.MkdirAll(v.path("local/.k8s"), 0o700), v.Prepare(t.Context(), suspendsIn(claim)),
		write(t, agentapi.Entry{Disk: data, Raw: true, SizeMB: 16}),
		write(t, agentapi.Entry{Disk: v.path(vmspec.SeedDisk), Label: "cidata"}, agentapi.Entry{}),
		write(t, agentapi.Entry{Disk: v.archive, Archive: true, SizeMB: 1, Process: process},
			file("mounts", "disk data data\nshow disks/data /data rw\n"), agentapi.Entry{}))
	args := rootArgs + memoryArgs + " -m 192 -device isa-debug-exit -serial file:console -append console=ttyS0" +
		" -kernel " + devcluster.VMCache(cache) + "/vmlinuz -initrd " + devcluster.VMCache(cache) + "/initrd" +
		" -chardev socket,id=exit,path=" + vmspec.ExitPort + asServer + ",logfile=" + vmspec.Exit +
		" -serial chardev:exit -qmp unix:" + vmspec.QMPMonitor + asServer
	for serial, file := range []string{vmspec.SeedDisk, vmspec.PodDisk, vmspec.State + "/data", guestapi.Disk} {
		args += fmt.Sprintf(" -drive if=none,format=raw,id=d%[1]d,file=%s -device virtio-blk-pci,drive=d%[1]d,serial=%[3]s",
			serial, file, []string{"seed", "pod", "data", guestapi.DiskSerial}[serial])
	}
	for i, port := range [][2]string{{vmspec.GuestAgent, "org.qemu.guest_agent.0"}, {guestapi.Socket, guestapi.Port}} {
		args += fmt.Sprintf(" -chardev socket,id=c%[1]d,path=%s -device virtio-serial-pci,id=s%[1]d"+
			" -device virtserialport,bus=s%[1]d.0,chardev=c%[1]d,name=%[3]s", i, port[0]+asServer, port[1])
	}
	v.qemu = launch(t, v.dir, args)
	t.Cleanup(func() {
		if v.stopAgent(); t.Failed() {
			console, _ := os.ReadFile(v.path("console"))
			t.Logf("console: %s", console[max(0, len(console)-1500):])
		}
	})
	v.startAgent()
	return v
}

// startAgent manages the VM like a new agent.
func (v *linuxVM) startAgent() {
	v.VM = v.otherAgent().VM
	ctx, cancel := context.WithCancel(v.t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); v.Run(ctx, true) }()
	v.stopAgent = func() { cancel(); <-ended }
}

// sh returns the output of a script, and its exit code unless that is 0.
func (v *linuxVM) sh(script string) string {
	ctx, cancel := context.WithTimeout(v.t.Context(), time.Minute)
	defer cancel()
	var out bytes.Buffer
	if code, err := v.Exec(ctx, []string{"sh", "-c", script}, nil, &out, &out); code != 0 || err != nil {
		fmt.Fprint(&out, code, err)
	}
	return out.String()
}

func (v *linuxVM) await(script string) {
	v.t.Helper()
	waitAtMost(v.t, bootLimit, script, func() bool { return v.sh(script) == "" })
}

func (v *linuxVM) want(script, want string) {
	v.t.Helper()
	if got := v.sh(script); got != want {
		v.t.Fatalf("%s: got %q, want %q", script, got, want)
	}
}

// awaitEvent skips the events before one that has the text.
func (v *linuxVM) awaitEvent(text string) {
	v.t.Helper()
	waitAtMost(v.t, bootLimit, "event "+text, func() bool {
		return len(v.events) > 0 && strings.Contains(<-v.events, text)
	})
}

func (v *linuxVM) awaitConsole(line string) {
	v.t.Helper()
	waitUntil(v.t, "the console has "+line, func() bool {
		console, _ := os.ReadFile(v.path("console"))
		return bytes.Contains(console, []byte(line+"\r\n"))
	})
}

// firstWrite is a writer that gets a value.
type firstWrite chan struct{}

func (w firstWrite) Write(p []byte) (int, error) {
	if len(w) == 0 {
		w <- struct{}{}
	}
	return len(p), nil
}

// flood keeps both directions of the port full, and returns a function that waits for the exit code.
func (v *linuxVM) flood() (code func() int) {
	zeros, err := os.Open("/dev/zero")
	succeed(v.t, err)
	flows, ended := make(firstWrite, 1), make(chan int, 1)
	go func(v *VM, ctx context.Context) {
		defer zeros.Close()
		code, _ := v.Exec(ctx, []string{"cat"}, zeros, flows, io.Discard)
		ended <- code
	}(v.VM, v.t.Context())
	waitUntil(v.t, "output", func() bool { return len(flows) > 0 })
	return func() int { waitUntil(v.t, "the end of cat", func() bool { return len(ended) > 0 }); return <-ended }
}

// wantEnd waits until the command has ended after its stop signal.
func (v *linuxVM) wantEnd() {
	v.t.Helper()
	defer time.AfterFunc(time.Minute, func() { _ = v.qemu.Process.Kill() }).Stop()
	_ = v.qemu.Wait()
	report, _, err := readReport(v.path(vmspec.Exit))
	if code := v.qemu.ProcessState.ExitCode(); code != 7 || report != "7\nbye\n" || err != nil {
		v.t.Fatalf("got exit code %d and report %q (error: %v)", code, report, err)
	}
}

// writes is a script that ends when /data is thawed.
const writes = "echo >>/data/file"

// The guest program outlasts whatever happens to the two ends of its port, with data on the way.
func TestGuestProgram(t *testing.T) {
	need.Root(t)
	t.Parallel()
	programs := t.TempDir()
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", programs, "../../cmd/"+shipped.Guest)
	build.Stderr = t.Output()
	succeed(t, build.Run())
	v := bootLinux(t, t.TempDir(), programs)
	v.awaitEvent("GuestProgram:")
	v.await("test -e /tmp/begun")
	v.want("rm /etc/agent; killall -q qemu-ga; stty -a </dev/ttyS1 2>&1 | grep -o -e -cstopb", "-cstopb\n")

	t.Log("a freeze ends on request, and after its limit")
	thaw, err := v.takenOver(t.Context()).guest.Freeze(t.Context(), time.Hour)
	succeed(t, err)
	v.want("("+writes+") >/dev/null 2>&1 & sleep 1; ls /data", "")
	succeed(t, thaw())
	v.await("test -e /data/file")
	thaw, err = v.takenOver(t.Context()).guest.Freeze(t.Context(), 2*time.Second)
	if err == nil { // on a slow machine, it can lapse before
		v.want(writes, "")
		err = thaw()
	}
	if !strings.Contains(fmt.Sprint(err), "thawed after 2s") {
		t.Errorf("got error %v after the limit", err)
	}

	for name, end := range map[string]func(){
		"the agent restarts":  func() { v.stopAgent(); v.startAgent() },
		"the program crashes": func() { v.sh("kill -9 $PPID") },
	} {
		t.Log(name)
		thaw, err := v.takenOver(t.Context()).guest.Freeze(t.Context(), time.Hour)
		succeed(t, err)
		code := v.flood()
		end()
		if code() != exitCannotRun || thaw() == nil {
			t.Error("a request has succeeded without its session")
		}
		v.want(writes, "")
		v.await("! pidof cat")
	}

	t.Log("a command waits for the next program, as during a reboot")
	v.want("(sleep 1; kill -STOP $PPID; echo stopped >/dev/console; sleep 1; kill -9 $PPID) >/dev/null 2>&1 &", "")
	v.awaitConsole("stopped")
	got := v.sh("echo ran")
	if got != "ran\n" && !strings.Contains(got, guest.ErrNoResponse.Error()) { // on a slow machine
		t.Errorf("got %q", got)
	}
	v.await("true")

	t.Log("the guest resumes on a client without the program, and keeps its own")
	code := v.flood()
	succeed(t, v.Stop(t.Context(), true))
	v.awaitEvent(reasonSuspended)
	_, _ = v.qemu.Wait(), code()
	v.stopAgent()
	v = bootLinux(t, v.claim, t.TempDir())
	v.awaitEvent(reasonResumed)
	var out bytes.Buffer
	if code, err := v.ExecInTerminal(t.Context(), []string{"tty"}, nil, &out, nil); out.String() != "/dev/pts/0\r\n" {
		t.Fatalf("got %q, exit code %d and error %v", out.String(), code, err)
	}
	waitUntil(t, "the guest has the files", func() bool { return !safefile.Exists(outdatedMark(v.archive)) })

	t.Log("the command gets its signal, and ends while the agent is down")
	v.want(`kill -STOP $(cat /dev/nomad-kubelet/pid)`, "") // SIGTERM stays pending
	succeed(t, v.Stop(t.Context(), false))
	v.await(`grep -q 'ShdPnd:.*4...$' /proc/$(cat /dev/nomad-kubelet/pid)/status`)
	v.want(`(sleep 2; kill -CONT $(cat /dev/nomad-kubelet/pid); until [ -e /dev/nomad-kubelet/report ]; do sleep 1; done
		echo waiting >/dev/console) >/dev/null 2>&1 &`, "")
	v.stopAgent()
	v.awaitConsole("waiting")
	v.startAgent()
	v.wantEnd()
}

// Without the guest program, a VM has qemu-guest-agent and the serial port.
func TestWithoutGuestProgram(t *testing.T) {
	t.Parallel()
	v := bootLinux(t, t.TempDir(), t.TempDir())
	v.wantEvent(shipped.Guest + " is missing. Run client-setup")
	v.await("test -e /tmp/begun")
	v.wantEvent("GuestAgent")
	_, err := v.ExecInTerminal(t.Context(), []string{"tty"}, nil, io.Discard, nil)
	if !strings.Contains(fmt.Sprint(err), "a terminal needs the guest program") {
		t.Errorf("got error %v for a terminal", err)
	}

	t.Log("a frozen guest agent refuses commands, like that of Rocky Linux")
	thaw, err := v.takenOver(t.Context()).guest.Freeze(t.Context(), time.Hour)
	succeed(t, err)
	succeed(t, thaw())
	v.want(writes, "")
	killed, err := net.Dial("unix", v.path(vmspec.GuestAgent)) // as an agent that is then killed
	succeed(t, err, os.WriteFile(v.path(vmspec.GuestAgent+".frozen"), nil, 0o600))
	_, err = fmt.Fprintln(killed, `{"execute":"guest-fsfreeze-freeze"}`)
	succeed(t, err, json.NewDecoder(killed).Decode(new(any)), killed.Close())
	_, refused := v.Probe(t.Context(), []string{"id"}, io.Discard)
	if code, err := v.Probe(t.Context(), []string{"true"}, io.Discard); code != 0 || err != nil || refused == nil {
		t.Errorf("got exit code %d and error %v for vm-ready, and error %v for another probe", code, err, refused)
	}

	t.Log("the next agent thaws the guest")
	v.stopAgent()
	v.startAgent()
	v.await(writes)

	t.Log("the command can write after a logout on the console")
	v.await(`exec 5>/dev/ttyS0 2>&-; kill -9 $(ps -o pid,args | awk '$2 == "-/bin/sh" { print $1 }'); sleep 1; ! echo >&5`)
	succeed(t, v.Stop(t.Context(), false))
	v.wantEnd()
}

func TestSignalNumber(t *testing.T) {
	for name, want := range map[string]int{"USR1": 10, "CLD": 17, "RTMIN": 34, "RTMIN+3": 37, "RTMAX-1": 63} {
		if got := signalNumber(name); got != want {
			t.Errorf("%s: got %d, want %d", name, got, want)
		}
	}
}
