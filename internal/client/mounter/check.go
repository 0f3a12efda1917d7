package mounter

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
)

// Usage is what a file system reports about itself.
type Usage struct {
	At                               time.Time
	Bytes, FreeBytes, AvailableBytes int64
	Inodes, FreeInodes               int64
}

// deadMount matches the errors from which a mount does not recover: ENOTCONN, ECONNABORTED, ESHUTDOWN and ESTALE.
var deadMount = regexp.MustCompile(`(?i)[a-z ]*(not connected|connection abort|shutdown|stale [a-z ]*handle)[a-z ]*$`)

var errNoMount = errors.New("it is not mounted")

// check measures the volume. It returns an error only if the mount is dead, and waits as long as the server does.
//
// Another process asks the file system. A request that a FUSE daemon has read cannot be interrupted, so the agent could
// neither end nor restart.
func (t *mount) check(ctx context.Context) error {
	output, err := run(ctx, "stat", "-f", "-c", "%S %b %f %a %c %d", t.target)
	if mounted, err := mountdirs.IsMount(t.target); !mounted && err == nil {
		return errNoMount
	}
	if reason := deadMount.FindString(output); reason != "" {
		return errors.New(strings.ToLower(strings.TrimSpace(reason)))
	}
	var block int64
	u := Usage{At: time.Now()}
	if err == nil {
		_, err = fmt.Sscan(output, &block, &u.Bytes, &u.FreeBytes, &u.AvailableBytes, &u.Inodes, &u.FreeInodes)
	}
	if err != nil {
		t.Log.Debug("measuring a volume failed", "path", t.target, "error", err, "output", output)
		return nil
	}
	u.Bytes, u.FreeBytes, u.AvailableBytes = u.Bytes*block, u.FreeBytes*block, u.AvailableBytes*block
	t.volume.usage.Store(&u)
	return nil
}

// run returns the output of a program. When ctx ends, it kills the program and its children, and returns soon even if
// they cannot end.
func run(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	var output bytes.Buffer
	cmd.Env, cmd.Stdout, cmd.Stderr = append(cmd.Environ(), "LC_ALL=C"), &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	ended := make(chan error, 1)
	go func() { ended <- cmd.Run() }()
	select {
	case err := <-ended:
		return strings.TrimSpace(output.String()), err
	case <-ctx.Done():
	}
	select {
	case <-ended:
	case <-time.After(time.Second):
	}
	return "", ctx.Err()
}

// accept makes sure that a new mount is the volume, and fit for the pod.
func (t *mount) accept(ctx context.Context, w *wish) error {
	info, err := t.info()
	if err == nil && strings.HasSuffix(info.Root, strings.TrimPrefix(t.root.Staging(t.id), string(t.root))) {
		err = errors.New("it has published the bare staging directory")
	}
	if err == nil {
		err = t.check(ctx)
	}
	if err != nil {
		return fmt.Errorf("driver %s reports success, but %w", w.Driver(), err)
	}
	if err = ctx.Err(); err == nil && w.NFS != nil {
		err = finishNFS(&w.Volume, t.target)
	}
	if err == nil && w.vm {
		err = t.forbidLinks(info)
	}
	return err
}

// info describes the topmost mount at the target.
func (t *mount) info() (*mountinfo.Info, error) {
	parent, err := filepath.EvalSymlinks(filepath.Dir(t.target))
	if err != nil {
		return nil, err
	}
	at := filepath.Join(parent, t.id)
	all, err := mountinfo.GetMounts(func(i *mountinfo.Info) (skip, stop bool) { return i.Mountpoint != at, false })
	if len(all) == 0 {
		return nil, errors.Join(errNoMount, err)
	}
	return all[len(all)-1], nil
}

// forbidLinks keeps qemu inside the volume. qemu opens its disks as root, and another machine can replace them by links
// or devices after any check.
func (t *mount) forbidLinks(info *mountinfo.Info) error {
	has := func(option string) bool { return slices.Contains(strings.Split(info.Options, ","), option) }
	const onlyData = unix.MS_NOSYMFOLLOW | unix.MS_NODEV | unix.MS_NOSUID | unix.MS_NOEXEC
	flags := uintptr(unix.MS_REMOUNT | unix.MS_BIND | onlyData)
	if has("ro") {
		flags |= unix.MS_RDONLY
	}
	if err := unix.Mount("", t.target, "", flags, ""); err != nil {
		return fmt.Errorf("set the mount option nosymfollow: %w", err)
	}
	info, err := t.info()
	if err == nil && !has("nosymfollow") {
		err = errors.New("a VM's shared volume needs the mount option nosymfollow: upgrade the client to Linux 5.10")
	}
	return err
}
