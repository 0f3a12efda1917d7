// Package podruns stores the starts and ends of the containers of pods on a Nomad client.
//
// The runtime (package podruntime) writes the records. It also enforces the back-off between two runs. The agent reads
// the records, decides when waiting containers start, and reports all changes to nomad-kubelet.
package podruns

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Dir is a directory with a record for each container. Records are named after the container in the Docker engine
// (agentapi.ContainerName).
type Dir string

// System is the directory that the runtime uses.
const System Dir = "/run/nomad-kubelet/runs"

// Run is the record of a container.
type Run struct {
	// Allocation is the directory of the container's Nomad allocation.
	Allocation string `json:"allocation"`
	// Log is the container's runtimespec.LogName.
	Log  string           `json:"log"`
	Rule runtimespec.Rule `json:"rule"`
	// Lifecycle is a podspec.Container, and Address the pod's IP address.
	Lifecycle json.RawMessage `json:"lifecycle,omitempty"`
	Address   string          `json:"address,omitempty"`
	// ID is the Docker container ID of the latest run.
	ID       string `json:"id,omitempty"`
	Restarts int    `json:"restarts,omitempty"`
	// Started is the start of the latest run, zero if there was none. Ended is its end, zero while it runs.
	Started time.Time `json:"started,omitzero"`
	Ended   time.Time `json:"ended,omitzero"`
	// Ends describes how the latest runs ended, oldest first.
	Ends []End `json:"ends,omitempty"`
	// Crashes is the number of ends since the back-off was last reset. Next is the earliest time of the next start.
	Crashes int       `json:"crashes,omitempty"`
	Next    time.Time `json:"next,omitzero"`
	// WaitingID is the ID of the container that waits until the agent allows its start, empty for none.
	WaitingID string `json:"waits,omitempty"`
	// Placeholder is the ID of the placeholder container that runs while the real container waits, or empty. For a VM,
	// Placeholder identifies the qemu process that waits for the agent.
	Placeholder string `json:"standIn,omitempty"`
}

// End describes how a run ended.
type End struct {
	ID      string    `json:"id"`
	Started time.Time `json:"started"`
	Ended   time.Time `json:"ended"`
	// Code is the exit code, nil if it is unknown. The agent adds it.
	Code *int32 `json:"code,omitempty"`
	// Message is the termination message, at most [MessageBytes] long. For a VM it is the guest's report about the
	// container's command; see translate.ParseVMExit.
	Message string `json:"message,omitempty"`
}

// MessageBytes is the maximum length of a termination message, in bytes (pkg/kubelet/container/runtime.go,
// MaxContainerTerminationMessageLength).
const MessageBytes = 4096

// keptEnds is the maximum number of ends in a record. A container can end several times before nomad-kubelet reads
// the record.
const keptEnds = 3

// The kubelet's back-off (pkg/kubelet/kubelet.go, backOffPeriod and MaxContainerBackOff).
const (
	backoffFirst = 10 * time.Second
	backoffMax   = 300 * time.Second
	// backoffReset is the run time after which the back-off starts from the beginning.
	backoffReset = 10 * time.Minute
)

// Backoff returns the delay before the next start of a container after the given number of ends in a row. It is 0
// after the first end, then 10 s, and then doubles up to 300 s.
func Backoff(ends int) time.Duration {
	if ends <= 1 {
		return 0
	}
	d := backoffFirst
	for i := 2; i < ends && d < backoffMax; i++ {
		d *= 2
	}
	return min(d, backoffMax)
}

// Start records the start of a run.
func (r *Run) Start(id string, restarts int, now time.Time) {
	r.ID, r.Restarts, r.Started, r.Ended = id, restarts, now, time.Time{}
	r.WaitingID, r.Placeholder = "", ""
}

// End records the end of the latest run, unless it is already recorded.
func (r *Run) End(message string, now time.Time) {
	if r.Started.IsZero() || !r.Ended.IsZero() {
		return
	}
	if now.Sub(r.Started) >= backoffReset {
		r.Crashes = 0
	}
	r.Ended = now
	r.Crashes++
	r.Next = now.Add(Backoff(r.Crashes))
	r.Ends = append(r.Ends, End{ID: r.ID, Started: r.Started, Ended: now, Message: message})
	r.Ends = r.Ends[max(0, len(r.Ends)-keptEnds):]
}

// Last returns the latest end, or nil if there is none.
func (r *Run) Last() *End {
	if len(r.Ends) == 0 {
		return nil
	}
	return &r.Ends[len(r.Ends)-1]
}

// Running reports whether the container is running.
func (r *Run) Running() bool { return !r.Started.IsZero() && r.Ended.IsZero() }

// Message reads the first [MessageBytes] bytes of a file, or the last bytes if last is true. It returns an empty
// message if the file does not exist.
func Message(path string, last bool) (string, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	offset := int64(0)
	if last {
		info, err := f.Stat()
		if err != nil {
			return "", err
		}
		offset = max(0, info.Size()-MessageBytes)
	}
	data, err := io.ReadAll(io.NewSectionReader(f, offset, MessageBytes))
	return string(data), err
}

// The extensions of the files in the directory.
const (
	recordExt     = ".json"     // the record of a container
	allowedExt    = ".allowed"  // the ID of the container that the agent allows to start
	blockedExt    = ".closed"   // the agent forbids all starts in an allocation
	deadlineExt   = ".deadline" // the [Deadline] of an allocation
	exitCodesExt  = ".codes"    // the exit codes that the agent knows
	checkpointExt = ".kept"     // the checkpoint of package lifecycle
)

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// Prepare creates the directory.
func (d Dir) Prepare() error { return os.MkdirAll(string(d), 0o700) }

