package weedcsi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// mounted does not touch the path, whose server may hang. The paths of the tests have no spaces and no links.
func mounted(path string) bool {
	table, _ := os.ReadFile("/proc/self/mounts")
	return bytes.Contains(table, []byte(" "+path+" fuse.seaweedfs "))
}

func unmount(path string) error {
	if !mounted(path) {
		return nil
	}
	return unix.Unmount(path, unix.MNT_DETACH)
}

func cacheFlag(dir, handle string) string { return "-cacheDir=" + filepath.Join(dir, handle) }

// MountProcess returns the ID of the process that serves a volume for the plugin with a [Plugin.Dir], or 0.
func MountProcess(dir, handle string) int {
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		// Reading the arguments of other programs can block, if they have mapped a file of a hanging mount.
		if name, _ := os.ReadFile("/proc/" + e.Name() + "/comm"); string(name) != "weed\n" {
			continue
		}
		args, _ := os.ReadFile("/proc/" + e.Name() + "/cmdline")
		if pid, err := strconv.Atoi(e.Name()); err == nil && bytes.Contains(args, []byte(cacheFlag(dir, handle)+"\x00")) {
			return pid
		}
	}
	return 0
}

func (p *Plugin) startMount(ctx context.Context, handle, path string) error {
	if _, err := os.Stat(path); err != nil {
		return fmt.Errorf("the caller must create the staging directory: %w", err)
	}
	cmd := exec.Command(p.Weed, "-logtostderr", "mount", "-dir="+path, "-filer.path="+volumePath(handle),
		fmt.Sprintf("-filer=%s.%d", p.Filer.Address, p.Filer.Address.Port()+1),
		cacheFlag(p.Dir, handle), "-cacheCapacityMB=0", "-umask=000", "-localSocket=mount.sock")
	cmd.Dir, cmd.Env = filepath.Join(p.Dir, handle), append(os.Environ(), "NO_PROXY=*")
	cmd.Stderr, cmd.SysProcAttr = p.Log.Writer(), &unix.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for !mounted(path) {
		select {
		case err := <-ended:
			return fmt.Errorf("weed mount has ended: %v", err)
		case <-ctx.Done():
			return errors.Join(ctx.Err(), p.stopMount(handle, path))
		case <-time.After(10 * time.Millisecond):
		}
	}
	return nil
}

// stopMount also breaks the copies of the mount that containers still have. Closed files are already on the server.
func (p *Plugin) stopMount(handle, path string) error {
	for pid := MountProcess(p.Dir, handle); pid != 0; pid = MountProcess(p.Dir, handle) {
		_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
		time.Sleep(10 * time.Millisecond)
	}
	return unmount(path)
}
