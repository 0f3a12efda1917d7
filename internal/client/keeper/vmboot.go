package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/initrd"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kvmstate"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmnet"
)

// bootLimit is enough for an emulated VM with a small CPU limit.
const bootLimit = 5 * time.Minute

// The files of the boot, in the keeper's root.
const initrdFile, filesSocket, jailDir = "/tmp/initrd", "/tmp/files", "/jail"

func (v *vm) boot() (err error) {
	if v.KVM {
		done := kvmstate.Starting()
		defer func() { done(err != nil) }()
	}
	parts, err := vmparts.Find(v.Kernel, v.Programs)
	if err != nil {
		return err
	} else if parts.Unfit != nil {
		return fmt.Errorf("%w: on the Nomad client, %s", parts.Unfit, vmparts.InstallVirtiofsd)
	}
	tools := guestTools(parts)
	paths := []string{parts.Qemu, parts.Virtiofsd, parts.Kernel, parts.Guest}
	for _, from := range tools {
		paths = append(paths, from)
	}
	for _, program := range []string{parts.Qemu, parts.Virtiofsd} { // outside of /usr, it has its files beside it
		beside, _ := filepath.Glob(filepath.Join(program, "../..", "[ls][ih][ba]*")) // lib, lib64 and share
		paths = append(beside, paths...)
	}
	if err := enterRoot(paths...); err != nil {
		return err
	}
	if err := errors.Join(makeShare(tools), writeInitrd(parts), os.Mkdir(jailDir, 0o555)); err != nil {
		return err
	}
	machine := guestapi.Machine{Pod: v.Pod, Hostname: v.Hostname, Files: min(openFiles()/4, vmpod.CachedFiles)}
	var tap *os.File
	if !v.Offline {
		if tap, machine.Network, err = vmnet.ConnectVM(podNetwork); err != nil {
			return fmt.Errorf("connect the VM: %w", err)
		}
	}
	ctx, ended := context.WithCancelCause(context.Background())
	output := &lastBytes{}
	port, err := v.startPrograms(parts, machine, tap, output, ended)
	if err == nil {
		v.guest, err = guestconn.Open(ctx, port, bootLimit)
	}
	if err == nil {
		_, err = v.guest.Do(ctx, guestapi.Request{Op: guestapi.OpPrepare, Machine: &machine}, guestconn.Streams{})
	}
	explain := func(err error) error {
		time.Sleep(200 * time.Millisecond) // the end of a program follows that of the connection
		return fmt.Errorf("%w. Last output: %s", cmp.Or(context.Cause(ctx), err), output)
	}
	if err != nil {
		return explain(err)
	}
	go v.followClock()
	go func() { <-v.guest.Done(); lose(explain(v.guest.Err())) }()
	return os.Remove(initrdFile)
}

// startPrograms starts virtiofsd and qemu, and returns the port of the guest program. The end of each calls ended.
func (v *vm) startPrograms(
	parts vmparts.Parts, machine guestapi.Machine, tap *os.File, output *lastBytes, ended func(error),
) (net.Conn, error) {
	files, err := fdsock.Listen(filesSocket, unix.SOCK_STREAM)
	if err != nil {
		return nil, err
	}
	own, port, err := fdsock.Pair(unix.SOCK_STREAM)
	defer closeAll(files.File, own.File, port.File, tap)
	if err != nil {
		return nil, err
	}
	control(files.File, func(fd int) { err = unix.SetNonblock(fd, false) }) // virtiofsd expects that
	virtiofsd, qemu := exec.Command(parts.Virtiofsd, virtiofsdArgs()...), exec.Command(parts.Qemu, v.qemuArgs(parts, machine)...)
	virtiofsd.ExtraFiles, qemu.ExtraFiles = []*os.File{files.File}, []*os.File{port.File, tap}
	virtiofsd.Env = []string{"MALLOC_ARENA_MAX=2"} // otherwise, each thread can keep memory of its own
	for _, cmd := range []*exec.Cmd{virtiofsd, qemu} {
		cmd.Stdout, cmd.Stderr = output, output
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS}
		start := func() error { return startAsRoot(cmd) }
		if cmd == qemu { // virtiofsd makes its own
			cmd.SysProcAttr.Cloneflags, start = cmd.SysProcAttr.Cloneflags|unix.CLONE_NEWPID, cmd.Start
		}
		cmd.WaitDelay = 100 * time.Millisecond // a child of virtiofsd can outlive it
		if err := errors.Join(err, start()); err != nil {
			return nil, err
		}
		go func() { ended(fmt.Errorf("%s has ended: %v", filepath.Base(cmd.Path), cmd.Wait())) }()
	}
	return net.FileConn(own.File)
}

// startAsRoot starts a program that keeps its capabilities when it changes its user. virtiofsd creates a file as the
// guest's user, but does not know that one's other groups. The guest's kernel has checked the permissions.
func startAsRoot(cmd *exec.Cmd) error {
	const noSetuidFixup = 1 << 2 // see capabilities(7)
	var own errgroup.Group
	own.Go(func() error {
		runtime.LockOSThread() // never unlocked, so that the thread ends with this goroutine
		if err := unix.Prctl(unix.PR_SET_SECUREBITS, noSetuidFixup, 0, 0, 0); err != nil {
			return err
		}
		return cmd.Start()
	})
	return own.Wait()
}

