// Package podruns stores the starts and exits of pod containers on a Nomad client.
//
// The runtime (package podruntime) writes the records. It also enforces the back-off before a restart. The agent reads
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

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Dir is a directory with a record file for each container. Each file is named after its container's Docker name
// (agentapi.ContainerName).
type Dir string

// System is the standard directory of the record files on a Nomad client.
const System Dir = "/run/nomad-kubelet/runs"

// Run is the stored record of a container: its latest start, its recent exits, and whether it waits to start.
type Run struct {
	// Allocation is the directory of the container's Nomad allocation.
	Allocation string `json:"allocation"`
	// Log is the name of the container's log, from runtimespec.LogName.
	Log  string           `json:"log"`
	Rule runtimespec.Rule `json:"rule"`
	// Lifecycle has the hooks and probes: a podspec.Container as JSON.
	Lifecycle json.RawMessage `json:"lifecycle,omitempty"`
	// MeasureDisk is true if the agent must report the container's disk usage.
	MeasureDisk bool `json:"measureDisk,omitempty"`
	// Inputs is true if the container needs its image and environment from the agent.
	Inputs bool `json:"inputs,omitempty"`
	// Mounts is true if the container waits until the agent has prepared the volumes of its pod.
	Mounts bool `json:"mounts,omitempty"`
	// Address is the pod's IP address.
	Address string `json:"address,omitempty"`
	// ID is the Docker container ID from the latest start. It changes with each restart.
	ID       string `json:"id,omitempty"`
	Restarts int    `json:"restarts,omitempty"`
	// DockerImage is Docker's ID of the image from the latest start.
	DockerImage string `json:"dockerImage,omitempty"`
	// ImageName is the name of that image in the pod's spec. It is empty without inputs, or with an older runtime.
	ImageName string `json:"imageName,omitempty"`
	// Size is what the container has since its latest start or resize. It is zero if it cannot be resized.
	Size inputs.Size `json:"size,omitzero"`
	// ImageStopSignal is the STOPSIGNAL of that image, or empty.
	ImageStopSignal string `json:"imageStopSignal,omitempty"`
	// Rebooted is true if the machine has rebooted since the latest start, or if the pod has a new [Sandbox] or has
	// lost its own kernel. The start order then applies again.
	Rebooted bool `json:"rebooted,omitempty"`
	// Sandbox is the [Sandbox.ID] at the latest start.
	Sandbox string `json:"sandbox,omitempty"`
	// Kernel is the [Dir.Kernel] at the latest start.
	Kernel string `json:"kernel,omitempty"`
	// Disconnected is true if the pod had no address at the latest attempt to start the container.
	Disconnected bool `json:"disconnected,omitempty"`
	// Started is when the container last started, or zero if it has never started.
	Started time.Time `json:"started,omitzero"`
	// Unconfirmed is true if the program of the latest start was not seen to run. Such a run has ended, or ends by
	// itself. It counts for the back-off, but never as a start for the status or the start order.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Ended is when the container exited after its latest start. It is zero while the container runs.
	Ended time.Time `json:"ended,omitzero"`
	// Ends has the container's most recent exits, oldest first.
	Ends []End `json:"ends,omitempty"`
	// Crashes is the number of exits since the restart back-off was last reset. As in CrashLoopBackOff, a successful
	// exit counts too.
	Crashes int `json:"crashes,omitempty"`
	// Next is the earliest time at which the container may start again.
	Next time.Time `json:"next,omitzero"`
	// WaitingID is the Docker ID of a container that waits for the agent's permission to start, or empty.
	WaitingID string `json:"waits,omitempty"`
	// Sleeper is the Docker ID of the running sleeper, or empty if there is none. A VM that waits to boot also sets
	// this field, to an ID of its qemu process.
	Sleeper string `json:"standIn,omitempty"`
	// BusyClaim is the error of the runtime's latest attempt to create the container, such as a claim that a VM has, or
	// an invalid subPath. It is usually empty. The name is from the third release, whose agent reports it, too.
	BusyClaim string `json:"busyClaim,omitempty"`
	// MachineType is set if a VM does not start, because its saved memory needs a job with this machine type of qemu.
	MachineType string `json:"machineType,omitempty"`
	// UserNetwork is true if a VM does not start, because its saved memory needs a job with the network user.
	UserNetwork bool `json:"userNetwork,omitempty"`
	// EarlierMachine is true if a VM does not start, because its root disk needs a job with version 2 of the machine.
	EarlierMachine bool `json:"earlierMachine,omitempty"`
	// Boot is how far the guest of a running VM has come.
	Boot vmboot.State `json:"boot,omitempty"`
}

