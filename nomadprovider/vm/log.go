package vm

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
)

// consoleLog copies the output of a VM's console to the container log. Each start of the VM has its own log. qemu
// writes the console to its standard output, which Nomad stores in numbered files.
type consoleLog struct {
	source string // the path of Nomad's files without their number
	state  string // the path of the file that stores the position
	begin  func() (log string, err error)
	// heard, if set, gets the output as it is copied.
	heard func([]byte)
	at    position
}

// A position describes how much console output was copied from Nomad's log files to the container log.
type position struct {
	Log  string `json:"log"`  // the path of the log that is being written
	Runs bool   `json:"runs"` // whether the VM has started since that log was created
	place
	// Earlier is the name of the log of the run before, while it lacks the output before EarlierEnd.
	Earlier    string `json:"earlier,omitzero"`
	EarlierEnd place  `json:"earlierEnd,omitzero"`
	// Gap is where Nomad's files ended when their disk was last seen full.
	Gap gap `json:"gap,omitzero"`
}

// A place is a point in the console output.
type place struct {
	File   int   `json:"file"`   // the number of Nomad's file
	Offset int64 `json:"offset"` // in that file
}

func (p place) before(q place) bool {
	return cmp.Or(cmp.Compare(p.File, q.File), cmp.Compare(p.Offset, q.Offset)) < 0
}

// A gap is a place at which Nomad may have dropped output.
type gap struct {
	place
	Due    bool `json:"due,omitzero"`    // whether the log still needs the notice
	Marked bool `json:"marked,omitzero"` // whether it has the notice
}

// resume loads the saved position in the console output, so that a restarted agent continues there. If the position or
// its log is missing or damaged, resume creates a new log.
func (l *consoleLog) resume() error {
	data, err := os.ReadFile(l.state)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if json.Unmarshal(data, &l.at) != nil {
		l.at = position{}
	}
	l.rewind()
	if l.at.Log == "" || !safefile.Exists(filepath.Dir(l.at.Log)) {
		l.at.Earlier = ""
		return l.next()
	}
	return nil
}

// rewind moves the position back to the end of Nomad's files, if a power cut has shortened them.
func (l *consoleLog) rewind() {
	end, _ := l.sourceEnd()
	for _, p := range []*place{&l.at.place, &l.at.EarlierEnd, &l.at.Gap.place} {
		if end.before(*p) {
			*p = end
		}
	}
}

// sourceEnd returns the end of Nomad's files.
func (l *consoleLog) sourceEnd() (end place, found bool) {
	if files := l.files(); len(files) > 0 {
		end.File = slices.Max(files)
	}
	info, err := os.Stat(l.source + strconv.Itoa(end.File))
	if err == nil {
		end.Offset = info.Size()
	}
	return end, err == nil
}

// next creates the log file for the next start of the VM, and switches to it.
func (l *consoleLog) next() error {
	log, err := l.begin()
	if err != nil {
		return err
	}
	l.at.Log, l.at.Runs = log, false
	return l.save()
}

// start records that the VM has started. If this is a restart, it copies the remaining console output to the old log
// and creates a new log.
func (l *consoleLog) start() (err error) {
	if l.at.Runs {
		err = l.restart()
	}
	l.at.Runs = true
	return errors.Join(err, logfiles.Log(l.at.Log).MarkOpen(), l.save(),
		fsync.Path(filepath.Dir(l.at.Log)), fsync.Path(l.state), fsync.Path(filepath.Dir(l.state)))
}

// restart ends the log of a run, and switches to a new one. Output for which the disk has no room still belongs to the
// old log, and [consoleLog.copy] adds it later.
func (l *consoleLog) restart() error {
	old, endErr := l.at.Log, l.end()
	if err := l.next(); endErr == nil || l.at.Log == old {
		return errors.Join(endErr, err)
	}
	if l.at.Earlier != "" { // only two logs are kept, so that one is deleted now
		l.at.place = l.at.EarlierEnd
	}
	l.at.Earlier = filepath.Base(old)
	l.at.EarlierEnd, _ = l.sourceEnd()
	return endErr
}

// end completes the log of a VM that has ended.
func (l *consoleLog) end() error {
	if err := l.copy(); err != nil {
		return err
	}
	return logfiles.Log(l.at.Log).Complete()
}

// save overwrites the position with one of the same length. That works on a full disk, and after a power cut, the file
// has an earlier position. A new file could be empty.
func (l *consoleLog) save() error {
	data, err := json.Marshal(l.at)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(l.state, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "%-1024s", data)
	return errors.Join(err, f.Close())
}

// copy appends new console output from Nomad's files to the container log, and saves the position. After an error, the
// next call continues where this one has stopped.
func (l *consoleLog) copy() (err error) {
	defer func(before position) {
		if l.at != before {
			err = errors.Join(err, l.save())
		}
	}(l.at)
	l.findGap()
	for {
		if err := l.passPlaces(); err != nil {
			return err
		}
		// Look for a newer file first, then copy. In the opposite order, we would lose any output that Nomad appends to
		// the current file between the two steps.
		later, limit := l.nextFile(), l.limit()
		found, err := l.copyFile(limit)
		if err == nil && l.at.Offset == limit {
			continue
		}
		if err != nil || later < 0 {
			return err
		}
		if !found || later > l.at.File+1 { // Nomad deletes old files
			if err := l.notice(lognotice.Console); err != nil {
				return err
			}
		}
		l.at.File, l.at.Offset = later, 0
	}
}

