package vm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// consoleLog copies the output of a VM's console to the container log. Each start of the VM has its own log. qemu
// writes the console to its standard output, which Nomad stores in numbered files.
type consoleLog struct {
	source string // the path of Nomad's files without their number
	state  string // the path of the file that stores the position
	begin  func() (log string, err error)
	at     position
}

// A position describes how much console output was copied from Nomad's log files to the container log.
type position struct {
	Log    string `json:"log"`    // the path of the log that is being written
	Runs   bool   `json:"runs"`   // whether the VM has started since that log was created
	File   int    `json:"file"`   // the number of Nomad's file
	Offset int64  `json:"offset"` // in that file
}

// resume loads the saved position in the console output, so that a restarted agent continues there. If no position was
// saved, resume creates the first log file.
func (l *consoleLog) resume() error {
	data, err := os.ReadFile(l.state)
	if errors.Is(err, fs.ErrNotExist) {
		return l.next()
	}
	if err == nil {
		err = json.Unmarshal(data, &l.at)
	}
	return err
}

// next creates the log file for the next start of the VM, and switches to it.
func (l *consoleLog) next() (err error) {
	if l.at.Log, err = l.begin(); err != nil {
		return err
	}
	l.at.Runs = false
	return l.save()
}

// start records that the VM has started. If this is a restart, it copies the remaining console output to the old log
// and creates a new log.
func (l *consoleLog) start() (err error) {
	if l.at.Runs {
		err = errors.Join(l.copy(), l.next())
	}
	l.at.Runs = true
	return errors.Join(err, l.save())
}

func (l *consoleLog) save() error {
	data, err := json.Marshal(l.at)
	if err != nil {
		return err
	}
	return atomicFile(l.state, data, int64(len(data)))
}

// copy appends new console output from Nomad's files to the container log, and saves the position.
func (l *consoleLog) copy() error {
	for {
		// Look for a newer file first, then copy. In the opposite order, we would lose any output that Nomad appends to
		// the current file between the two steps.
		later := l.nextFile()
		n, err := l.copyFile()
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // Nomad deletes old files
			return err
		}
		l.at.Offset += n
		if later >= 0 {
			l.at.File, l.at.Offset = later, 0
		}
		if n > 0 || later >= 0 {
			if err := l.save(); err != nil {
				return err
			}
		}
		if later < 0 {
			return nil
		}
	}
}

// nextFile looks for Nomad's next log file. It returns the number at the end of the file's name, or -1 if there is no
// newer file.
func (l *consoleLog) nextFile() int {
	files, _ := filepath.Glob(l.source + "*") // task names contain no glob characters
	next := -1
	for _, f := range files {
		n, err := strconv.Atoi(strings.TrimPrefix(f, l.source))
		if err == nil && n > l.at.File && (next < 0 || n < next) {
			next = n
		}
	}
	return next
}

// maxLog is the size in bytes at which a log is rotated (the kubelet's containerLogMaxSize).
const maxLog = 10 << 20

// copyFile appends new console output from Nomad's current log file to the pod's log. It returns the number of copied
// bytes.
func (l *consoleLog) copyFile() (n int64, err error) {
	from, err := os.Open(l.source + strconv.Itoa(l.at.File))
	if err != nil {
		return 0, err
	}
	defer from.Close()
	if _, err := from.Seek(l.at.Offset, io.SeekStart); err != nil {
		return 0, err
	}
	buf := make([]byte, 32<<10)
	for {
		m, err := from.Read(buf)
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err == nil {
			err = appendLog(l.at.Log, buf[:m])
		}
		if err != nil {
			return n, err
		}
		n += int64(m)
	}
}

// appendLog adds output to a log in the CRI format: time, stream, tag and text. The tag is F for a complete line and P
// for a part of a line.
func appendLog(path string, output []byte) error {
	if info, err := os.Stat(path); err == nil && info.Size() > maxLog {
		if err := os.Rename(path, path+".1"); err != nil {
			return err
		}
	}
	var out bytes.Buffer
	now := time.Now().UTC().Format(time.RFC3339Nano)
	for len(output) > 0 {
		line, rest, complete := bytes.Cut(output, []byte("\n"))
		tag := "P"
		if complete {
			tag = "F"
		}
		fmt.Fprintf(&out, "%s stdout %s %s\n", now, tag, line)
		output = rest
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	_, err = f.Write(out.Bytes())
	return errors.Join(err, f.Close())
}
