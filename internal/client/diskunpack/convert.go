package diskunpack

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/confine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/selfchild"
)

// converter is the user of qemu-img. It is above those of VMs. Two conversions see nothing of each other.
const converter = 0x7fff0000

// The files that qemu-img sees.
const inFile, outFile = "/image", "/disk"

// drivers has qemu's names of formats, with their options.
var drivers = map[diskformat.Format]string{
	diskformat.VMDK: "vmdk", diskformat.VHDX: "vhdx", diskformat.VDI: "vdi",
	// By default, qemu 7.2 cuts a disk of VirtualBox or Azure off at the end of its last whole cylinder.
	diskformat.VHD: "vpc,force_size_calc=current_size",
}

// A Conversion turns the disk of another hypervisor into qcow2. A raw result could look like another format.
type Conversion struct {
	// From and To are the caller's own files, and To is empty. Both belong to another user for the time.
	From, To *os.File
	// Format is that of From. It is not [diskformat.FixedVHD], which needs no conversion.
	Format diskformat.Format
	Disk   DiskSize
	// Progress gets the percentage that is done.
	Progress func(percent int)
}

// Run converts the disk with the client's qemu-img.
func (c Conversion) Run(ctx context.Context) (err error) {
	program, err := exec.LookPath("qemu-img")
	if err != nil {
		return fmt.Errorf("is %s, but the Nomad client has no qemu-img to convert it: "+
			"install the package qemu-utils there (qemu-img on RHEL)", c.Format)
	}
	for _, f := range []*os.File{c.From, c.To} {
		if err := f.Chown(converter, converter); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, f.Chown(os.Geteuid(), os.Getegid())) }()
	}
	image, info := "driver="+drivers[c.Format]+",file.filename="+inFile, &head{most: 64 << 10}
	if err := c.qemuImg(ctx, info, program, "info", "--output=json", "--image-opts", image); err != nil {
		return err
	}
	if err := c.check(info.data); err != nil {
		return err
	}
	return c.qemuImg(ctx, percentages(c.Progress), program,
		"convert", "-p", "-m", "4", "-O", "qcow2", "--image-opts", image, outFile)
}

// check reads what qemu-img has found in the header.
func (c Conversion) check(report []byte) error {
	var info struct {
		Size     int64  `json:"virtual-size"`
		Parent   string `json:"backing-filename"`
		Specific struct {
			Data struct{ Extents []struct{ Filename string } }
		} `json:"format-specific"`
	}
	if err := json.Unmarshal(report, &info); err != nil {
		return fmt.Errorf("is %s that qemu-img cannot describe: %w", c.Format, err)
	}
	for _, e := range info.Specific.Data.Extents {
		if e.Filename != inFile {
			return diskformat.VMDKDescriptor.Refusal()
		}
	}
	switch {
	case info.Parent != "":
		return diskformat.VMDKDelta.Refusal() // the other drivers have no parents
	case info.Size > mostSize:
		return errMostSize
	case c.Disk > 0 && info.Size > int64(c.Disk):
		return c.Disk.lacks(info.Size)
	}
	return nil
}

func (c Conversion) qemuImg(ctx context.Context, stdout io.Writer, program string, args ...string) error {
	stderr := &head{most: 300}
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	err := confine.Run(cmd, confine.Task{
		User: converter, Niceness: niceness,
		Files: []confine.File{{From: c.From.Name(), To: inFile}, {From: c.To.Name(), To: outFile, Writable: true}},
		Limits: map[int]uint64{
			unix.RLIMIT_CPU: uint64(cpuTime.Seconds()), unix.RLIMIT_FSIZE: uint64(c.Disk.fileLimit()),
			unix.RLIMIT_DATA: selfchild.Memory, unix.RLIMIT_STACK: 2 << 20, // the stacks of threads count as data
			unix.RLIMIT_NOFILE: 64, unix.RLIMIT_NPROC: 512, unix.RLIMIT_CORE: 0,
		},
	})
	// Its environment is empty, so the messages are in English.
	switch text := strings.TrimSpace(string(stderr.data)); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case strings.Contains(text, "File too large"):
		return c.Disk.exceeded()
	case strings.Contains(text, "No space left on device"):
		return unix.ENOSPC
	case explainKill(err) != err:
		return explainKill(err)
	default:
		return fmt.Errorf("is %s that qemu-img cannot convert: %q", c.Format, cmp.Or(text, err.Error()))
	}
}

// head keeps the first bytes that are written to it.
type head struct {
	most int
	data []byte
}

func (h *head) Write(p []byte) (int, error) {
	h.data = append(h.data, p[:min(len(p), h.most-len(h.data))]...)
	return len(p), nil
}

// percentages reads the output of qemu-img's option -p.
type percentages func(int)

var percentage = regexp.MustCompile(`^([0-9]{1,3})\.[0-9]+/100%`)

func (f percentages) Write(p []byte) (int, error) {
	if last := percentage.FindSubmatch(p[bytes.LastIndexByte(p, '(')+1:]); last != nil {
		n, _ := strconv.Atoi(string(last[1])) // it has only digits
		f(min(n, 100))
	}
	return len(p), nil
}
