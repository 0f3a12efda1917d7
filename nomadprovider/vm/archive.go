package vm

import (
	"archive/tar"
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/guest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// An archive is a VM disk that contains a tar file with the pod's files. The guest unpacks the tar file at every boot.
//
// When the files change, the agent overwrites the disk in place, because qemu keeps the disk open. A running guest does
// not unpack the disk again, so updateGuest also sends it the new files. Until that succeeds, a marker file exists next
// to the disk; see outdatedMark.

// These scripts run in the guest, where they unpack and apply the archive. They need only a POSIX shell and common
// tools, so busybox is enough. cloud-init gets the script guestBoot as its vendor-data.
var (
	//go:embed guest/boot.sh
	guestBoot []byte
	//go:embed guest/apply.sh
	guestApply []byte
	//go:embed guest/run.sh
	guestRun []byte
	//go:embed guest/resolver.sh
	guestResolver []byte
)

// An archive collects the pod's files in a tar file, which carries them into the VM.
type archive struct {
	disk string
	find guest.Finder
	size int64
	buf  bytes.Buffer
	tar  *tar.Writer
	err  error // from adding the scripts and the container's command; Commit returns it
}

func newArchive(e agentapi.Entry, find guest.Finder) *archive {
	a := &archive{disk: e.Disk, find: find, size: e.SizeMB * mebibyte}
	a.tar = tar.NewWriter(&a.buf)
	files := []agentapi.Entry{
		{File: "apply", Data: guestApply, Mode: 0o500}, {File: "run", Data: guestRun, Mode: 0o500},
		{File: "resolver", Data: guestResolver, Mode: 0o500},
	}
	if e.Process != nil {
		files = append(files, programFiles(e.Process)...)
	}
	for _, f := range files {
		a.err = errors.Join(a.err, a.Add(f))
	}
	return a
}

// Add implements [Files]. It adds no timestamps, so that equal files result in equal archives.
func (a *archive) Add(e agentapi.Entry) error {
	if !filepath.IsLocal(e.File) {
		return fmt.Errorf("the path of file %q is outside of the disk", e.File)
	}
	header := &tar.Header{Typeflag: tar.TypeReg, Name: e.File, Mode: int64(e.Mode), Size: int64(len(e.Data))}
	if err := a.tar.WriteHeader(header); err != nil {
		return err
	}
	_, err := a.tar.Write(e.Data)
	return err
}

// Commit implements [Files]. It updates the disk and the running guest.
func (a *archive) Commit() error {
	if err := errors.Join(a.err, a.tar.Close()); err != nil {
		return err
	}
	if size := int64(a.buf.Len()); size > a.size {
		return fmt.Errorf("the files for the VM's guest are too large: %d KiB, but at most %d MiB are possible",
			size>>10, a.size/mebibyte)
	}
	ctx, cancel := context.WithTimeout(context.Background(), applyTimeout)
	defer cancel()
	lock, err := exclusive(ctx, a.disk)
	if err != nil {
		return err
	}
	defer lock.Close()
	old, err := os.ReadFile(a.disk)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return a.make()
	case err != nil:
		return err
	case !bytes.Equal(bytes.TrimRight(old, "\x00"), bytes.TrimRight(a.buf.Bytes(), "\x00")):
		if err := a.rewrite(); err != nil {
			return err
		}
	}
	err = updateGuest(ctx, a.disk, a.find)
	if errors.Is(err, guest.ErrNoResponse) {
		return nil // the guest is booting or has no way in; syncGuest retries later
	}
	return err
}

// make creates the disk as a sparse file.
func (a *archive) make() error { return atomicFile(a.disk, a.buf.Bytes(), a.size) }