// openFiles returns how many descriptors virtiofsd can have. It needs one for each file that the guest knows.
func openFiles() int {
	var files unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &files) // the resource is valid
	return int(min(files.Max, 1<<20))
}

// virtiofsdArgs keeps the namespaces and the seccomp filter of virtiofsd. The guest can create no device. Its trusted
// attributes, which an overlay needs, are ordinary ones on the client.
// Without --writeback, each write reaches the client at once, and the guest sees the sizes of files that others change.
func virtiofsdArgs() []string {
	return []string{
		"--fd=3", fmt.Sprint("--thread-pool-size=", vmpod.FileThreads), fmt.Sprint("--rlimit-nofile=", openFiles()),
		"--shared-dir=" + viewDir, "--sandbox=namespace", "--cache=auto", "--announce-submounts", "--modcaps=-mknod",
		"--log-level=warn", "--xattr", "--xattrmap=:map:trusted.:user.guest.:", "--inode-file-handles=never",
	}
}

// qemuArgs has the confinement of docs/design/vm-security.md.
func (v *vm) qemuArgs(parts vmparts.Parts, machine guestapi.Machine) []string {
	accelerator, faster := "kvm", ""
	if !v.KVM { // qemu would translate a program again for each new address
		accelerator, faster = fmt.Sprint("tcg,tb-size=", vmpod.TranslatedMB), " norandmaps no5lvl no_timer_check"
	}
	cpu := "max,svm=off,vmx=off,pmu=off"
	if accelerator != "kvm" {
		cpu += "," + vmdefinition.EmulatedLeaves
	}
	memory := fmt.Sprint(vmpod.GuestMB(v.Pod), "M")
	args := []string{
		"-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-accel", accelerator, "-cpu", cpu,
		"-smp", fmt.Sprint(min(max(v.CPUs, 1), int64(runtime.NumCPU()))), "-m", memory,
		"-machine", "pc,vmport=off,memory-backend=ram", "-object", "memory-backend-memfd,id=ram,share=on,size=" + memory,
		"-kernel", parts.Kernel, "-initrd", initrdFile, "-serial", "file:/proc/self/fd/1",
		"-append", "console=ttyS0 loglevel=3 panic=-1 cryptomgr.notests" + faster + " -- pod",
		"-chardev", "socket,id=files,path=" + filesSocket, "-device", "vhost-user-fs-pci,chardev=files,tag=" + guestapi.ShareTag,
		"-device", "virtio-serial-pci,max_ports=2", "-chardev", "socket,id=port,fd=3",
		"-device", "virtserialport,chardev=port,name=" + guestapi.Port,
		"-device", "virtio-balloon-pci,free-page-reporting=on",
		"-sandbox", "on,obsolete=deny,spawn=deny,resourcecontrol=deny",
	}
	if n := machine.Network; n != nil {
		args = append(args, "-netdev", "tap,id=net,fd=4",
			"-device", "virtio-net-pci,netdev=net,romfile=,mac="+net.HardwareAddr(n.MAC).String())
	}
	out, _ := exec.Command(parts.Qemu, "--version").Output() // after an error, the start reports the problem
	version := make([]int, 2)
	_, _ = fmt.Sscanf(string(out), "QEMU emulator version %d.%d", &version[0], &version[1])
	runWith := func(major, minor int, old, key, value string) {
		if slices.Compare(version, []int{major, minor}) < 0 {
			args = append(args, old, value)
		} else {
			args = append(args, "-run-with", key+"="+value)
		}
	}
	runWith(9, 0, "-chroot", "chroot", jailDir)
	runWith(9, 1, "-runas", "user", fmt.Sprintf("%[1]d:%[1]d", v.User))
	return args
}

func writeInitrd(parts vmparts.Parts) error {
	var archive initrd.Archive
	program, err := os.ReadFile(parts.Guest)
	if err != nil {
		return err
	}
	archive.Add("init", unix.S_IFREG|0o755, program)
	archive.Add(guestapi.BootModules, unix.S_IFDIR|0o755, nil)
	for i, file := range parts.BootModules {
		module, err := initrd.ReadModule(file)
		if err != nil {
			return fmt.Errorf("read %s: %w", file, err)
		}
		archive.Add(fmt.Sprintf("%s/%02d-%s", guestapi.BootModules, i, filepath.Base(file)), unix.S_IFREG|0o644, module)
	}
	return os.WriteFile(initrdFile, archive.Finish(), 0o644)
}

// lastBytes keeps what explains the end of a VM: the end of its output.
type lastBytes struct {
	mu   sync.Mutex
	data []byte
}

func (l *lastBytes) Write(p []byte) (int, error) {
	const most = 600
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.data = append(l.data, p...); len(l.data) > most {
		l.data = slices.Delete(l.data, 0, len(l.data)-most)
	}
	return len(p), nil
}

func (l *lastBytes) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return printable.Line(strings.Join(strings.Fields(string(l.data)), " "))
}
