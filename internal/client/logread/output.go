package logread

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dockerlog"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
)

// record is a line of a log, or a part of one.
type record struct {
	Text   string    `json:"log"`
	Stream string    `json:"stream"`
	Time   time.Time `json:"time"`
}

// parse reads a record in Docker's JSON format, or in the CRI's: time, stream, F or P for a part, and text.
func parse(line []byte) (r record, ok bool) {
	var err error
	if bytes.HasPrefix(line, []byte("{")) {
		err = json.Unmarshal(line, &r)
	} else if fields := bytes.SplitN(line, []byte(" "), 4); len(fields) == 4 {
		if string(fields[2]) == "P" {
			fields[3] = bytes.TrimSuffix(fields[3], []byte("\n"))
		}
		r.Stream, r.Text = string(fields[1]), string(fields[3])
		r.Time, err = time.Parse(time.RFC3339Nano, string(fields[0]))
	}
	return r, err == nil && (r.Stream == "stdout" || r.Stream == "stderr")
}

// errLimit means that the output has reached the option LimitBytes.
var errLimit = errors.New("the limit is reached")

// output writes the records that the options select, and the notices between them.
type output struct {
	to         io.Writer
	since      time.Time
	omit       string // a stream
	timestamps bool
	room       int64

	// inLine is true if the last text has not ended its line.
	inLine bool
	// last is the time of the last record.
	last time.Time
	// notices wait for the next record. If that is too old for the option since, so is their gap.
	notices []lognotice.Notice
	buf     []byte
}

func newOutput(to io.Writer, o corev1.PodLogOptions) *output {
	out := &output{to: to, timestamps: o.Timestamps, room: math.MaxInt64}
	if o.LimitBytes != nil {
		out.room = *o.LimitBytes
	}
	switch {
	case o.SinceSeconds != nil:
		out.since = time.Now().Add(-time.Duration(*o.SinceSeconds) * time.Second)
	case o.SinceTime != nil:
		out.since = o.SinceTime.Time
	}
	if o.Stream != nil {
		out.omit = map[string]string{corev1.LogStreamStdout: "stderr", corev1.LogStreamStderr: "stdout"}[*o.Stream]
	}
	return out
}

// dockerStart begins each of Docker's records. A text cannot contain it, because its quotes are escaped.
const dockerStart = `{"log":`

// line writes what it can read of a line of the file. Docker appends the next record directly to a torn one.
func (o *output) line(line []byte) error {
	if r, ok := parse(line); ok {
		return o.record(r)
	}
	for len(line) > 0 {
		end := len(line)
		if next := bytes.Index(line[1:], []byte(dockerStart)); next >= 0 {
			end = 1 + next
		}
		r, ok := parse(line[:end])
		if ok {
			if err := o.record(r); err != nil {
				return err
			}
		}
		if line = line[end:]; !ok || len(line) > 0 {
			o.notice(lognotice.Damaged)
		}
	}
	return nil
}

// between implements [recordSink].
func (o *output) between(f *file, damaged bool) {
	if damaged {
		o.notice(lognotice.Damaged)
	}
	if f.offset > f.lastGap && logfiles.GapAt(f.File, f.offset) {
		f.lastGap = f.offset
		o.notice(lognotice.DiskFull)
	}
}

// take implements [recordSink].
func (o *output) take(_ *file, r dockerlog.Record, _ []byte) error {
	end := "\n"
	if r.Partial {
		end = ""
	}
	return o.record(record{string(r.Text) + end, r.Stream, r.Time})
}

func (o *output) record(r record) error {
	if o.last = r.Time; r.Time.Before(o.since) {
		o.notices = nil
		return nil
	}
	if err := o.flush(); err != nil || r.Stream == o.omit {
		return err
	}
	return o.write(r.Time, r.Text)
}

func (o *output) notice(n lognotice.Notice) {
	if !slices.Contains(o.notices, n) {
		o.notices = append(o.notices, n)
	}
}

// flush writes the waiting notices, each on its own line.
func (o *output) flush() error {
	for ; len(o.notices) > 0; o.notices = o.notices[1:] {
		if o.inLine {
			if err := o.write(o.last, "\n"); err != nil {
				return err
			}
		}
		if o.last.IsZero() {
			o.last = time.Now().UTC()
		}
		if err := o.write(o.last, string(o.notices[0])+"\n"); err != nil {
			return err
		}
	}
	return nil
}

func (o *output) write(at time.Time, text string) error {
	o.buf = o.buf[:0]
	if o.timestamps && !o.inLine {
		o.buf = at.AppendFormat(o.buf, lognotice.TimeLayout)
	}
	o.buf = append(o.buf, text...)
	o.inLine = text != "" && text[len(text)-1] != '\n'
	n, err := o.to.Write(o.buf[:max(0, min(int64(len(o.buf)), o.room))])
	if o.room -= int64(n); err == nil && o.room <= 0 {
		return errLimit
	}
	return err
}
