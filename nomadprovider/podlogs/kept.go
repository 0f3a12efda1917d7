package podlogs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
)

// The logs of a container stay while its allocation exists, or while its pod has a mark. The leader sets and removes
// the marks. So the logs of an earlier leader, which sets none, go with their allocation.

// marksName is the directory of the marks, next to that of a Nomad client's allocations. A mark is a symbolic link, which
// is never half written. Its name is the pod's UID, and its target is a [keptlogs.Pod].
const marksName = "nomad-kubelet-kept-logs"

func marksDir(allocations string) string { return filepath.Join(filepath.Dir(allocations), marksName) }

var validUID = regexp.MustCompile(`^[a-zA-Z0-9-]+$`)

// container is the log directory of a container or VM.
type container struct {
	dir string
	pod types.UID
	// allocation is the directory of its latest allocation.
	allocation string
}

// containers lists the directories that [Dir.Begin] has made. Those of a kubelet have no owner.
func (d Dir) containers() (all []container, _ error) {
	dirs, err := filepath.Glob(filepath.Join(string(d), "*", "*"))
	for _, dir := range dirs {
		if allocation, err := os.Readlink(filepath.Join(dir, owner)); err == nil {
			_, uid := splitUID(filepath.Base(filepath.Dir(dir)))
			all = append(all, container{dir, types.UID(uid), allocation})
		}
	}
	return all, err
}

func (c container) collected() bool { return missing(os.Stat(filepath.Join(c.dir, owner))) }

func (c container) unwanted() bool {
	return c.collected() && missing(os.Lstat(filepath.Join(marksDir(filepath.Dir(c.allocation)), string(c.pod))))
}

func missing(_ fs.FileInfo, err error) bool { return errors.Is(err, fs.ErrNotExist) }

// Names returns the names of the logs of one Nomad client. allocations is the directory of its allocations.
func (d Dir) Names(allocations string) (names []string, _ error) {
	all, err := d.containers()
	for _, c := range all {
		if filepath.Dir(c.allocation) == allocations {
			names = append(names, filepath.Join(filepath.Base(filepath.Dir(c.dir)), filepath.Base(c.dir)))
		}
	}
	return names, err
}

// Keep does what the leader asks of the Nomad client whose allocations are in a directory.
func (d Dir) Keep(allocations string, r keptlogs.Request) (a keptlogs.Answer, err error) {
	marks := marksDir(allocations)
	if err := setMarks(marks, r.Keep); err != nil {
		return a, err
	}
	if len(r.Release) > 0 {
		if a.Left, err = d.release(allocations, r.Release); err != nil {
			return a, err
		}
	}
	if r.List != "" {
		a.Pods, err = readMarks(marks, r.List)
	}
	return a, err
}

func markOf(marks string, pod types.UID) (string, error) {
	if !validUID.MatchString(string(pod)) {
		return "", fmt.Errorf("%q is not the UID of a pod", pod)
	}
	return filepath.Join(marks, string(pod)), nil
}

func setMarks(marks string, pods []keptlogs.Pod) error {
	if len(pods) == 0 {
		return nil
	}
	if err := os.MkdirAll(marks, 0o700); err != nil {
		return err
	}
	for _, pod := range pods {
		mark, err := markOf(marks, pod.UID)
		if err != nil {
			return err
		}
		target, _ := json.Marshal(pod) // the type always marshals
		if err := link(string(target), mark); err != nil {
			return err
		}
	}
	return fsync.Path(marks)
}

// readMarks returns the pods of a cluster.
func readMarks(marks, cluster string) (pods []keptlogs.Pod, _ error) {
	entries, err := os.ReadDir(marks)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		var pod keptlogs.Pod
		target, _ := os.Readlink(filepath.Join(marks, e.Name())) // then there is no JSON
		if json.Unmarshal([]byte(target), &pod) == nil && pod.Cluster == cluster {
			pods = append(pods, pod)
		}
	}
	return pods, err
}

// release deletes the logs and the marks of pods, and returns [keptlogs.Answer.Left].
func (d Dir) release(allocations string, pods []types.UID) (map[types.UID][]string, error) {
	all, err := d.containers()
	if err != nil {
		return nil, err
	}
	left := map[types.UID][]string{}
	all = slices.DeleteFunc(all, func(c container) bool {
		return filepath.Dir(c.allocation) != allocations || !slices.Contains(pods, c.pod)
	})
	for _, c := range all {
		if id := filepath.Base(c.allocation); !c.collected() && !slices.Contains(left[c.pod], id) {
			left[c.pod] = append(left[c.pod], id)
		}
	}
	if err := d.removeIf(all, container.collected); err != nil {
		return nil, err
	}
	for _, pod := range pods {
		mark, err := markOf(marksDir(allocations), pod)
		if err == nil && left[pod] == nil {
			err = os.RemoveAll(mark)
		}
		if err != nil {
			return nil, err
		}
	}
	return left, nil
}

// ReleaseCluster removes the marks of a cluster that has no leader any more. Its logs then go with their allocations.
func (d Dir) ReleaseCluster(allocations, cluster string) error {
	marks := marksDir(allocations)
	pods, err := readMarks(marks, cluster)
	for _, pod := range pods {
		mark, markErr := markOf(marks, pod.UID)
		if markErr == nil {
			markErr = os.RemoveAll(mark)
		}
		err = errors.Join(err, markErr)
	}
	return errors.Join(err, d.Clean())
}

// Clean deletes the logs whose allocation Nomad has removed, unless the leader keeps them for their pod. It also deletes
// dangling symbolic links.
func (d Dir) Clean() error { return d.clean(container.unwanted) }

// Reclaim is [Dir.Clean], but also deletes the logs that the leader keeps. It does so for the Nomad client whose
// allocations are in a directory, or with "" for all clients of this machine.
func (d Dir) Reclaim(allocations string) error {
	return d.clean(func(c container) bool {
		return c.unwanted() || c.collected() && (allocations == "" || filepath.Dir(c.allocation) == allocations)
	})
}

func (d Dir) clean(due func(container) bool) error {
	all, err := d.containers()
	if err != nil {
		return err
	}
	// A client can have the logs of thousands of pods. No start of a container waits for the search.
	return d.removeIf(slices.DeleteFunc(all, func(c container) bool { return !due(c) }), due)
}

// removeIf deletes the directories that are due, and the links of the pods that have no other.
func (d Dir) removeIf(all []container, due func(container) bool) error {
	unlock, err := d.lock()
	if err != nil {
		return err
	}
	defer unlock()
	var errs []error
	for _, c := range all {
		if due(c) {
			errs = append(errs, c.remove())
		}
	}
	pods, err := filepath.Glob(filepath.Join(string(d), "*"))
	for _, pod := range pods {
		// Any other entry is not a link that Begin has created. It may belong to a real kubelet.
		if target, _ := os.Readlink(pod); filepath.Base(filepath.Dir(target)) == storeName && missing(os.Stat(target)) {
			errs = append(errs, os.Remove(pod))
		}
	}
	return errors.Join(append(errs, err)...)
}

// remove deletes the directory. It also deletes that of the pod if no other container is left.
func (c container) remove() error {
	// Without the lock, the agent could create a file of a copy meanwhile.
	err := logfiles.Log(file(c.dir, 0)).Locked(func() error { return os.RemoveAll(c.dir) })
	pod := filepath.Dir(c.dir)
	if err == nil {
		pod, err = filepath.EvalSymlinks(pod)
	}
	if err == nil {
		err = os.Remove(pod)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTEMPTY) {
		return nil
	}
	return err
}
