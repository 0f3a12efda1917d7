package logread

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dockerlog"
)

// This file reads the format of Docker's driver "local".

// window is how much a reader sees at once. So a record that begins in the first half is complete.
const window = 2 * dockerlog.MaxSize

// windows has the buffers, so that the log of an idle container needs none.
var windows = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, window) }}

// recordSink gets the content of a file.
type recordSink interface {
	// between is called at each offset before, between and after the records. damaged is true if bytes were skipped.
	between(f *file, damaged bool)
	// take gets a record, and its bytes in the file. Both are valid only during the call.
	take(f *file, r dockerlog.Record, stored []byte) error
}

// readRecords reads from the file's offset to its end. torn is true if the last record is incomplete.
func (f *file) readRecords(ctx context.Context, to recordSink) (torn bool, err error) {
	in := windows.Get().(*bufio.Reader)
	defer windows.Put(in)
	in.Reset(io.NewSectionReader(f, f.offset, f.limit-f.offset))
	advance := func(n int, damaged bool) {
		_, _ = in.Discard(n) // the bytes are in the buffer
		f.offset += int64(n)
		to.between(f, damaged)
	}
	for to.between(f, false); ctx.Err() == nil; {
		data, _ := in.Peek(in.Buffered()) // that reads nothing
		if r, size := dockerlog.Parse(data); size > 0 {
			if err := to.take(f, r, data[:size]); err != nil {
				return false, err
			}
			advance(size, false)
			continue
		}
		data, err := in.Peek(window)
		switch at := dockerlog.Index(data); {
		case err != nil && !errors.Is(err, io.EOF):
			return false, err
		case at > 0:
			advance(at, true)
		case at < 0 && err != nil:
			return len(data) > 0, nil
		case at < 0:
			advance(window-dockerlog.MaxSize, true)
		}
	}
	return false, ctx.Err()
}

// seekLocalTail is [file.seekTail] for this format.
func (f *file) seekLocalTail(records int64, freeze bool) (lacking int64, err error) {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, err
	}
	block := make([]byte, window)
	for end := size; end > 0; {
		start := max(0, end-window)
		n, err := f.ReadAt(block[:end-start], start)
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		for n > dockerlog.MaxSize || start == 0 && n > 0 {
			last := dockerlog.SizeOfLast(block[:n])
			if last == 0 {
				n--
				continue
			}
			if freeze && start+int64(n) == size {
				f.limit = size
			}
			if records == 0 {
				f.offset = start + int64(n)
				return 0, nil
			}
			records, n = records-1, n-last
		}
		end = start + int64(n)
	}
	return records, nil
}
