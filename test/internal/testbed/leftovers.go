package testbed

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// marks identify what belongs to a cluster. They do not depend on what devcluster believes to have created.
type marks struct {
	// dir is the state directory, or empty.
	dir string
	// names matches devices, network namespaces and cgroups.
	names   *regexp.Regexp
	subnets []netip.Prefix
	// texts are the IDs of allocations.
	texts []string
}

func (s *Slot) marks() marks {
	m := marks{names: regexp.MustCompile(fmt.Sprintf(`\bnk[a-z]+%d`, s.PortBase)), subnets: s.Subnets}
	if s.Home != "" {
		m.dir = s.Dir()
	}
	return m
}

// check fails if something is left. It kills nothing, because a process can be a user's shell.
func (m marks) check() error {
	// The kernel removes the devices of a network namespace some time after its last process.
	return Poll(context.Background(), 5*time.Second, func() error {
		if left := m.find(); len(left) > 0 {
			return errors.New("these outlive the cluster:\n" + strings.Join(left, "\n"))
		}
		return nil
	})
}

// machineState lists the mounts, cgroups, devices, addresses, routes and rules. A machine may lack a program.
const machineState = `PATH=$PATH:/usr/sbin:/sbin
	cat /proc/self/mountinfo; ls -d /sys/fs/cgroup/*nk* /sys/fs/cgroup/*/*nk*
	ip -o link; ip -o address; ip route show table all; ip rule; iptables-save; nft list ruleset`

// find returns a line for each thing that has a mark.
func (m marks) find() (left []string) {
	state, _ := exec.Command("sh", "-c", machineState).Output() // see machineState
	for line := range strings.Lines(string(state)) {
		if m.on(line) {
			left = append(left, strings.TrimSpace(line))
		}
	}
	for pid, command := range m.processes() {
		left = append(left, fmt.Sprintf("process %d: %.200s", pid, command))
	}
	return left
}

var ipv4 = regexp.MustCompile(`\b\d+\.\d+\.\d+\.\d+\b`)

func (m marks) on(line string) bool {
	if m.inDir(line) || m.names.MatchString(line) ||
		slices.ContainsFunc(m.texts, func(text string) bool { return strings.Contains(line, text) }) {
		return true
	}
	return slices.ContainsFunc(ipv4.FindAllString(line, -1), func(text string) bool {
		address, err := netip.ParseAddr(text)
		return err == nil && slices.ContainsFunc(m.subnets, func(p netip.Prefix) bool { return p.Contains(address) })
	})
}

func (m marks) inDir(text string) bool { return m.dir != "" && strings.Contains(text, m.dir) }

// processes returns the command lines of the processes that name the directory, or work in it.
func (m marks) processes() map[int]string {
	found := map[int]string{}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range dirs {
		pid, _ := strconv.Atoi(filepath.Base(dir))
		// These are empty for a process that has ended.
		command, _ := os.ReadFile(dir + "/cmdline")
		cwd, _ := os.Readlink(dir + "/cwd")
		if pid != os.Getpid() && (m.inDir(string(command)) || m.inDir(cwd)) {
			found[pid] = strings.ReplaceAll(string(command), "\x00", " ")
		}
	}
	return found
}
