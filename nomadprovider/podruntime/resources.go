package podruntime

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// host is what the resources of a container depend on.
type host struct {
	memory  int64 // in bytes
	cgroup2 bool
	// allowedScore returns the given OOM score adjustment, or the lowest one that runc may set.
	allowedScore func(int) int
	// openFiles is the hard limit that a container inherits from containerd.
	openFiles uint64
}

func thisHost() (host, error) {
	var info unix.Sysinfo_t
	var cgroups unix.Statfs_t
	var files unix.Rlimit
	err := errors.Join(unix.Sysinfo(&info), unix.Statfs(cgroupRoot, &cgroups), unix.Getrlimit(unix.RLIMIT_NOFILE, &files))
	return host{
		memory: int64(info.Totalram) * int64(info.Unit), cgroup2: cgroups.Type == unix.CGROUP2_SUPER_MAGIC,
		allowedScore: allowedScore, openFiles: files.Max,
	}, err
}

// allowedScore tries a negative adjustment on this process. It needs CAP_SYS_RESOURCE, which a nested Docker can lack.
func allowedScore(want int) int {
	const file = "/proc/self/oom_score_adj"
	data, _ := os.ReadFile(file)
	own, _ := strconv.Atoi(strings.TrimSpace(string(data))) // 0 after an error
	if want < own && os.WriteFile(file, []byte(strconv.Itoa(want)), 0) != nil {
		return own
	}
	return want
}

// setResources sets what a kubelet sets for a container, and Nomad does not.
func (h host) setResources(spec, process object, want *runtimespec.Resources) error {
	if err := h.setOpenFiles(process); err != nil || want == nil {
		return err
	}
	linux, resources, cpu, unified := object{}, object{}, object{}, object{}
	err := errors.Join(spec.get("linux", &linux), linux.get("resources", &resources), resources.get("cpu", &cpu),
		resources.get("unified", &unified), process.set("oomScoreAdj", h.allowedScore(h.oomScore(want))))
	if want.CPUShares > 0 {
		err = errors.Join(err, cpu.set("shares", want.CPUShares))
	}
	if want.CPULimit > 0 {
		err = errors.Join(err, cpu.set("period", podcgroup.Period), cpu.set("quota", podcgroup.Quota(want.CPULimit)))
	}
	if want.MemoryLimit > 0 {
		memory := object{}
		err = errors.Join(err, resources.get("memory", &memory), setMemoryLimit(memory, want.MemoryLimit))
		if want.MemoryReservation > 0 {
			err = errors.Join(err, memory.set("reservation", want.MemoryReservation))
		}
		err = errors.Join(err, resources.set("memory", memory))
	}
	if h.cgroup2 {
		// An OOM kill ends all processes of the container.
		err = errors.Join(err, unified.set("memory.oom.group", "1"), resources.set("unified", unified))
	}
	return errors.Join(err, resources.set("cpu", cpu), linux.set("resources", resources), spec.set("linux", linux))
}

// maxOpenFiles is the highest soft limit. Some programs allocate memory for each possible file, or close each.
const maxOpenFiles = 1 << 20

// rlimit is a limit of a process; see the OCI runtime specification, config.md.
type rlimit struct {
	Type string `json:"type"`
	Hard uint64 `json:"hard"`
	Soft uint64 `json:"soft"`
}

// setOpenFiles sets the soft limit of open files to the hard one, unless Docker sets a limit. The systemd unit of
// containerd 2 leaves it at 1,024, and a pod cannot ask for more.
func (h host) setOpenFiles(process object) error {
	files := rlimit{"RLIMIT_NOFILE", h.openFiles, min(h.openFiles, maxOpenFiles)}
	var limits []rlimit
	err := process.get("rlimits", &limits)
	if err != nil || slices.ContainsFunc(limits, func(l rlimit) bool { return l.Type == files.Type }) {
		return err
	}
	return process.set("rlimits", append(limits, files))
}

// oomScore returns the kubelet's OOM score adjustment.
func (h host) oomScore(want *runtimespec.Resources) int { return podcgroup.OOMScore(want, h.memory) }