// End describes one exit of a container.
type End struct {
	ID      string    `json:"id"`
	Started time.Time `json:"started"`
	Ended   time.Time `json:"ended"`
	// Code is the exit code, or nil if it is unknown. The agent adds it.
	Code *int32 `json:"code,omitempty"`
	// Message is the termination message, at most [messageBytes] long. For a VM, it is the guest's raw exit report; see
	// translate.ParseVMExit.
	Message string `json:"message,omitempty"`
	// OOMKilled is true if the kernel has killed a process of the container for lack of memory.
	OOMKilled bool `json:"oomKilled,omitempty"`
	// Interrupted is true if the container has ended after a signal that did not come from the agent. Nomad sends one to
	// stop a task, and Docker and systemd when they shut down.
	Interrupted bool `json:"interrupted,omitempty"`
	// Replaced is true if the agent has stopped the container for a new image or size. It starts again in any case.
	Replaced bool `json:"replaced,omitempty"`
}

// messageBytes is the maximum length of a termination message, in bytes (pkg/kubelet/container/runtime.go,
// MaxContainerTerminationMessageLength).
const messageBytes = 4096

// keptEnds is the maximum length of [Run.Ends]. It is more than 1, because a container can exit several times before
// nomad-kubelet reads its record.
const keptEnds = 3

// Start records that the container has started with the given Docker ID.
func (r *Run) Start(id string, restarts int, now time.Time) {
	r.ID, r.Restarts, r.Started, r.Ended = id, restarts, now, time.Time{}
	r.WaitingID, r.Sleeper, r.BusyClaim, r.Rebooted, r.Unconfirmed = "", "", "", false, false
}

// End records the exit of a running container, and calculates its restart back-off. If the container is not running,
// End does nothing.
func (r *Run) End(message string, now time.Time) {
	if r.Started.IsZero() || !r.Ended.IsZero() {
		return
	}
	if now.Sub(r.Started) >= backoffReset {
		r.Crashes = 0
	}
	r.Ended = now
	r.Crashes++
	r.Next = now.Add(podtime.Backoff(r.Crashes))
	r.Ends = append(r.Ends, End{ID: r.ID, Started: r.Started, Ended: now, Message: message})
	r.Ends = r.Ends[max(0, len(r.Ends)-keptEnds):]
}

// Last returns the container's latest exit, or nil if there is none.
func (r *Run) Last() *End {
	if len(r.Ends) == 0 {
		return nil
	}
	return &r.Ends[len(r.Ends)-1]
}

// Running reports whether the container is running.
func (r *Run) Running() bool { return !r.Started.IsZero() && r.Ended.IsZero() }

// Message reads a termination message from a file. It returns the first [messageBytes] bytes, or the last ones if the
// argument `last` is true. It returns "" if the file does not exist.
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
		offset = max(0, info.Size()-messageBytes)
	}
	data, err := io.ReadAll(io.NewSectionReader(f, offset, messageBytes))
	return string(data), err
}

// backoffReset is how long a container must run before its restart back-off is reset, as in the kubelet.
const backoffReset = 10 * time.Minute

// The extensions of the files in the directory.
const (
	recordExt     = ".json"      // the record of a container
	allowedExt    = ".allowed"   // the ID of the container that the agent allows to start
	blockedExt    = ".closed"    // the agent forbids all starts in an allocation
	deadlineExt   = ".deadline"  // the [podtime.Deadline] of an allocation
	sandboxExt    = ".sandbox"   // the [Sandbox] of an allocation
	kernelExt     = ".kernel"    // the [Dir.Kernel] of an allocation
	exitCodesExt  = ".codes"     // a container's exit codes, which the agent gets from Docker
	stoppingExt   = ".stopping"  // the ID of the container that the agent stops
	replacingExt  = ".replacing" // the ID of the container that the agent replaces
	sizeExt       = ".size"      // the size that the agent has given to a running container
	checkpointExt = ".kept"      // the hook and probe results that package lifecycle saves
)

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// Prepare creates the directory.
func (d Dir) Prepare() error { return os.MkdirAll(string(d), 0o700) }

