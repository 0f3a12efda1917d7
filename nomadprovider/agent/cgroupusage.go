package agent

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/prometheus/procfs"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// cgroupUsage completes Docker's statistics of the container with the given process.
func (s *engineStats) cgroupUsage(pid int) *agentapi.CgroupUsage {
	u := &agentapi.CgroupUsage{
		UserCPU: s.CPUStats.CPUUsage.UsageInUsermode, SystemCPU: s.CPUStats.CPUUsage.UsageInKernelmode,
		MemoryLimit: s.MemoryStats.Limit, PeakMemory: s.MemoryStats.MaxUsage, LimitHits: s.MemoryStats.Failcnt,
		MappedFiles: s.stat("total_mapped_file", "file_mapped"), Threads: s.PidsStats.Current,
	}
	if s.PidsStats.Limit != math.MaxUint64 {
		u.ThreadLimit = s.PidsStats.Limit
	}
	bytes, calls := s.BlkioStats.IoServiceBytesRecursive, s.BlkioStats.IoServicedRecursive
	u.ReadBytes, u.WrittenBytes = byDevice(bytes, "read"), byDevice(bytes, "write")
	u.Reads, u.Writes = byDevice(calls, "read"), byDevice(calls, "write")
	if counter := memcgroup.OOMCounter(strconv.Itoa(pid)); counter != "" {
		u.OOMKills, _ = memcgroup.OOMKills(counter) // fails if the container has just ended
		readCgroup(u, filepath.Dir(counter))
	}
	return u
}

// readCgroup adds the values that Docker omits. Only cgroup v2 has the files memory.peak and io.stat.
func readCgroup(u *agentapi.CgroupUsage, dir string) {
	text := func(name string) string {
		data, _ := os.ReadFile(filepath.Join(dir, name)) // a missing file adds nothing
		return strings.TrimSpace(string(data))
	}
	if peak, err := strconv.ParseUint(text("memory.peak"), 10, 64); err == nil {
		u.PeakMemory = peak
	}
	for line := range strings.Lines(text("io.stat")) {
		var major, minor, bytes, reads, writes uint64
		const format = "%d:%d rbytes=%d wbytes=%d rios=%d wios=%d"
		if _, err := fmt.Sscanf(line, format, &major, &minor, &bytes, &bytes, &reads, &writes); err == nil {
			device := deviceName(major, minor)
			u.Reads[device], u.Writes[device] = reads, writes
		}
	}
	for id := range strings.FieldsSeq(text("cgroup.procs")) {
		pid, _ := strconv.Atoi(id) // NewProc reports the error
		if p, err := procfs.NewProc(pid); err == nil {
			files, _ := p.FileDescriptorsLen() // none if the process has ended
			u.Processes++
			u.OpenFiles += uint64(files)
		}
	}
}

func byDevice(entries []container.BlkioStatEntry, operation string) map[string]uint64 {
	all := map[string]uint64{}
	for _, e := range entries {
		if strings.EqualFold(e.Op, operation) {
			all[deviceName(e.Major, e.Minor)] += e.Value
		}
	}
	return all
}

// deviceName returns the path of a block device, such as /dev/sda.
func deviceName(major, minor uint64) string {
	byNumber := fmt.Sprintf("/dev/block/%d:%d", major, minor)
	if target, err := os.Readlink("/sys" + byNumber); err == nil {
		return "/dev/" + filepath.Base(target)
	}
	return byNumber
}
