package vm

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// maxReport is the size of the longest report of a guest: an exit code and a termination message.
const maxReport = int64(len("255\r\n") + 4096)

// readReport returns what the guest has reported about its command. code is nil if that is not an exit code.
func readReport(file string) (report string, code *int32, err error) {
	err = safefile.With(file, os.O_RDONLY, func(f *os.File) error {
		data, err := io.ReadAll(io.LimitReader(f, maxReport))
		report = string(data)
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil, nil
	}
	// ParseExit wants a matching exit code of qemu. That of a crash matches every failure.
	if code, _ = vmspec.ParseExit(0, report); code == nil {
		code, _ = vmspec.ParseExit(crashedCode, report)
	}
	return report, code, err
}

// interruptedFile has the ID of the latest qemu process that Nomad has asked to stop before the agent did.
const interruptedFile = "local/.k8s/interrupted"

// markInterrupted records that Nomad stops a command that still runs; see [podruns.End.Interrupted].
func (v *VM) markInterrupted() error {
	id := v.socketID()
	_, code, err := readReport(v.path(vmspec.Exit))
	if code != nil || v.record.Dir.Stopping(v.record.Name, id) {
		return err
	}
	return os.WriteFile(v.path(interruptedFile), []byte(id), 0o600)
}

// endRun adds the VM's exit time and the guest's report to `run`. The next boot erases the report.
func (v *VM) endRun(run *podruns.Run) error {
	if !run.Running() {
		return nil
	}
	report, code, err := readReport(v.path(vmspec.Exit))
	run.End(report, time.Now())
	run.Last().OOMKilled = v.limits.OOMKilled()
	if code != nil {
		run.Last().Code = new(min(*code, crashedCode))
	}
	id, markErr := os.ReadFile(v.path(interruptedFile))
	// On a full disk, the file is empty.
	run.Last().Interrupted = markErr == nil && (len(id) == 0 || string(id) == run.ID)
	return err
}
