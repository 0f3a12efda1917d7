// Package procstart finds out whether a process that an OCI runtime has started runs the container's program. It reads
// the /proc of Linux or of gVisor.
//
// runc reports a start before it calls execve(2). That call still fails for a program of another architecture, or for
// one whose interpreter is missing. After it, a loader can miss a library, and a shell its command. A kubelet looks once
// a second, and so seldom sees those.
package procstart

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// The durations are numbers of looks, so that they grow if the whole kernel is slow or has used up its CPU quota.
const (
	pause = 4 * time.Millisecond
	// A program has settled if it has waited for something for 20 ms,
	idleLooks = 6
	// or if it has lasted for a second, and has got 20 ms of a CPU,
	busyLooks, busyTicks = 250, 2
	// or at the latest after this time.
	settleLimit = 10 * time.Second
)

// ErrEnded means that the process has ended before, or just after, it became the program. Its exit code has the reason.
var ErrEnded = errors.New("the process has ended at its start")

// Await returns nil when a process that was forked has become another program, and that has settled.
func Await(pid int, limit time.Duration) error {
	first := look(pid, generations)
	for begun := time.Now(); first.alive && !first.replaced; first = look(pid, generations) {
		if time.Since(begun) > limit {
			return errors.New("the program has not been loaded within " + limit.String())
		}
		time.Sleep(pause)
	}
	begun, idle := time.Now(), 0
	for n, p := 0, first; p.alive; n, p = n+1, look(pid, generations) {
		if idle++; p.busy {
			idle = 0
		}
		if idle >= idleLooks || n >= busyLooks && p.ticks >= first.ticks+busyTicks || time.Since(begun) > settleLimit {
			return nil
		}
		time.Sleep(pause)
	}
	return ErrEnded
}

type state struct {
	alive, replaced bool
	// busy is true if the process runs, or waits for a CPU or a file.
	busy bool
	// ticks is its CPU time, in hundredths of a second.
	ticks uint64
}

// generations is how deep a program can be below a shell or an init that waits for it.
const generations = 3

// look reads the state of a process; see proc_pid_stat(5). While it waits, the work of its last child counts as its own.
func look(pid, depth int) (p state) {
	const (
		stateField, flagsField, ticksField, threadsField = 0, 6, 11, 17 // after the name
		exiting, forkedOnly                              = 0x4, 0x40
	)
	read := func(name string) string {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name)) // empty if the process is gone
		return string(text)
	}
	stat := read("stat")
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fields) <= threadsField {
		return p
	}
	number := func(i int) uint64 {
		n, _ := strconv.ParseUint(fields[i], 10, 64) // the kernel writes a number
		return n
	}
	letter, flags := fields[stateField], number(flagsField)
	// The first thread of a program can end before the others. gVisor has no flags.
	p.alive = flags&exiting == 0 && letter != "Z" && letter != "X" || number(threadsField) > 1
	p.replaced = flags&forkedOnly == 0
	p.ticks = number(ticksField) + number(ticksField+1) + number(ticksField+2) + number(ticksField+3)
	// The wait for virtiofs has the letter of any other sleep.
	if p.busy = letter == "R" || letter == "D" || read("wchan") == "request_wait_answer"; p.busy || depth == 0 {
		return p
	}
	if children := strings.Fields(read(fmt.Sprintf("task/%d/children", pid))); len(children) > 0 {
		last, _ := strconv.Atoi(children[len(children)-1]) // the kernel writes a number
		child := look(last, depth-1)
		p.busy, p.ticks = child.busy, p.ticks+child.ticks
	}
	return p
}
