package vm

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

// bootSector is a guest that writes exit code 6 to its second serial port, waits for a response, and powers off.
var bootSector = []byte{
	0xba, 0xf8, 0x02, // mov dx, 0x2f8
	0xb0, '6', 0xee, // mov al, '6'; out dx, al
	0xb0, '\n', 0xee, // mov al, 10; out dx, al
	0xba, 0xfd, 0x02, // mov dx, 0x2fd
	0xec, 0xa8, 0x01, 0x74, 0xfb, // wait: in al, dx; test al, 1; jz wait
	0xba, 0x04, 0x06, // mov dx, 0x604
	0xb8, 0x00, 0x20, 0xef, // mov ax, 0x2000; out dx, ax
	0xf4, 0xeb, 0xfd, // off: hlt; jmp off
}

// If the command in a VM fails, qemu exits with the next odd code. This also works if the agent starts later.
func TestEnds(t *testing.T) {
	qemu, err := exec.LookPath("qemu-system-x86_64")
	if err != nil {
		t.Skip("qemu is not installed")
	}
	for _, late := range []bool{false, true} {
		dir := t.TempDir()
		disk := make([]byte, 1<<20)
		copy(disk, bootSector)
		disk[510], disk[511] = 0x55, 0xaa
		image := filepath.Join(dir, "boot.img")
		if err := os.WriteFile(image, disk, 0o600); err != nil {
			t.Fatal(err)
		}
		e := Exit{Port: filepath.Join(dir, "exit.sock"), File: filepath.Join(dir, "exit"),
			Monitor: filepath.Join(dir, "end.sock"), Log: hclog.NewNullLogger()}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, qemu, "-machine", "pc,accel=tcg", "-m", "16", "-display", "none", "-nodefaults",
			"-drive", "file="+image+",format=raw,if=ide", "-device", "isa-debug-exit", "-serial", "null",
			"-chardev", "socket,id=exit,path="+e.Port+",server=on,wait=off,logfile="+e.File, "-serial", "chardev:exit",
			"-chardev", "socket,id=end,path="+e.Monitor+",server=on,wait=off", "-mon", "chardev=end,mode=control")
		cmd.Stderr = os.Stderr
		ended := make(chan struct{})
		forward := func() { forwardExitCode(ctx, e); close(ended) }
		if !late {
			go forward()
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if late {
			for e.code() == 0 && ctx.Err() == nil {
				time.Sleep(20 * time.Millisecond)
			}
			go forward()
		}
		err := cmd.Wait()
		if x := (*exec.ExitError)(nil); !errors.As(err, &x) || x.ExitCode() != 7 {
			t.Errorf("late %v: %v", late, err)
		}
		if code, err := os.ReadFile(e.File); err != nil || string(code) != "6\n" {
			t.Errorf("late %v: %q, %v", late, code, err)
		}
		cancel()
		<-ended
	}
}
