package inherited

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

func (t tracee) replaceCall(r unix.PtraceRegs, fd int) error {
	const callNumber = 0x404 // NT_ARM_SYSTEM_CALL
	number := int32(unix.SYS_CLOSE)
	set := unix.Iovec{Base: (*byte)(unsafe.Pointer(&number)), Len: uint64(unsafe.Sizeof(number))}
	_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_SETREGSET, uintptr(t), callNumber,
		uintptr(unsafe.Pointer(&set)), 0, 0)
	if errno != 0 {
		return errno
	}
	r.Regs[0] = uint64(fd)
	return unix.PtraceSetRegs(int(t), &r)
}

func (t tracee) repeatCall(r unix.PtraceRegs) error {
	r.Pc -= 4 // the length of the instruction svc
	return unix.PtraceSetRegs(int(t), &r)
}
