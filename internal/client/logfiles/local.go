package logfiles

import (
	"os"
	"strings"
)

// LocalExt ends the path of a log in the format of Docker's driver "local". Log agents cannot read that, so it must not
// match their patterns, such as *.log and *.log*.
const LocalExt = ".bin"

// Local reports whether the log has the format of package dockerlog. Any other has Docker's JSON, or the CRI's format.
func (l Log) Local() bool { return strings.HasSuffix(string(l), LocalExt) }

// Copy returns the path of the copy that log agents read, for a log that is [Log.Local]. Only the agent writes it.
func (l Log) Copy() string { return strings.TrimSuffix(string(l), LocalExt) + ".log" }

// CopyPosition returns the path of the file that says how much the copy has.
func (l Log) CopyPosition() string { return l.hidden(".copied") }

// CopyFiles returns the paths of all files of the copy.
func (l Log) CopyFiles() []string {
	if !l.Local() {
		return nil
	}
	return []string{l.Copy(), l.Copy() + OlderExt, l.CopyPosition()}
}

func (l Log) originMark() string { return l.hidden(".origin") }

// Origin is [Log.Engine] for a log that is [Log.Local], but it stays after [Log.Detach].
func (l Log) Origin() string {
	if engine := l.Engine(); engine != "" {
		return engine
	}
	engine, _ := os.Readlink(l.originMark())
	return engine
}

// WhileExists calls f while nobody can delete the log. The error is [io/fs.ErrNotExist] if that has happened.
func (l Log) WhileExists(f func() error) error {
	return l.Locked(func() error {
		if _, err := os.Lstat(string(l)); err != nil {
			return err
		}
		return f()
	})
}
