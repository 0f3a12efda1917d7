package vm

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"golang.org/x/term"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/interrupt"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
)

// logInterval is the time between two lines of state, unless they go to a terminal.
const logInterval = 10 * time.Second

// A display shows notes, and below them the state of the current step. Both can have a guest's text.
type display struct {
	out io.Writer
	// columns is 0 unless out is a terminal.
	columns int

	mu    sync.Mutex
	width int
	shown time.Time
	last  string
}

func newDisplay(out io.Writer) *display {
	d := &display{out: out, shown: time.Now()}
	if f, ok := out.(*os.File); ok {
		d.columns, _, _ = term.GetSize(int(f.Fd())) // it stays 0 without a terminal
	}
	return d
}

func (d *display) note(format string, args ...any) {
	d.clear()
	printable.Fprintf(d.out, format+"\n", args...)
}

func (d *display) clear() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.width > 0 {
		fmt.Fprintf(d.out, "\r%*s\r", d.width, "")
		d.width = 0
	}
}

func (d *display) state(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	line := []rune("  " + printable.Line(text))
	if d.columns > 0 {
		line = line[:min(len(line), d.columns-1)]
		fmt.Fprintf(d.out, "\r%-*s", d.width, string(line))
		d.width = max(d.width, len(line))
	} else if time.Since(d.shown) >= logInterval && text != d.last {
		d.shown, d.last = time.Now(), text
		fmt.Fprintf(d.out, "%.200s\n", string(line))
	}
}

// confirm asks before data is lost.
func (s *session) confirm(yes bool, loss string) error {
	if s.show.note("%s", loss); yes {
		return nil
	}
	fmt.Fprint(s.show.out, "Go on? [y/N] ")
	answer, err := interrupt.Await(func() (string, error) { return bufio.NewReader(s.in).ReadString('\n') })
	if answer = strings.ToLower(strings.TrimSpace(answer)); answer == "y" || answer == "yes" {
		return nil
	} else if err != nil {
		if fmt.Fprintln(s.show.out); errors.Is(err, interrupt.Err) {
			return fmt.Errorf("%w: nothing has changed", err)
		}
		return errors.New("nothing has changed: to go on without the question, add --yes")
	}
	return errors.New("nothing has changed")
}

// A format is the value of --output.
type format string

func (f *format) String() string { return string(*f) }
func (f *format) Type() string   { return "format" }

func (f *format) Set(value string) error {
	if value != "json" && value != "yaml" {
		return errors.New("use json or yaml")
	}
	*f = format(value)
	return nil
}

func (f format) write(out io.Writer, value any) error {
	if f == "json" {
		return printable.WriteJSON(out, value)
	}
	data, err := yaml.Marshal(value)
	if err == nil {
		_, err = out.Write(data)
	}
	return err
}

// writeTable writes rows like kubectl. The first is the head.
func writeTable(out io.Writer, rows [][]string) error {
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	for _, row := range rows {
		row = slices.Clone(row)
		for i, cell := range row {
			if row[i] = printable.Line(cell); cell == "" {
				row[i] = "<none>"
			}
		}
		fmt.Fprintln(table, strings.Join(row, "\t"))
	}
	return table.Flush()
}
