package podcgroup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A pod's limits must cover those of its containers at each moment of a resize. So the runtime only raises them, and
// the agent lowers them after all containers have their size (doPodResizeAction in
// pkg/kubelet/kuberuntime/kuberuntime_manager.go).

// sizeFile has what the cgroup of an allocation was last given. Its lock is held during a change.
func sizeFile(allocation string) string { return nameFile(allocation) + "-size" }

// raised returns the wanted size, but no limit below the present one. 0 is no limit.
func raised(now, want runtimespec.Resources) runtimespec.Resources {
	if now == (runtimespec.Resources{}) {
		return want
	}
	higher := func(a, b int64) int64 {
		if a == 0 {
			return 0
		}
		return max(a, b)
	}
	want.CPULimit, want.MemoryLimit = higher(now.CPULimit, want.CPULimit), higher(now.MemoryLimit, want.MemoryLimit)
	return want
}

// setSize creates or changes the cgroup with the given name.
func setSize(allocation, name string, want runtimespec.Resources, mayLower bool) error {
	f, err := os.OpenFile(sizeFile(allocation), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX)
	}
	if err != nil {
		return err
	}
	now := readSize(f)
	if !mayLower {
		want = raised(now, want)
	}
	if _, missing := os.Stat(memoryDir(name)); missing != nil || now == (runtimespec.Resources{}) {
		if err := os.WriteFile(nameFile(allocation), []byte(name), 0o600); err != nil {
			return err
		}
	} else if want == now {
		return nil
	}
	set := setSlice
	if path.IsAbs(name) {
		set = setFiles
	}
	if err := set(name, want); err != nil {
		return err
	}
	data, _ := json.Marshal(want) // the type always marshals
	_, err = f.WriteAt(data, 0)
	return errors.Join(err, f.Truncate(int64(len(data))))
}

// readSize returns zero before the first change.
func readSize(from io.Reader) (r runtimespec.Resources) {
	_ = json.NewDecoder(from).Decode(&r)
	return r
}

// Size returns the limits and shares of an allocation's cgroup. They are zero if it has none.
func Size(allocation string) runtimespec.Resources {
	f, err := os.Open(sizeFile(allocation))
	if err != nil {
		return runtimespec.Resources{}
	}
	defer f.Close()
	return readSize(f)
}

// withName calls f if the allocation has a cgroup.
func withName(allocation string, f func(name string) error) error {
	if Size(allocation) == (runtimespec.Resources{}) {
		return nil
	}
	name, err := os.ReadFile(nameFile(allocation))
	if err != nil || len(name) == 0 {
		return err
	}
	return f(string(name))
}

// Raise is the part of [Resize] that must precede the resize of the containers.
func Raise(allocation string, r runtimespec.Resources) error {
	return withName(allocation, func(name string) error { return setSize(allocation, name, r, false) })
}

// Resize changes the cgroup of an allocation, if there is one. See [CheckMemory].
func Resize(allocation string, r runtimespec.Resources) error {
	return withName(allocation, func(name string) error { return setSize(allocation, name, r, true) })
}

// CheckMemory fails if a lower limit of the pod would get a process killed. Its error omits the usage.
func CheckMemory(allocation string, limit int64) error {
	if now := Size(allocation).MemoryLimit; limit == 0 || now > 0 && now <= limit {
		return nil
	}
	return withName(allocation, func(name string) error {
		usage, cache := "memory.usage_in_bytes", []string{"total_active_file", "total_inactive_file"}
		if unified() {
			usage, cache = "memory.current", []string{"active_file", "inactive_file"}
		}
		text, err := os.ReadFile(filepath.Join(memoryDir(name), usage))
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		var held, n int64
		_, _ = fmt.Sscan(string(text), &held) // 0 after the error above
		// The kernel drops cached files itself. Those of ended containers could stay forever.
		stat, statErr := os.ReadFile(filepath.Join(memoryDir(name), "memory.stat"))
		for line := range strings.Lines(string(stat)) {
			if _, err := fmt.Sscan(line, &usage, &n); err == nil && slices.Contains(cache, usage) {
				held -= n
			}
		}
		if err := errors.Join(err, statErr); err != nil || held < limit {
			return err
		}
		return fmt.Errorf("%d is below current usage", limit)
	})
}

// memoryDir returns the directory in which a pod's cgroup has its memory limit.
func memoryDir(name string) string {
	if unified() {
		return filepath.Join(memcgroup.Root, cgroupPath(name))
	}
	return filepath.Join(memcgroup.Root, "memory", cgroupPath(name))
}
