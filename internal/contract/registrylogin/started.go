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

var errNotRunning = errors.New("no Nomad agent runs with the configuration that has started this task")

// process returns the directory in /proc of the client's current process, or "". After a restart, that is no ancestor of
// its tasks.
func (n *Nomad) process() string {
	here, _ := os.Readlink("/proc/thread-self/ns/net")
	all, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, proc := range all {
		// The namespace is first, because reading the arguments of a pod's process can hang.
		if network, _ := os.Readlink(proc + "/ns/net"); network != here || !isPeer(proc) {
			continue
		}
		args := fields(proc + "/cmdline")
		if len(n.Configs) > 0 && len(args) > 1 && args[1] == "agent" && slices.Equal(configFlags(args[2:]), n.Configs) {
			return proc
		}
	}
	return ""
}

// isPeer reports whether a process has our real user and our root directory. Any user and any container can imitate
// Nomad's arguments, and must not choose the environment of a program that we run.
func isPeer(proc string) bool {
	status, _ := os.ReadFile(proc + "/status") // empty if the process has ended
	if !bytes.Contains(status, fmt.Appendf(nil, "\nUid:\t%d\t", os.Getuid())) {
		return false
	}
	ours, _ := os.Stat("/")
	theirs, err := os.Stat(proc + "/root")
	return err == nil && os.SameFile(ours, theirs)
}

// environment returns that of the client's current process. While Nomad is stopped, it returns [Nomad.Env].
func (n *Nomad) environment() []string {
	if proc := n.process(); proc != "" {
		return fields(proc + "/environ")
	}
	return n.Env
}

// Started returns when the client's current process has started.
func (n *Nomad) Started() (time.Time, error) {
	const startField, ticksPerSecond = 19, 100 // counted after the name; USER_HZ
	proc := n.process()
	if proc == "" {
		return time.Time{}, errNotRunning
	}
	stat, _ := os.ReadFile(proc + "/stat") // empty if the process has ended
	values := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(values) <= startField {
		return time.Time{}, errNotRunning
	}
	ticks, err := strconv.ParseFloat(string(values[startField]), 64)
	text, _ := os.ReadFile("/proc/uptime") // Sscan fails without it
	var uptime float64
	_, invalid := fmt.Sscan(string(text), &uptime)
	age := time.Duration((uptime - ticks/ticksPerSecond) * float64(time.Second))
	return time.Now().Add(-age), errors.Join(err, invalid)
}
