// Package procstart finds out whether the process that runc has started runs the container's program.
//
// runc reports a start before it calls execve(2). That call still fails for a program of another architecture, or for
// one whose interpreter is missing.
package procstart

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"time"
)

// Settle is how long a program must last. Until then, it can still be a loader that misses a library, or a shell that
// misses its command. A kubelet looks once a second, and so seldom sees those.
const Settle = 20 * time.Millisecond

// ErrEnded means that the process has ended before, or just after, it became the program. Its exit code has the reason.
var ErrEnded = errors.New("the process has ended at its start")

// Await returns nil when a process that was forked has become another program, and has lasted for [Settle].
func Await(pid int, limit time.Duration) error {
	const pause = 2 * time.Millisecond
	var since time.Time
	for begun := time.Now(); ; time.Sleep(pause) {
		switch alive, replaced := look(pid); {
		case !alive:
			return ErrEnded
		case !replaced && time.Since(begun) > limit:
			return errors.New("the program has not been loaded within " + limit.String())
		case !replaced:
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= Settle:
			return nil
		}
	}
}

// look reads the state of a process; see proc_pid_stat(5).
func look(pid int) (alive, replaced bool) {
	const (
		flagsField, threadsField = 6, 17 // after the name
		exiting, forkedOnly      = 0x4, 0x40
	)
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // empty if the process is gone
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) <= threadsField {
		return false, false
	}
	flags, _ := strconv.ParseUint(fields[flagsField], 10, 64) // the kernel writes a number
	// The first thread of a program can end before the others.
	return flags&exiting == 0 || fields[threadsField] != "1", flags&forkedOnly == 0
}
