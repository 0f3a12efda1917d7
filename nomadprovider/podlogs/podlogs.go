// Package podlogs stores container logs on a Nomad client. The logs can be read at the same paths as on a kubelet:
// /var/log/pods/NAMESPACE_NAME_UID/CONTAINER/RUN.log, where RUN is the container's restart count.
//
// The runtime creates the logs of containers, and the agent creates the logs of VMs. The agent reads and deletes all
// logs.
//
// While a container runs, RUN.log is a symbolic link to Docker's log file. Docker deletes that file together with the
// container. To keep the log, [End] first replaces the symbolic link with a hard link. Package logfiles describes
// the other files of a run.
//
// Hard links cannot cross file systems. So the directory for container logs is really in Docker's data-root, and
// /var/log/pods/NAMESPACE_NAME_UID is a symbolic link to that directory.
package podlogs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// Dir is the root directory of pod logs. It has one entry for each pod.
type Dir string

// System is the standard directory of pod logs. A kubelet uses the same path.
const System Dir = "/var/log/pods"

// storeName is the name of the directory in Docker's data-root that contains the log directories of pods.
const storeName = "nomad-kubelet-logs"

// owner is the name of a symbolic link in a container's log directory. The link points to the directory of the
// container's allocation. When Nomad has removed that directory, [Dir.Clean] deletes the logs.
const owner = ".allocation"

// started is the name of a file in a container's log directory. It exists if the container has ever started.
const started = ".started"

// maxRuns is how many logs are kept for a container: the current log, and the one from before the last restart.
const maxRuns = 2

// validName matches the names that runtimespec.LogName returns. A name comes from the Nomad job and becomes part of a
// path. So the pattern must reject names that lead outside the log directory.
var validName = regexp.MustCompile(`^[a-z0-9-]+_[a-z0-9.-]+_[a-zA-Z0-9-]+/[a-z0-9-]+$`)

// Source identifies the container or VM that writes a log.
type Source struct {
	// DataRoot is the data-root of the Docker engine. It is empty for a VM.
	DataRoot string
	// ID is the container's Docker ID. If it is empty, [Dir.Begin] creates an empty log file, and the caller writes the
	// log itself.
	ID string
	// Allocation is the directory of the Nomad allocation.
	Allocation string
}