// rewrite changes the disk in place, because a VM may have it open.
func (a *archive) rewrite() error {
	if err := os.WriteFile(outdatedMark(a.disk), nil, 0o600); err != nil {
		return err
	}
	f, err := os.OpenFile(a.disk, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(a.buf.Bytes(), 0)
	// Erase the rest of the old archive: cut the file after the new data, then extend the file again with zeros.
	err = errors.Join(err, f.Truncate(int64(a.buf.Len())), f.Truncate(a.size), f.Close())
	return err
}

// Abandon implements [Files].
func (a *archive) Abandon() error { return nil }

// outdatedMark returns the path of a marker file. While this file exists, the guest has outdated copies of the pod's
// files.
func outdatedMark(disk string) string { return disk + ".behind" }

// resumedMark returns the path of a file that exists while a resumed guest has the clock and the address of an earlier
// pod. It contains [vmspec.Suspend.DHCP].
func resumedMark(disk string) string { return disk + ".resumed" }

// liveScript updates the pod's files in a guest without a reboot. It unpacks the archive from standard input, and then
// runs guest/apply.sh to replace the old files.
const liveScript = `set -e; at=/run/nomad-kubelet/live.$$; trap 'rm -rf "$at"' EXIT; trap 'exit 1' TERM; ` +
	`(umask 077; mkdir -p "$at"); tar -xmf - -C "$at"; sh "$at/apply" "$at" live "$@"`

const (
	pingTimeout = 3 * time.Second
	// applyTimeout is the timeout for sending the archive to the guest and applying it.
	applyTimeout = 30 * time.Second
)

// updateGuest sends the pod's files to the running guest, if the guest's copy may be outdated (see outdatedMark). A
// stopped VM needs no update, because it reads the files at the next boot.
//
// The caller must hold the lock of `disk`. updateGuest returns guest.ErrNoResponse if the guest does not respond in
// time.
func updateGuest(ctx context.Context, disk string, find guest.Finder) error {
	if _, err := os.Stat(outdatedMark(disk)); err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	finding, stop := context.WithTimeout(ctx, pingTimeout)
	defer stop()
	w, err := find(finding)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist):
		return os.Remove(outdatedMark(disk)) // the VM is not running
	case err != nil && finding.Err() != nil:
		return guest.ErrNoResponse
	case err != nil:
		return err
	}
	data, err := os.ReadFile(disk)
	if err != nil {
		return err
	}
	used, err := archiveLength(data)
	if err != nil {
		return err
	}
	stderr := &guest.Head{Limit: guestapi.MaxError}
	argv := []string{"sh", "-c", liveScript, "sh"}
	if card, err := os.ReadFile(resumedMark(disk)); err == nil {
		argv = append(argv, strconv.FormatInt(time.Now().Round(time.Second).Unix(), 10), string(card))
	}
	code, err := w.Run(ctx, guest.Process{
		Argv: argv, Streams: guestconn.Streams{In: bytes.NewReader(data[:used]), Out: &guest.Head{}, Err: stderr},
		HangUp: int(syscall.SIGTERM), // so that it deletes its copy of the files
	})
	switch {
	case ctx.Err() != nil, errors.Is(err, guestconn.ErrLost):
		return guest.ErrNoResponse
	case err != nil:
		return err
	case code != 0:
		return fmt.Errorf("update the files in the guest: %w", guestconn.NewRefusal(strings.TrimSpace(string(stderr.Data))))
	}
	return errors.Join(os.RemoveAll(resumedMark(disk)), os.Remove(outdatedMark(disk)))
}

// archiveLength returns the size in bytes of the tar file at the start of a disk's content. Zeros follow the tar file.
func archiveLength(disk []byte) (int, error) {
	left := bytes.NewReader(disk)
	for r := tar.NewReader(left); ; {
		switch _, err := r.Next(); {
		case errors.Is(err, io.EOF):
			return len(disk) - left.Len(), nil
		case err != nil:
			return 0, fmt.Errorf("read the archive for the VM's guest: %w", err)
		}
	}
}

// syncGuest keeps the pod's files in the running guest up to date, until ctx ends. It retries failed updates with
// exponential back-off.
func syncGuest(ctx context.Context, changed <-chan struct{}, disk string, find guest.Finder) {
	pause := maxRetry
	for {
		if trySync(ctx, disk, find) {
			pause = maxRetry
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			pause = minRetry
		case <-retryAfter(outdatedMark(disk), pause):
			pause = min(2*pause, maxRetry)
		}
	}
}

const (
	minRetry = time.Second
	maxRetry = time.Minute
)

// retryAfter returns a channel that fires after the pause. If the guest already has the pod's latest files, it returns
// nil. The file at the path markerFile exists only while the guest's files are outdated.
func retryAfter(markerFile string, pause time.Duration) <-chan time.Time {
	if _, err := os.Stat(markerFile); err != nil {
		return nil
	}
	return time.After(pause)
}

// trySync tries once to update the pod's files in the guest. It reports whether they are up to date.
func trySync(ctx context.Context, disk string, find guest.Finder) bool {
	lock, err := exclusive(ctx, disk)
	if err != nil {
		return false
	}
	defer lock.Close()
	return updateGuest(ctx, disk, find) == nil
}
