//go:build !amd64 && !arm64

package inherited

import (
	"errors"

	"golang.org/x/sys/unix"
)

func (tracee) replaceCall(unix.PtraceRegs, int) error { return errors.ErrUnsupported }
func (tracee) repeatCall(unix.PtraceRegs) error       { return errors.ErrUnsupported }
