package devcluster

import (
	"fmt"
	"os"
	"strings"
)

// AgentPID returns the ID that the machine's agent has on this machine.
func (m *Machine) AgentPID() (found int, err error) {
	namespace, err := os.Readlink(m.Path("/proc/1/ns/pid"))
	if err != nil {
		return 0, err
	}
	err = fmt.Errorf("%s is not running on %s", agentProgram, m.Name)
	eachProcess(func(pid int) {
		cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		own, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", pid))
		if program, rest, _ := strings.Cut(string(cmdline), "\x00"); own == namespace && rest == "" &&
			strings.HasSuffix(program, agentProgram) && inCluster(pid, m.c.opts.Dir) {
			found, err = pid, nil
		}
	})
	return found, err
}
