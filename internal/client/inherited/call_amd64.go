package inherited

import "golang.org/x/sys/unix"

func (t tracee) replaceCall(r unix.PtraceRegs, fd int) error {
	r.Orig_rax, r.Rdi = unix.SYS_CLOSE, uint64(fd)
	return unix.PtraceSetRegs(int(t), &r)
}

func (t tracee) repeatCall(r unix.PtraceRegs) error {
	r.Rax, r.Rip = r.Orig_rax, r.Rip-2 // the length of the instruction syscall
	return unix.PtraceSetRegs(int(t), &r)
}