// Read returns the record of a container, or an empty record if there is none.
func (d Dir) Read(name string) (r Run, err error) {
	err = read(d.path(name)+recordExt, &r)
	r.Rebooted = r.Rebooted || !r.Started.IsZero() && r.Sandbox != d.Sandbox(Allocation(name)).ID ||
		r.Kernel != "" && r.Kernel != d.Kernel(Allocation(name))
	r.Size = d.size(name, &r)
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
func (d Dir) Write(name string, r Run) error {
	err := write(d.path(name)+recordExt, r) // first, so that the agent need not wait for the disk
	if !r.Started.IsZero() {                // [Dir.Restore] ignores other copies
		_ = writeSyncedCopy(r.Allocation, name+recordExt, r) // a full disk must not stop containers
	}
	return err
}

// newExt is added to the name of a file until it is complete.
const newExt = ".new"

func writeNew(path string, from any) error {
	data, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return os.WriteFile(path+newExt, data, 0o600)
}

func write(path string, from any) error {
	err := writeNew(path, from)
	if err == nil {
		err = os.Rename(path+newExt, path)
	}
	if err != nil {
		return fmt.Errorf("write the record of a container: %w", err)
	}
	return nil
}

// ExitCodes returns a container's recent exit codes, as a map from Docker ID to code. Each restart has a new Docker ID.
func (d Dir) ExitCodes(name string) (codes map[string]int32, err error) {
	err = read(d.path(name)+exitCodesExt, &codes)
	return codes, err
}

// WriteExitCodes replaces the known exit codes of a container.
func (d Dir) WriteExitCodes(name string, codes map[string]int32) error {
	if run, err := d.Read(name); err == nil {
		_ = writeCopy(run.Allocation, name+exitCodesExt, codes) // Nomad knows the codes, too
	}
	return write(d.path(name)+exitCodesExt, codes)
}

// MarkStopping records that the agent is about to stop the container with a Docker ID. Its exit is then not
// [End.Interrupted].
func (d Dir) MarkStopping(name, id string) error { return write(d.path(name)+stoppingExt, id) }

// Stopping reports whether [Dir.MarkStopping] was called for the container with a Docker ID.
func (d Dir) Stopping(name, id string) bool {
	var stopping string
	return read(d.path(name)+stoppingExt, &stopping) == nil && stopping == id
}

// ReadCheckpoint reads a container's hook and probe results, which [Dir.WriteCheckpoint] has saved. If none are saved,
// it does nothing.
func (d Dir) ReadCheckpoint(name string, into any) error {
	return read(d.path(name)+checkpointExt, into)
}

// WriteCheckpoint saves a container's hook and probe results. Package lifecycle reads them after the agent restarts.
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

// Name returns the container name for the path of a record file. ok is false if the file is not a record.
func Name(file string) (name string, ok bool) {
	return strings.CutSuffix(filepath.Base(file), recordExt)
}

// Allow lets a waiting container start. id is the value of its [Run.WaitingID].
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

// WriteDeadline replaces the deadline of an allocation.
func (d Dir) WriteDeadline(allocation string, deadline podtime.Deadline) error {
	return write(d.path(allocation)+deadlineExt, deadline)
}

// Deadline returns when to stop an allocation because of activeDeadlineSeconds. The result is zero if none is stored.
func (d Dir) Deadline(allocation string) (deadline podtime.Deadline, err error) {
	err = read(d.path(allocation)+deadlineExt, &deadline)
	return deadline, err
}

// DeleteAllocation deletes the files that belong to an allocation as a whole.
func (d Dir) DeleteAllocation(allocation string) error {
	at := d.path(allocation)
	return errors.Join(os.RemoveAll(at+blockedExt), os.RemoveAll(at+deadlineExt), os.RemoveAll(at+sandboxExt),
		os.RemoveAll(at+kernelExt))
}

// StartsBlocked reports whether a container must never start again. Starts are blocked after a call of
// [Dir.BlockStarts], and after the pod's activeDeadlineSeconds has expired.
func (d Dir) StartsBlocked(name string) bool {
	if _, err := os.Stat(d.path(Allocation(name)) + blockedExt); err == nil {
		return true
	}
	deadline, err := d.Deadline(Allocation(name))
	return err == nil && !deadline.Stop.IsZero() && time.Now().After(deadline.Stop)
}

// Allocation returns the ID of a container's allocation, which is the last part of the container's name.
func Allocation(name string) string {
	allocation, _ := assume.SplitContainerName(name)
	return allocation
}

// Await waits until the agent calls [Dir.Allow] for a container. It returns false after the given timeout,
// and when the starts are blocked.
func (d Dir) Await(name, id string, limit time.Duration) (bool, error) {
	// Poll, because the machine may have no inotify instance left. With cgroup v2, each container's shim holds one.
	for deadline := time.Now().Add(limit); ; time.Sleep(5 * time.Millisecond) {
		if ok, err := d.allowed(name, id); ok || err != nil || time.Now().After(deadline) || d.StartsBlocked(name) {
			return ok, err
		}
	}
}

// Delete deletes all files of a container.
func (d Dir) Delete(name string) error {
	var errs []error
	for _, ext := range []string{recordExt, allowedExt, exitCodesExt, stoppingExt, replacingExt, sizeExt, checkpointExt} {
		errs = append(errs, os.RemoveAll(d.path(name)+ext))
	}
	return errors.Join(errs...)
}
