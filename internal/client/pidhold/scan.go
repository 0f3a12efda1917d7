package pidhold

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// scanner finds the plugins of one Nomad client among the processes of the machine.
type scanner struct {
	// prefixes are the directory of the allocations as Nomad names it, and as the kernel does.
	prefixes []string
	// looks counts how often each process was inspected.
	looks map[int]int
}

// enoughLooks is more than one, because a new process may not have called exec or opened its files yet.
const enoughLooks = 3

func newScanner(allocations string) *scanner {
	s := &scanner{prefixes: []string{allocations + "/"}}
	if resolved, err := filepath.EvalSymlinks(allocations); err == nil {
		s.prefixes = append(s.prefixes, resolved+"/")
	}
	return s
}

// newPlugins returns the plugins that no earlier call has returned. It reads no file of an older process.
func (s *scanner) newPlugins() (found []record, err error) {
	proc, err := os.Open("/proc")
	if err != nil {
		return nil, err
	}
	defer proc.Close()
	names, err := proc.Readdirnames(0)
	looks := make(map[int]int, len(names))
	for _, name := range names {
		pid, notNumber := strconv.Atoi(name)
		if notNumber != nil {
			continue
		}
		if looks[pid] = min(s.looks[pid]+1, enoughLooks); s.looks[pid] == enoughLooks {
			continue
		}
		if p, ok := s.inspect("/proc/" + name); ok {
			found, looks[pid] = append(found, record{p, pid}), enoughLooks
		}
	}
	s.looks = looks
	return found, err
}

// inspect returns the plugin that a directory of /proc describes.
func (s *scanner) inspect(dir string) (p plugin, ok bool) {
	if !isOurs(dir) {
		return p, false
	}
	line, _ := os.ReadFile(dir + "/cmdline") // empty if the process has ended
	args := strings.Split(string(line), "\x00")
	var files []string
	switch {
	case len(args) > 2 && args[1] == assume.ExecutorCommand:
		files = []string{assume.ExecutorLog(args[2])}
	case len(args) > 1 && args[1] == assume.LogmonCommand:
		descriptors, _ := filepath.Glob(dir + "/fd/*") // the pattern is valid
		for _, fd := range descriptors {
			file, _ := os.Readlink(fd)
			files = append(files, file)
		}
	}
	for _, file := range files {
		for _, prefix := range s.prefixes {
			if inside, ours := strings.CutPrefix(file, prefix); ours {
				if p.Allocation, p.Task, ok = assume.TaskOfLog(inside); ok {
					p.Kind = args[1]
					return p, true
				}
			}
		}
	}
	return p, false
}

// isOurs reports whether a process has our user and our root directory. A pod can give its processes any arguments.
func isOurs(dir string) bool {
	process, err := os.Stat(dir)
	if err != nil || int(process.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
		return false
	}
	root, err := os.Stat(dir + "/root")
	own, ownErr := os.Stat("/")
	return err == nil && ownErr == nil && os.SameFile(root, own)
}
