package volume

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// logInterval is the time between two lines of progress, unless they go to a terminal.
const logInterval = 10 * time.Second

// A display shows notes and progress. On a terminal, the progress is one line that changes.
type display struct {
	out      io.Writer
	terminal bool
	// total is the size of an archive that only the command knows.
	total int64
	// width is that of the line of progress on the terminal.
	width        int
	claim        string
	begin, shown time.Time
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

func (d *display) open(out io.Writer) { d.out, d.terminal = out, isTerminal(out) }

func (d *display) show(m volumeapi.Message) {
	if m.Note != "" {
		d.note("%s", m.Note)
	} else if m.Progress != nil {
		d.progress(*m.Progress)
	}
}

func (d *display) note(format string, args ...any) {
	d.clear()
	printable.Fprintf(d.out, format+"\n", args...)
}

func (d *display) clear() {
	if d.width > 0 {
		fmt.Fprintf(d.out, "\r%*s\r", d.width, "")
		d.width = 0
	}
}

func (d *display) progress(p volumeapi.Progress) {
	if p.Claim != d.claim {
		d.claim, d.begin, d.shown = p.Claim, time.Now(), time.Time{}
	}
	line := "  " + volumeapi.FormatBytes(p.Bytes)
	if total := cmp.Or(d.total, p.Total); total > p.Bytes {
		line += fmt.Sprintf(" of about %s (%d%%)", volumeapi.FormatBytes(total), 100*p.Bytes/total)
	}
	if seconds := time.Since(d.begin).Seconds(); seconds > 0.5 {
		line += ", " + volumeapi.FormatBytes(int64(float64(p.Bytes)/seconds)) + "/s"
	}
	if d.terminal {
		d.clear()
		d.width, _ = fmt.Fprint(d.out, line)
	} else if p.Bytes > 0 && time.Since(d.shown) >= logInterval {
		d.shown = time.Now()
		d.note("%s", line)
	}
}

// summary ends an export or an import.
func (d *display) summary(done string, r volumeapi.Result) {
	if r.Omitted != "" {
		d.note("Warning: left out %s.", r.Omitted)
	}
	d.note("%s %s. Files and directories: %d.", done, volumeapi.FormatBytes(r.Bytes), r.Entries)
}
