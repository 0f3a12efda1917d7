package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

func findSwtpm() (string, error) {
	path, err := exec.LookPath("swtpm")
	if err != nil {
		return "", errors.New("the VM has a TPM, but its Nomad client has no swtpm: install the package swtpm there")
	}
	return path, nil
}

// startTPM starts swtpm for a qemu that waits. swtpm runs as its own user, and ends with qemu. It outlives the agent,
// because it joins the cgroups of qemu.
func (v *VM) startTPM(ctx context.Context, user uint32) error {
	program, err := findSwtpm()
	if err != nil {
		return err
	}
	v.stopTPM()
	state, err := v.openTPMState(int(user))
	if err != nil {
		return fmt.Errorf("the state of the TPM: %w", err)
	}
	defer state.Close()
	l, _, err := replaceSocket(v.path(vmspec.TPM))
	if err != nil {
		return err
	}
	defer l.Close()
	socket, err := l.File()
	if err != nil {
		return err
	}
	defer socket.Close()
	// The user cannot reach the state by its path.
	cmd := exec.Command(program, "socket", "--tpm2", "--terminate",
		"--ctrl", "type=unixio,fd=3", "--tpmstate", "dir=/proc/self/fd/4,mode=0600")
	cmd.ExtraFiles, cmd.Dir, cmd.Env = []*os.File{socket, state}, "/", []string{}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: &syscall.Credential{Uid: user, Gid: user}}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start swtpm: %w", err)
	}
	go func() {
		if err := cmd.Wait(); err != nil {
			v.log.Warn("swtpm failed", "error", err)
		}
	}()
	if err := v.joinQemu(ctx, cmd.Process.Pid); err != nil {
		return errors.Join(fmt.Errorf("move swtpm to the cgroups of qemu: %w", err), cmd.Process.Kill())
	}
	return nil
}

// stopTPM ends a swtpm to which no qemu has connected.
func (v *VM) stopTPM() {
	conn, err := net.Dial("unix", v.path(vmspec.TPM))
	if err != nil {
		return
	}
	defer conn.Close()
	shutdown := []byte{0, 0, 0, 3} // CMD_SHUTDOWN in swtpm_ioctls(3)
	if conn.SetDeadline(time.Now().Add(retryPause)) == nil {
		if _, err := conn.Write(shutdown); err == nil {
			_, _ = io.Copy(io.Discard, conn) // returns when swtpm ends
		}
	}
}

// openTPMState opens the directory of swtpm, and gives it to the user. A restored volume may have another owner.
func (v *VM) openTPMState(user int) (*os.File, error) {
	dir := v.path(vmspec.TPMState)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	names, err := f.Readdirnames(0)
	for _, name := range names {
		if err == nil {
			err = checkFile(filepath.Join(dir, name))
		}
		if err == nil {
			err = os.Lchown(filepath.Join(dir, name), user, user)
		}
	}
	if err := errors.Join(err, f.Chown(user, user)); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// joinQemu moves a process to the cgroups of the qemu that waits for its start.
func (v *VM) joinQemu(ctx context.Context, pid int) error {
	// qemu creates this socket before vmspec.Start, where a connection would start the VM.
	conn, err := dial(ctx, v.path(vmspec.GuestAgent))
	if err != nil {
		return err
	}
	defer conn.Close()
	id, err := peer(conn)
	if err != nil {
		return err
	}
	qemu, err := procfs.NewProc(id)
	if err != nil {
		return err
	}
	groups, err := qemu.Cgroups()
	for _, g := range groups {
		hierarchy := strings.TrimPrefix(strings.Join(g.Controllers, ","), "name=")
		if hierarchy == "" && len(groups) > 1 {
			hierarchy = "unified"
		}
		f, openErr := os.OpenFile(filepath.Join("/sys/fs/cgroup", hierarchy, g.Path, "cgroup.procs"), os.O_WRONLY, 0)
		if openErr != nil {
			continue // the hierarchy is not mounted
		}
		_, writeErr := f.WriteString(strconv.Itoa(pid))
		err = errors.Join(err, writeErr, f.Close())
	}
	return err
}
