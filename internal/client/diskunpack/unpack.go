package diskunpack

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/bzip2"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strconv"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/selfchild"
)

const (
	// mostLayers allows a compressed OVA with a compressed disk.
	mostLayers = 3
	// mostWindow is the largest window that zstd itself unpacks without a flag.
	mostWindow = 128 << 20
	bufferSize = 256 << 10
)

var child = selfchild.Child{Name: "nomad-kubelet-unpack-disk", Func: runChild}

func init() { child.Main() }

var errWindow = errors.New("needs too much memory to unpack: " +
	"compress it with a dictionary of at most 64 MiB (xz -9), or a window of at most 128 MiB (zstd --long=27)")

// Unpack writes the file that is inside all layers of a packed file. The offset of from shows the progress.
func Unpack(ctx context.Context, to io.Writer, from *os.File, disk DiskSize) error {
	if _, err := from.Seek(0, io.SeekStart); err != nil {
		return err
	}
	out := &output{w: to}
	err := child.Run(ctx, strconv.FormatInt(int64(disk), 10), from, nil, out)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, selfchild.ErrMemory):
		return errWindow
	}
	return cmp.Or(out.err, context.Cause(ctx), explainKill(err))
}

// output keeps the error of a writer. The child would only report its broken pipe.
type output struct {
	w   io.Writer
	err error
}

func (o *output) Write(p []byte) (n int, err error) {
	n, o.err = o.w.Write(p)
	return n, o.err
}

func runChild(arg string, file *os.File) error {
	disk, err := strconv.ParseInt(arg, 10, 64)
	seconds := uint64(cpuTime.Seconds())
	if err := errors.Join(err, unix.Setrlimit(unix.RLIMIT_CPU, &unix.Rlimit{Cur: seconds, Max: seconds})); err != nil {
		return err
	}
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, niceness) // fails if the agent is even nicer
	debug.SetGCPercent(10)                               // the heap is one dictionary, which must not count twice
	return (&unpacker{to: os.Stdout, disk: DiskSize(disk)}).unpack(file, 0)
}

// An unpacker streams one image through all its layers.
type unpacker struct {
	to   io.Writer
	disk DiskSize
}

// unpack writes the innermost file of r, which has the given number of layers around it.
func (u *unpacker) unpack(r io.Reader, layers int) error {
	in := bufio.NewReaderSize(&limited{r: r, left: u.disk.fileLimit(), disk: u.disk}, bufferSize)
	head, err := in.Peek(diskformat.HeadSize)
	if err != nil && err != io.EOF {
		return err
	}
	format := diskformat.OfHead(head)
	switch {
	case !format.Packed():
		_, err := io.CopyBuffer(struct{ io.Writer }{u.to}, struct{ io.Reader }{in}, make([]byte, bufferSize))
		return err
	case layers == mostLayers:
		return fmt.Errorf("has more than %d layers of compression and archives: unpack it", mostLayers)
	case format == diskformat.Tar:
		return u.unpackArchive(in, layers)
	}
	content, err := decompress(format, in)
	if err != nil {
		return damaged(format, err)
	}
	return u.unpack(layer{content, format}, layers+1)
}

func decompress(format diskformat.Format, in *bufio.Reader) (io.Reader, error) {
	switch format {
	case diskformat.Gzip:
		r, err := gzip.NewReader(in)
		return gzipMembers{r, in}, err
	case diskformat.Bzip2:
		return bzip2.NewReader(in), nil
	case diskformat.Zstd:
		return zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(mostWindow), zstd.WithDecoderMaxMemory(mostWindow))
	}
	return xz.NewReader(bufio.NewReaderSize(&xzEnd{r: in}, bufferSize))
}

// gzipMembers ignores what follows the last member, as gzip does. OpenWrt has its signature there.
type gzipMembers struct {
	member *gzip.Reader
	in     *bufio.Reader
}

func (g gzipMembers) Read(p []byte) (int, error) {
	for {
		g.member.Multistream(false)
		n, err := g.member.Read(p)
		if err != io.EOF {
			return n, err
		}
		if next, err := g.in.Peek(2); diskformat.OfHead(next) != diskformat.Gzip {
			return n, cmp.Or(err, io.EOF)
		}
		if err := g.member.Reset(g.in); err != nil || n > 0 {
			return n, err
		}
	}
}

// xzEnd fails unless its data ends like an xz stream. Package xz takes a cut between two blocks for the end.
type xzEnd struct {
	r    io.Reader
	last [2]byte // before the padding
}

func (x *xzEnd) Read(p []byte) (int, error) {
	n, err := x.r.Read(p)
	data := bytes.TrimRight(p[:n], "\x00")
	for _, b := range data[max(0, len(data)-2):] {
		x.last = [2]byte{x.last[1], b}
	}
	if err == io.EOF && string(x.last[:]) != "YZ" {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// A problem is an error of one layer. The layers inside it pass it on unchanged.
type problem struct{ error }

func damaged(format diskformat.Format, err error) error {
	switch {
	case errors.As(err, new(problem)):
		return err
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return problem{errWindow}
	}
	return problem{fmt.Errorf("is %s that cannot be unpacked: %w", format, err)}
}

// layer is the content of a compressed file or an archive. It names the format in its errors.
type layer struct {
	r      io.Reader
	format diskformat.Format
}

func (l layer) Read(p []byte) (int, error) {
	n, err := l.r.Read(p)
	if err != nil && err != io.EOF {
		err = damaged(l.format, err)
	}
	return n, err
}

// limited fails if a layer is too large for the disk. It repeats an error, because a bufio.Reader reads on after Peek.
type limited struct {
	r    io.Reader
	left int64
	disk DiskSize
	err  error
}

func (l *limited) Read(p []byte) (n int, _ error) {
	if l.err == nil {
		n, l.err = l.r.Read(p)
	}
	if l.left -= int64(n); l.left < 0 {
		l.err = problem{l.disk.exceeded()}
	}
	return n, l.err
}
