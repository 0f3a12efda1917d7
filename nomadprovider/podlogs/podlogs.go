// Package podlogs stores container logs on a Nomad client. The logs can be read at the same paths as on a kubelet:
// /var/log/pods/NAMESPACE_NAME_UID/CONTAINER/RUN.log, where RUN is the container's restart count.
//
// The runtime creates the logs of containers, and the agent creates the logs of VMs. The agent reads and deletes all
// logs.
//
// While a container runs, its log is a symbolic link to Docker's log file. Docker deletes that file together with the
// container. To keep the log, [End] first replaces the symbolic link with a hard link. With Docker's driver "local", that
// log is RUN.bin, and RUN.log is the agent's copy of it. Package logfiles describes the other files of a run.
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
// container's allocation. The logs stay at least until Nomad has removed that directory; see [Dir.Clean].
const owner = ".allocation"

// started is the name of a file in a container's log directory. It exists if the container has ever started.
const started = ".started"

// maxRuns is how many logs are kept for a container: the current log, and the one from before the last restart.
const maxRuns = 2

// validName matches the names that runtimespec.LogName returns. A name comes from the Nomad job and becomes part of a
// path. So the pattern must reject names that lead outside the log directory.
var validName = regexp.MustCompile(`^[a-z0-9-]+_[a-z0-9.-]+_[a-zA-Z0-9-]+/[a-z0-9-]+$`)

// Path returns the directory of a container's logs. A pod's name is cut if a file system could not hold all of it.
func (d Dir) Path(name string) string { return filepath.Join(string(d), shorten(name)) }

func shorten(name string) string {
	const longest = 255 // NAME_MAX
	pod, container, _ := strings.Cut(name, "/")
	names, uid := splitUID(pod)
	if over := len(pod) - longest; over > 0 && over < len(names) {
		return names[:len(names)-over] + "_" + uid + "/" + container
	}
	return name
}

// splitUID splits NAMESPACE_NAME_UID before the UID.
func splitUID(pod string) (names, uid string) {
	i := strings.LastIndex(pod, "_")
	return pod[:max(i, 0)], pod[i+1:]
}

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
	dir := d.Path(name)
	if from.DataRoot != "" {
		stored := filepath.Join(from.DataRoot, storeName, shorten(name))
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
		if err := logOf(dir, run).Remove(); err != nil {
			return "", err
		}
	}
	path = file(dir, next)
	if from.ID == "" {
		return path, os.WriteFile(path, nil, 0o640)
	}
	engine := filepath.Join(from.DataRoot, "containers", from.ID, from.ID+engineSuffix)
	if local := assume.LocalLog(from.DataRoot, from.ID); !missing(os.Stat(filepath.Dir(local))) {
		path, engine = localFile(dir, next), local
	}
	return path, logfiles.Log(path).Attach(engine)
}

// engineSuffix is the suffix of Docker's log files in JSON, which are named CONTAINER_ID-json.log.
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

// Number returns N for a path from [Dir.Begin]. N is the container's restart count, unless a start has failed.
func Number(path string) int {
	n, _ := number(filepath.Base(path)) // cannot fail for a path from Begin
	return n
}

// Started reports whether the container has ever been started, in any allocation.
func (d Dir) Started(name string) bool {
	_, err := os.Stat(filepath.Join(d.Path(name), started))
	return err == nil
}

// Find returns the path of a container's latest or previous log. It also returns the container's Docker ID, which is
// empty after the container was removed. The error is [fs.ErrNotExist] if there is no such log.
func (d Dir) Find(name string, previous bool) (path, id string, err error) {
	if !validName.MatchString(name) {
		return "", "", fmt.Errorf("%q does not name a container of a pod", name)
	}
	dir := d.Path(name)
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
	log := logOf(dir, all[i])
	path = string(log)
	engine, err := os.Readlink(path)
	if errors.Is(err, unix.EINVAL) { // not a symbolic link
		return path, "", nil
	}
	if log.Local() {
		return path, filepath.Base(filepath.Dir(filepath.Dir(engine))), err
	}
	return path, strings.TrimSuffix(filepath.Base(engine), engineSuffix), err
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

// logOf returns the log of a run.
func logOf(dir string, run int) logfiles.Log {
	if local := localFile(dir, run); !missing(os.Lstat(local)) {
		return logfiles.Log(local)
	}
	return logfiles.Log(file(dir, run))
}

func localFile(dir string, run int) string {
	return filepath.Join(dir, strconv.Itoa(run)+logfiles.LocalExt)
}

// runs returns the numbers of the logs in dir, in ascending order. Each start of a container gets a new number.
func runs(dir string) ([]int, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var out []int
	for _, e := range entries {
		if n, ok := number(e.Name()); ok {
			out = append(out, n)
		}
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// number returns N for the names N.log and N.bin.
func number(name string) (n int, ok bool) {
	ext := filepath.Ext(name)
	n, err := strconv.Atoi(strings.TrimSuffix(name, ext))
	return n, err == nil && (ext == ".log" || ext == logfiles.LocalExt)
}