// findGap notices that Nomad cannot write. A write that fails on a full disk first fills the file's last block.
func (l *consoleLog) findGap() {
	end, found := l.sourceEnd()
	known := l.at.Gap.Due || l.at.Gap.Marked && l.at.Gap.place == end
	if found && !known && end.Offset%logfiles.Block == 0 && logfiles.IsFull(filepath.Dir(l.source)) {
		l.at.Gap = gap{place: end, Due: true}
	}
}

// passPlaces marks a gap and completes the earlier log, if the position has reached their places.
func (l *consoleLog) passPlaces() error {
	if l.at.Gap.Due && !l.at.before(l.at.Gap.place) {
		if err := l.notice(lognotice.DiskFull); err != nil {
			return err
		}
		l.at.Gap.Due, l.at.Gap.Marked = false, true
	}
	if l.at.Earlier == "" || l.at.before(l.at.EarlierEnd) {
		return nil
	}
	earlier := logfiles.Log(l.target())
	l.at.Earlier, l.at.EarlierEnd = "", place{}
	return earlier.Complete()
}

// limit returns the next offset in the current file at which [consoleLog.passPlaces] has work.
func (l *consoleLog) limit() int64 {
	limit := int64(math.MaxInt64)
	if l.at.Gap.Due && l.at.Gap.File == l.at.File {
		limit = l.at.Gap.Offset
	}
	if l.at.Earlier != "" && l.at.EarlierEnd.File == l.at.File {
		limit = min(limit, l.at.EarlierEnd.Offset)
	}
	return limit
}

// target returns the path of the log to which the output at the position belongs.
func (l *consoleLog) target() string {
	if l.at.Earlier != "" {
		return filepath.Join(filepath.Dir(l.at.Log), l.at.Earlier)
	}
	return l.at.Log
}

func (l *consoleLog) notice(n lognotice.Notice) error {
	_, err := appendLog(l.target(), []byte("\n"+n+"\n"))
	return err
}

// files returns the numbers at the end of the names of Nomad's files.
func (l *consoleLog) files() (numbers []int) {
	files, _ := filepath.Glob(l.source + "*") // task names contain no glob characters
	for _, f := range files {
		if n, err := strconv.Atoi(strings.TrimPrefix(f, l.source)); err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// nextFile returns the number of Nomad's next file, or -1 if there is no newer file.
func (l *consoleLog) nextFile() int {
	later := slices.DeleteFunc(l.files(), func(n int) bool { return n <= l.at.File })
	if len(later) == 0 {
		return -1
	}
	return slices.Min(later)
}

// maxLog is the size in bytes at which a log is rotated (the kubelet's containerLogMaxSize).
const maxLog = 10 << 20

// copyFile appends new console output from Nomad's current log file to the pod's log, and advances the position. It
// stops at the offset limit.
func (l *consoleLog) copyFile(limit int64) (found bool, err error) {
	from, err := os.Open(l.source + strconv.Itoa(l.at.File))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer from.Close()
	buf := make([]byte, 32<<10)
	for {
		n, err := from.ReadAt(buf[:min(int64(len(buf)), limit-l.at.Offset)], l.at.Offset)
		if errors.Is(err, io.EOF) {
			err = nil
		}
		if err != nil || n == 0 {
			return true, err
		}
		if n, err = appendLog(l.target(), buf[:n]); l.heard != nil && l.at.Earlier == "" {
			l.heard(buf[:n])
		}
		if l.at.Offset += int64(n); err != nil {
			return true, err
		}
	}
}

// appendLog adds output to a log in the CRI format: time, stream, tag and text. The tag is F for a complete line and P
// for a part of a line. It returns how much of the output is in the log, and leaves no torn record.
func appendLog(path string, output []byte) (copied int, err error) {
	if info, err := os.Stat(path); err == nil && info.Size() > maxLog {
		if err := logfiles.Log(path).Rotate(); err != nil {
			return 0, err
		}
	}
	var out bytes.Buffer
	now := time.Now().UTC().Format(time.RFC3339Nano)
	for line := range bytes.Lines(output) {
		text, complete := bytes.CutSuffix(line, []byte("\n"))
		tag := "P"
		if complete {
			tag = "F"
		}
		fmt.Fprintf(&out, "%s stdout %s %s\n", now, tag, text)
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o640)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, err
	}
	n, err := f.Write(out.Bytes())
	if err == nil {
		return len(output), nil
	}
	whole := out.Bytes()[:bytes.LastIndexByte(out.Bytes()[:n], '\n')+1]
	for range bytes.Lines(whole) { // each has a complete line, because only the last record can have a part
		copied += bytes.IndexByte(output[copied:], '\n') + 1
	}
	return copied, errors.Join(err, f.Truncate(size+int64(len(whole))))
}
