package registrylogin

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

// Started returns when the client's current process has started. After a restart, that is no ancestor of its tasks.
func (n *Nomad) Started() (time.Time, error) {
	const startField, ticksPerSecond = 19, 100 // counted after the name; USER_HZ
	here, _ := os.Readlink("/proc/thread-self/ns/net")
	all, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, proc := range all {
		// The namespace is first, because reading the arguments of a pod's process can hang.
		if network, _ := os.Readlink(proc + "/ns/net"); network != here {
			continue
		}
		args := fields(proc + "/cmdline")
		if len(n.Configs) == 0 || len(args) < 2 || args[1] != "agent" || !slices.Equal(configFlags(args[2:]), n.Configs) {
			continue
		}
		stat, _ := os.ReadFile(proc + "/stat") // empty if the process has ended
		if values := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(values) > startField {
			ticks, err := strconv.ParseFloat(string(values[startField]), 64)
			text, _ := os.ReadFile("/proc/uptime") // Sscan fails without it
			var uptime float64
			_, invalid := fmt.Sscan(string(text), &uptime)
			age := time.Duration((uptime - ticks/ticksPerSecond) * float64(time.Second))
			return time.Now().Add(-age), errors.Join(err, invalid)
		}
	}
	return time.Time{}, errors.New("no Nomad agent runs with the configuration that has started this task")
}
