package pod

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// counters reads a file in the cgroup of a container. A number without a name has the key "".
func counters(id, file string) map[string]uint64 {
	text, _ := os.ReadFile(filepath.Join(cgroupRoot, guestapi.Cgroup, id, file)) // none without the container
	all := map[string]uint64{}
	for line := range strings.Lines(string(text)) {
		at := strings.LastIndexByte(line, ' ')
		all[line[:max(at, 0)]], _ = strconv.ParseUint(strings.TrimSpace(line[at+1:]), 10, 64) // the kernel writes numbers
	}
	return all
}

// writeUsage implements [guestapi.OpUsage].
func writeUsage(w io.Writer, id string) error {
	cpu, memory, current := counters(id, "cpu.stat"), counters(id, "memory.stat"), counters(id, "memory.current")[""]
	if len(cpu) == 0 {
		return errors.New("the container is not running")
	}
	const microsecond = 1000
	return json.NewEncoder(w).Encode(podkernel.Usage{
		CPU: cpu["usage_usec"] * microsecond, Periods: cpu["nr_periods"], ThrottledPeriods: cpu["nr_throttled"],
		Throttled: cpu["throttled_usec"] * microsecond,
		Memory:    current, WorkingSet: current - min(current, memory["inactive_file"]),
		RSS: memory["anon"], Cache: memory["file"], Faults: memory["pgfault"], MajorFaults: memory["pgmajfault"],
	})
}
