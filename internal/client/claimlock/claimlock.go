// Package claimlock keeps other pods out of the claim of a VM, on a Nomad client. A VM shares a claim only if both
// sides are read-only. Containers share claims with each other freely.
//
// A lock is a file outside of the claim, because a pod could take a flock(2) on the claim itself. It is valid as long
// as the process or the container that it names exists. So it needs neither a running agent nor a Pod object.
package claimlock

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
)

// Dir is a directory with locks.
type Dir string

// System has the locks of a machine.
const System Dir = "/run/nomad-kubelet/claims"

// ErrBusy means that another pod has a claim. The complete error names that pod.
var ErrBusy = errors.New("a VM shares its claim only if both pods use it read-only")

// copyError is the [ErrBusy] of a conflict with a copy.
type copyError string

func (e copyError) Error() string { return string(e) }
func (copyError) Unwrap() error   { return ErrBusy }

// Claim is the use of a volume.
type Claim struct {
	// Dir is the volume's directory on the client.
	Dir      string `json:"dir"`
	ReadOnly bool   `json:"readOnly,omitempty"`
}

// Holder is a container or a VM that uses claims.
type Holder struct {
	// Allocation is the ID of the Nomad allocation. Its holders never exclude each other.
	Allocation string `json:"allocation"`
	// Log is the holder's runtimespec.LogName.
	Log    string  `json:"log"`
	VM     bool    `json:"vm,omitempty"`
	Claims []Claim `json:"claims"`
	// Copy is true if the holder is the agent, which copies the volume. VM is then true, too, so that the runtimes of
	// all releases stay out.
	Copy bool `json:"copy,omitempty"`
	// The lock ends with the process PID. If PID is 0, it ends when the path Bundle, usually an OCI bundle, is deleted.
	PID    int    `json:"pid,omitempty"`
	Bundle string `json:"bundle,omitempty"`
}

// lock is the content of a file.
type lock struct {
	Holder
	// Life is the result of [Holder.life].
	Life string `json:"life"`
	// Inodes has the inode of each claim's directory. It spares others a look at a file system that may hang.
	Inodes map[string]uint64 `json:"inodes"`
}

// Acquire locks all claims of a holder, or none. It does not wait, but returns [ErrBusy]. A second call with an equal
// holder yields the same lock. release ends the lock early, and need not be called.
func (d Dir) Acquire(h Holder) (release func(), err error) { return d.add(h, conflict) }

// Adopt locks the claims of a holder that is running already, even if another one has them, too.
func (d Dir) Adopt(h Holder) error {
	_, err := d.add(h, func(_, _ lock) error { return nil })
	return err
}

func (d Dir) add(h Holder, check func(own, other lock) error) (release func(), err error) {
	if len(h.Claims) == 0 {
		return func() {}, nil
	}
	own := lock{Holder: h, Inodes: map[string]uint64{}}
	if own.Life, err = h.life(); err != nil {
		return nil, err
	}
	for _, c := range h.Claims {
		if info, err := os.Stat(c.Dir); err == nil {
			own.Inodes[c.Dir] = info.Sys().(*syscall.Stat_t).Ino
		}
	}
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return nil, err
	}
	guard, err := filelock.Exclusive(context.Background(), filepath.Join(string(d), "guard"))
	if err != nil {
		return nil, err
	}
	defer guard.Close()
	if err := d.each(func(other lock) error { return check(own, other) }); err != nil {
		return nil, err
	}
	data, _ := json.Marshal(own) // the type always marshals
	file, next := filepath.Join(string(d), fmt.Sprintf("%x.json", sha256.Sum256(data))), filepath.Join(string(d), "next")
	if err := os.WriteFile(next, data, 0o600); err != nil {
		return nil, err
	}
	return func() { _ = os.Remove(file) }, os.Rename(next, file)
}

// each visits the valid locks, and deletes the others.
func (d Dir) each(visit func(lock) error) error {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return err
	}
	for _, e := range entries {
		file := filepath.Join(string(d), e.Name())
		if filepath.Ext(file) != ".json" {
			continue
		}
		var l lock
		var life string
		data, err := os.ReadFile(file)
		if err == nil && json.Unmarshal(data, &l) == nil { // only a crash of the machine damages a file
			life, err = l.life()
		}
		switch {
		case err != nil:
		case life != "" && life == l.Life:
			err = visit(l)
		default:
			err = os.Remove(file)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// life tells the holder from a later one with the same PID or bundle. It is empty if the holder has ended.
func (h Holder) life() (string, error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", err
	}
	var stat []byte
	if h.PID == 0 {
		_, err = os.Stat(h.Bundle)
	} else {
		stat, err = os.ReadFile(fmt.Sprintf("/proc/%d/stat", h.PID))
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
		return "", nil
	} else if err != nil || h.PID == 0 {
		return string(boot), err
	}
	// These fields follow the name, which can contain any character; see proc_pid_stat(5).
	const state, threads, started = 0, 17, 19
	fields := strings.Fields(string(stat[strings.LastIndex(string(stat), ")")+1:]))
	if len(fields) <= started || fields[state] == "Z" && fields[threads] == "1" {
		return "", nil
	}
	return string(boot) + fields[started], nil
}

func conflict(h, other lock) error {
	if h.Allocation == other.Allocation || !h.VM && !other.VM {
		return nil
	}
	for _, own := range h.Claims {
		for _, theirs := range other.Claims {
			writes := !own.ReadOnly || !theirs.ReadOnly
			if writes && h.Inodes[own.Dir] == other.Inodes[theirs.Dir] && sameDir(own.Dir, theirs.Dir) {
				if other.Copy {
					return copyError("a claim is being moved, cloned, exported or imported")
				} else if h.Copy {
					return copyError("a container or VM of Nomad allocation " + other.Allocation + " uses the volume")
				}
				return fmt.Errorf("volume %s is in use by %s: %w", filepath.Base(own.Dir), other.nameFor(h.Holder), ErrBusy)
			}
		}
	}
	return nil
}

// sameDir also recognizes a directory behind a link or a bind mount.
func sameDir(a, b string) bool {
	first, _ := os.Stat(a) // SameFile accepts nil
	second, _ := os.Stat(b)
	return os.SameFile(first, second)
}

// nameFor returns as much of the holder's name as the reader may know.
func (h Holder) nameFor(reader Holder) string {
	namespace, rest, _ := strings.Cut(h.Log, "_")
	if !strings.HasPrefix(reader.Log, namespace+"_") {
		return "a pod of another namespace"
	}
	pod, _, _ := strings.Cut(rest, "_")
	return "pod " + namespace + "/" + pod
}