// Begin creates a new log for a container that is about to start, and deletes the oldest logs. Pass the returned path
// to [End] when the container exits.
func (d Dir) Begin(name string, from Source) (path string, err error) {
	if !validName.MatchString(name) {
		return "", fmt.Errorf("%q does not name a container of a pod", name)
	}
	unlock, err := d.lock()
	if err != nil {
		return "", err
	}
	defer unlock()
	dir := filepath.Join(string(d), name)
	if from.DataRoot != "" {
		stored := filepath.Join(from.DataRoot, storeName, name)
		if err := link(filepath.Dir(stored), filepath.Dir(dir)); err != nil {
			return "", err
		}
		dir = stored
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	if err := link(from.Allocation, filepath.Join(dir, owner)); err != nil {
		return "", err
	}
	old, err := runs(dir)
	if err != nil {
		return "", err
	}
	next := 0
	if len(old) > 0 {
		next = old[len(old)-1] + 1
	}
	for _, run := range old[:max(0, len(old)+1-maxRuns)] {
		if err := logfiles.Log(file(dir, run)).Remove(); err != nil {
			return "", err
		}
	}
	path = file(dir, next)
	if from.ID == "" {
		return path, os.WriteFile(path, nil, 0o640)
	}
	return path, logfiles.Log(path).Attach(filepath.Join(from.DataRoot, "containers", from.ID, from.ID+engineSuffix))
}

// engineSuffix is the suffix of Docker's log files, which are named CONTAINER_ID-json.log.
const engineSuffix = assume.LogSuffix

// End preserves the log of an exited container. It replaces the symbolic link at path with a hard link to Docker's log
// file. The log then stays when Docker deletes its own file.
func End(path string) error { return logfiles.Log(path).Detach() }

// Start records that a container has started; see [Dir.Started]. It takes the path of the container's log file.
// The record and the names of the log outlast a power cut.
func Start(path string) error {
	dir := filepath.Dir(path)
	return errors.Join(os.WriteFile(filepath.Join(dir, started), nil, 0o600), fsync.Path(dir))
}

// Number returns N for a log path that ends in N.log. N is the container's restart count, unless a start has failed.
func Number(path string) int {
	n, _ := strconv.Atoi(strings.TrimSuffix(filepath.Base(path), ".log")) // cannot fail for a path from Begin
	return n
}

// Started reports whether the container has ever been started, in any allocation.
func (d Dir) Started(name string) bool {
	_, err := os.Stat(filepath.Join(string(d), name, started))
	return err == nil
}

// Find returns the path of a container's latest or previous log. It also returns the container's Docker ID, which is
// empty after the container was removed. The error is [fs.ErrNotExist] if there is no such log.
func (d Dir) Find(name string, previous bool) (path, id string, err error) {
	if !validName.MatchString(name) {
		return "", "", fmt.Errorf("%q does not name a container of a pod", name)
	}
	dir := filepath.Join(string(d), name)
	all, err := runs(dir)
	if err != nil {
		return "", "", err
	}
	i := len(all) - 1
	if previous {
		i--
	}
	if i < 0 {
		return "", "", fmt.Errorf("%s: %w", dir, fs.ErrNotExist)
	}
	path = file(dir, all[i])
	engine, err := os.Readlink(path)
	if errors.Is(err, unix.EINVAL) { // not a symbolic link
		return path, "", nil
	}
	return path, strings.TrimSuffix(filepath.Base(engine), engineSuffix), err
}

// Clean deletes the logs of all allocations that Nomad has removed. It also deletes dangling symbolic links.
func (d Dir) Clean() error {
	unlock, err := d.lock()
	if err != nil {
		return err
	}
	defer unlock()
	owners, err := filepath.Glob(filepath.Join(string(d), "*", "*", owner))
	if err != nil {
		return err
	}
	var errs []error
	for _, o := range owners {
		if _, err := os.Stat(o); errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, remove(filepath.Dir(o)))
		}
	}
	pods, err := filepath.Glob(filepath.Join(string(d), "*"))
	if err != nil {
		return err
	}
	for _, pod := range pods {
		target, err := os.Readlink(pod)
		if err != nil || filepath.Base(filepath.Dir(target)) != storeName {
			continue // not a link that Begin created; it may belong to a real kubelet
		}
		if _, err := os.Stat(target); errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, os.Remove(pod))
		}
	}
	return errors.Join(errs...)
}

// remove deletes the log directory of a container. It also deletes the pod's directory if no other container is left.
func remove(dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	pod, err := filepath.EvalSymlinks(filepath.Dir(dir))
	if err != nil {
		return err
	}
	if err := os.Remove(pod); err != nil && !errors.Is(err, unix.ENOTEMPTY) {
		return err
	}
	return nil
}

// lock prevents other processes from changing the directories until unlock is called.
func (d Dir) lock() (unlock func(), err error) {
	if err := os.MkdirAll(string(d), 0o755); err != nil {
		return nil, err
	}
	f, err := os.Open(string(d))
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() { _ = f.Close() }, nil // nothing was written, so an error does not matter
}

// link creates a symbolic link, or changes the target of an existing one.
func link(target, path string) error {
	if old, err := os.Readlink(path); err == nil {
		if old == target {
			return nil
		}
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return os.Symlink(target, path)
}

func file(dir string, run int) string { return filepath.Join(dir, strconv.Itoa(run)+".log") }

// runs returns the number N of each file N.log in dir, in ascending order. Each start of a container gets a new number.
func runs(dir string) ([]int, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var out []int
	for _, e := range entries {
		if text, ok := strings.CutSuffix(e.Name(), ".log"); ok {
			if n, err := strconv.Atoi(text); err == nil {
				out = append(out, n)
			}
		}
	}
	slices.Sort(out)
	return out, nil
}
