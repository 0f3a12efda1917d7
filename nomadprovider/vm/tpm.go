package vm

import (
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
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/procfs"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/confine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/swtpmprofile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A tpm is the swtpm of a VM.
type tpm struct {
	dir    diskfile.Dir
	events machine.Events
	log    hclog.Logger
}

func findSwtpm() (string, error) {
	path, err := exec.LookPath("swtpm")
	if err != nil {
		return "", errors.New("the VM has a TPM, but its Nomad client has no swtpm: install the package swtpm there")
	}
	return path, nil
}

// start starts swtpm for a qemu that waits. swtpm is confined, and ends with qemu. It outlives the agent,
// because it joins the cgroups of qemu.
func (t tpm) start(qemu int, user uint32) error {
	if user == 0 {
		return errors.New("annotation nomad-kubelet.io/vm-tpm has changed: restore it, or delete the pod")
	}
	program, err := findSwtpm()
	if err != nil {
		return err
	}
	t.stop()
	state, err := t.openState(int(user))
	if err != nil {
		return fmt.Errorf("the state of the TPM: %w", err)
	}
	defer state.Close()
	l, _, err := replaceSocket(t.dir.Path(vmspec.TPM))
	if err != nil {
		return err
	}
	defer l.Close()
	socket, err := l.File()
	if err != nil {
		return err
	}
	defer socket.Close()
	cmd := exec.Command(program, "socket", "--tpm2", "--terminate",
		"--ctrl", "type=unixio,fd=3", "--tpmstate", "dir="+confine.Dir+",mode=0600")
	cmd.ExtraFiles = []*os.File{socket}
	output := &tpmOutput{report: t.report}
	cmd.Stderr = output
	if err := confine.Start(cmd, user, state, swtpmprofile.Name); err != nil {
		return fmt.Errorf("start swtpm: %w", err)
	}
	go func() {
		if err := cmd.Wait(); err != nil {
			t.log.Warn("swtpm failed", "error", err)
			if cmd.ProcessState.Exited() { // a signal also ends the swtpm of a VM that is killed
				fmt.Fprintln(output, err)
			}
		}
	}()
	if err := joinQemu(qemu, cmd.Process.Pid); err != nil {
		return errors.Join(fmt.Errorf("move swtpm to the cgroups of qemu: %w", err), cmd.Process.Kill())
	}
	return nil
}

// tpmOutput reports the first error that swtpm prints. swtpm keeps running after most errors, and a guest can cause
// any number of them.
type tpmOutput struct {
	report   func(line string)
	line     []byte
	reported bool
}

func (o *tpmOutput) Write(data []byte) (int, error) {
	const longest = 300
	for i := 0; i < len(data) && !o.reported; i++ {
		if o.line = append(o.line, data[i]); data[i] != '\n' && len(o.line) < longest {
			continue
		}
		// Newer versions also print the regular end of qemu.
		if line := strings.TrimSpace(string(o.line)); line != "" && !strings.Contains(line, "client disconnected") {
			o.reported = true
			o.report(line)
		}
		o.line = nil
	}
	return len(data), nil
}

func (t tpm) report(line string) {
	t.events.Warn(reasonFailedTPM, "swtpm reports %q. If AppArmor denies it access, run nomad-kubelet client-setup "+
		"on the Nomad client", line)
}

// stop ends a swtpm to which no qemu has connected.
func (t tpm) stop() {
	conn, err := net.Dial("unix", t.dir.Path(vmspec.TPM))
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

// openState opens the directory of swtpm, and gives it to the user. A restored volume may have another owner.
func (t tpm) openState(user int) (*os.File, error) {
	var state *safedir.Dir
	err := safefile.WithEntry(t.dir.Path(vmspec.TPMState), func(d *safedir.Dir, name string) (err error) {
		if err = d.Mkdir(name, 0o700); err == nil || errors.Is(err, fs.ErrExist) {
			state, err = d.Sub(name)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	defer state.Close()
	dir, err := state.File()
	if err != nil {
		return nil, err
	}
	err = state.Each(func(name string) error {
		f, err := state.OpenFile(name, os.O_RDONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(f.Chown(user, user), f.Close())
	})
	if err := errors.Join(err, dir.Chown(user, user)); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return dir, nil
}

// joinQemu moves a process to the cgroups of the qemu that waits for its start.
func joinQemu(id, pid int) error {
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
