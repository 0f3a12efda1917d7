// Package logread reads the log of a container or VM for kubectl logs, and copies it for log agents.
//
// The options and the output are those of the kubelet's reader (k8s.io/cri-client/pkg/logs). That reader skips damaged
// records, and can miss the file after a rotation. This one also reads the file before the latest rotation, and writes
// a [lognotice.Notice] for each gap.
package logread

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
)

// Reader reads one log once.
type Reader struct {
	options corev1.PodLogOptions
	files   *files
	running func(context.Context) bool
	lines   *bufio.Reader
	out     *output
}

// Open opens a log. The error is [io/fs.ErrNotExist] if its files are gone. With the option Follow, running must report
// whether more can be written.
func Open(l logfiles.Log, o corev1.PodLogOptions, running func(context.Context) bool) (*Reader, error) {
	files, err := openFiles(l, l.Engine(), o.Follow)
	if err != nil {
		return nil, err
	}
	r := &Reader{options: o, files: files, running: running}
	if !l.Local() {
		r.lines = bufio.NewReaderSize(nil, 32<<10)
	}
	return r, nil
}

// Close closes the files.
func (r *Reader) Close() { r.files.close() }

// Copy writes the text of the log. With the option Follow, it returns when the writer of the log has ended.
func (r *Reader) Copy(ctx context.Context, to io.Writer) error {
	r.out = newOutput(to, r.options)
	if err := r.copy(ctx); !errors.Is(err, errLimit) {
		return err
	}
	return nil
}

// writeTime is how long a record may be incomplete because its write is in progress.
const writeTime = 50 * time.Millisecond

func (r *Reader) copy(ctx context.Context) error {
	whole, err := r.files.seekTail(r.options.TailLines)
	if err != nil {
		return err
	}
	if whole && r.files.log.Trimmed() {
		r.out.notice(lognotice.Rotated)
	}
	for f, ended := r.files.next(), !r.options.Follow; ; {
		// Look for the next file first. If there is one, this one no longer grows.
		rotated := r.files.hasNext()
		torn, err := r.copyFile(ctx, f)
		if err == nil && torn && ended && !rotated && !r.options.Follow {
			time.Sleep(writeTime)
			torn, err = r.copyFile(ctx, f)
		}
		if err != nil {
			return err
		}
		if torn && (rotated || ended) {
			r.out.notice(lognotice.Damaged)
		}
		switch {
		case rotated:
			if f = r.files.next(); f.afterGap {
				r.out.notice(lognotice.Overrun)
			}
		case ended:
			if r.files.log.Interrupted() {
				r.out.notice(lognotice.PowerCut)
			}
			return r.out.flush()
		default:
			if ended, err = r.await(ctx); err != nil {
				return err
			}
		}
	}
}

// await waits until a followed log may have changed, or its writer has ended.
func (r *Reader) await(ctx context.Context) (ended bool, err error) {
	if err := r.out.flush(); err != nil {
		return false, err
	}
	select {
	case <-r.files.changed:
		return false, nil
	default:
	}
	if !r.running(ctx) {
		return true, r.files.refresh()
	}
	select {
	case <-ctx.Done():
		return false, ctx.Err()
	case <-r.files.changed:
	case <-time.After(time.Second): // an exit need not change a file
	}
	return false, nil
}

// copyFile copies the records from the file's offset to its end. torn is true if the last one is incomplete.
func (r *Reader) copyFile(ctx context.Context, f *file) (torn bool, err error) {
	if r.files.log.Local() {
		return f.readRecords(ctx, r.out)
	}
	r.lines.Reset(io.NewSectionReader(f, f.offset, f.limit-f.offset))
	for ctx.Err() == nil {
		r.out.between(f, false)
		line, size, err := readLine(r.lines)
		if errors.Is(err, io.EOF) {
			return size > 0, nil
		} else if err != nil {
			return false, err
		}
		if f.offset += size; int64(len(line)) < size {
			r.out.notice(lognotice.Damaged)
		}
		if err := r.out.line(line); err != nil {
			return false, err
		}
	}
	return false, ctx.Err()
}

// readLine returns the next line and its size in the file. It omits the zeros that a power cut leaves in place of lost
// data, if the line begins with them or is very long. A VM can write zeros, too.
func readLine(from *bufio.Reader) (line []byte, size int64, err error) {
	const longest = 1 << 20 // a record has at most 32 KiB of text, and Docker needs up to six bytes for one
	var long []byte
	for {
		part, err := from.ReadSlice('\n')
		size += int64(len(part))
		if len(long) > longest {
			long = long[:0]
		}
		if len(long) == 0 {
			part = bytes.TrimLeft(part, "\x00")
		}
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			long = append(long, part...)
		case len(long) == 0:
			return part, size, err
		default:
			return append(long, part...), size, err
		}
	}
}