// Read returns the record of a container, or an empty record if there is none.
func (d Dir) Read(name string) (r Run, err error) {
	err = read(d.path(name)+recordExt, &r)
	return r, err
}

func read(path string, into any) error {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil {
		return fmt.Errorf("read the record of a container: %w", err)
	}
	return nil
}

// Write replaces the record of a container.
func (d Dir) Write(name string, r Run) error { return write(d.path(name)+recordExt, r) }

func write(path string, from any) error {
	data, err := json.Marshal(from)
	if err == nil {
		err = os.WriteFile(path+".new", data, 0o600)
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		return fmt.Errorf("write the record of a container: %w", err)
	}
	return nil
}

// ExitCodes returns the known exit codes of a container by the ID of the run.
func (d Dir) ExitCodes(name string) (codes map[string]int32, err error) {
	err = read(d.path(name)+exitCodesExt, &codes)
	return codes, err
}

// WriteExitCodes replaces the known exit codes of a container.
func (d Dir) WriteExitCodes(name string, codes map[string]int32) error {
	return write(d.path(name)+exitCodesExt, codes)
}

// ReadCheckpoint reads the checkpoint of a container. It does nothing if there is no checkpoint.
func (d Dir) ReadCheckpoint(name string, into any) error {
	return read(d.path(name)+checkpointExt, into)
}

// WriteCheckpoint writes the state of a container that package lifecycle needs after a restart of the agent.
func (d Dir) WriteCheckpoint(name string, from any) error {
	return write(d.path(name)+checkpointExt, from)
}

// Names returns the names of all containers that have a record.
func (d Dir) Names() ([]string, error) {
	files, err := filepath.Glob(d.path("*") + recordExt)
	for i := range files {
		files[i], _ = Name(files[i])
	}
	return files, err
}

// Name returns the name of the container whose record is in a file. ok is false if the file is not a record.
func Name(file string) (name string, ok bool) {
	return strings.CutSuffix(filepath.Base(file), recordExt)
}

// Allow allows the start of the container with the ID in [Run.WaitingID].
func (d Dir) Allow(name, id string) error { return write(d.path(name)+allowedExt, id) }

func (d Dir) allowed(name, id string) (bool, error) {
	var allowed string
	err := read(d.path(name)+allowedExt, &allowed)
	return allowed == id, err
}

// BlockStarts forbids all further starts of containers in an allocation.
func (d Dir) BlockStarts(allocation string) error {
	return os.WriteFile(d.path(allocation)+blockedExt, nil, 0o600)
}

// Deadline is the end of a pod's activeDeadlineSeconds.
type Deadline struct {
	// Stop is when the containers are stopped. It is zero for a pod without a deadline.
	Stop time.Time `json:"stop"`
	// Kill is the end of their grace period.
	Kill time.Time `json:"kill"`
}

// WriteDeadline replaces the deadline of an allocation.
func (d Dir) WriteDeadline(allocation string, deadline Deadline) error {
	return write(d.path(allocation)+deadlineExt, deadline)
}

// Deadline returns the deadline of an allocation.
func (d Dir) Deadline(allocation string) (deadline Deadline, err error) {
	err = read(d.path(allocation)+deadlineExt, &deadline)
	return deadline, err
}

// UnblockStarts undoes BlockStarts and WriteDeadline.
func (d Dir) UnblockStarts(allocation string) error {
	return errors.Join(os.RemoveAll(d.path(allocation)+blockedExt), os.RemoveAll(d.path(allocation)+deadlineExt))
}

// StartsBlocked reports whether [Dir.BlockStarts] was called for the allocation of a container, or its deadline has
// passed.
func (d Dir) StartsBlocked(name string) bool {
	if _, err := os.Stat(d.path(Allocation(name)) + blockedExt); err == nil {
		return true
	}
	deadline, err := d.Deadline(Allocation(name))
	return err == nil && !deadline.Stop.IsZero() && time.Now().After(deadline.Stop)
}

// Allocation returns the ID of a container's allocation, which is the last part of the container's name.
func Allocation(name string) string { return name[max(0, len(name)-allocationLength):] }

// allocationLength is the length of a Nomad allocation ID.
const allocationLength = 36

// Await waits until [Dir.Allow] is called for a container. It returns false if that does not happen within the limit.
func (d Dir) Await(name, id string, limit time.Duration) (bool, error) {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return false, err
	}
	defer watcher.Close()
	if err := watcher.Add(string(d)); err != nil {
		return false, err
	}
	timeout := time.NewTimer(limit)
	defer timeout.Stop()
	for {
		if ok, err := d.allowed(name, id); ok || err != nil {
			return ok, err
		}
		select {
		case <-watcher.Events:
		case err := <-watcher.Errors:
			return false, err
		case <-timeout.C:
			return false, nil
		}
	}
}

// Delete deletes all files of a container.
func (d Dir) Delete(name string) error {
	var errs []error
	for _, ext := range []string{recordExt, allowedExt, exitCodesExt, checkpointExt} {
		errs = append(errs, os.RemoveAll(d.path(name)+ext))
	}
	return errors.Join(errs...)
}
