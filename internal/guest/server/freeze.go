package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

const (
	// The requests FIFREEZE and FITHAW (include/uapi/linux/fs.h).
	ioctlFreeze = 0xc0045877
	ioctlThaw   = 0xc0045878
	// frozenFile lists the mount points that may be frozen, for the successor of a program that has crashed.
	frozenFile = "frozen"
)

// freeze implements [guestapi.OpFreeze].
func (t *stream) freeze(limit time.Duration) error {
	s := t.session.server
	if !s.freezing.TryLock() {
		return errors.New("the file systems are already frozen")
	}
	defer s.freezing.Unlock()
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return err
	}
	mounts, list := diskMounts(string(table)), filepath.Join(s.dir, frozenFile)
	unix.Sync() // most of the writing then does not hold up the guest
	if err := os.WriteFile(list, []byte(strings.Join(mounts, "\x00")), 0o600); err != nil {
		return err
	}
	defer os.Remove(list)
	ctx, cancel := context.WithTimeoutCause(t.ctx, limit, fmt.Errorf("the file systems were thawed after %s", limit))
	var thawing sync.WaitGroup
	defer thawing.Wait()
	defer cancel()
	// A later file system can be in a file of an earlier one, so it comes first.
	for _, mount := range slices.Backward(mounts) {
		if ctx.Err() != nil {
			break
		}
		dir, err := ioctlAt(mount, ioctlFreeze)
		switch {
		case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.ENOTTY), errors.Is(err, unix.ENOTDIR):
		case errors.Is(err, unix.EBUSY): // frozen at another mount point, or by somebody else
		case err != nil:
			return fmt.Errorf("freeze %s: %w", mount, err)
		default:
			thawing.Go(func() { // also while the next one hangs
				<-ctx.Done()
				_ = unix.IoctlSetInt(int(dir.Fd()), ioctlThaw, 0) // fails if somebody else has thawed it
				dir.Close()
			})
		}
	}
	if ctx.Err() == nil {
		released := make(chan error, 1)
		go func() { t.sendOutput(guestapi.KindStdout, []byte{'\n'}); released <- t.copyInput(io.Discard) }()
		select {
		case <-released:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// thawLeftovers thaws what an earlier program has frozen.
func (s *server) thawLeftovers() {
	file := filepath.Join(s.dir, frozenFile)
	list, err := os.ReadFile(file)
	if err != nil {
		return
	}
	for mount := range strings.SplitSeq(string(list), "\x00") {
		if dir, err := ioctlAt(mount, ioctlThaw); err == nil {
			dir.Close()
		}
	}
	_ = os.Remove(file) // at worst, the next program repeats this
}

// ioctlAt opens a mount point, and makes a request to its file system.
func ioctlAt(mount string, request uint) (*os.File, error) {
	dir, err := os.OpenFile(mount, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlSetInt(int(dir.Fd()), request, 0); err != nil {
		dir.Close()
		return nil, err
	}
	return dir, nil
}

// diskMounts returns the first mount point of each writable file system on a device; see proc_pid_mountinfo(5).
func diskMounts(table string) (mounts []string) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	seen := map[string]bool{}
	for line := range strings.Lines(table) {
		before, after, _ := strings.Cut(line, " - ")
		mount, fs := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(fs) < 3 {
			continue
		}
		device, source, options := mount[2], fs[1], fs[2]
		onDevice := !strings.HasPrefix(device, "0:") || strings.HasPrefix(source, "/dev/") // btrfs has no number
		if onDevice && strings.HasPrefix(options, "rw") && !seen[device] {
			seen[device] = true
			mounts = append(mounts, unescape.Replace(mount[4]))
		}
	}
	return mounts
}
