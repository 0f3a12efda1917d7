package inherited

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// startCat returns the ID of a process that waits in a system call, and a check that it still works.
func startCat(t *testing.T, files ...*os.File) (pid int, echoes func()) {
	cat := exec.CommandContext(t.Context(), "cat")
	cat.ExtraFiles = files
	in, _ := cat.StdinPipe()
	out, _ := cat.StdoutPipe()
	if err := cat.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cat.Wait() })
	lines := bufio.NewReader(out)
	echoes = func() {
		t.Helper()
		_, _ = io.WriteString(in, "hello\n")
		if got, err := lines.ReadString('\n'); got != "hello\n" {
			t.Fatalf("got %q and error %v", got, err)
		}
	}
	echoes()
	return cat.Process.Pid, echoes
}

func TestChildGetsNoLeakedDescriptor(t *testing.T) {
	leaked, err := unix.Open("/", unix.O_PATH, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(leaked)
	inherits := func() bool {
		pid, _ := startCat(t)
		_, err := os.Stat(fmt.Sprintf("/proc/%d/fd/%d/proc", pid, leaked))
		return err == nil
	}
	if !inherits() {
		t.Fatal("the descriptor does not leak")
	}
	if err := KeepFromChildren(); err != nil || inherits() {
		t.Errorf("the child still has the descriptor (error: %v)", err)
	}
}

func TestOnlyDirectoriesAreClosed(t *testing.T) {
	need.Root(t)
	var files []*os.File
	for _, path := range []string{"/", os.DevNull, t.TempDir()} {
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		files = append(files, f)
	}
	pid, echoes := startCat(t, files...)
	if err := CloseDirectories(pid); err != nil {
		t.Fatal(err)
	}
	if got, err := descriptors(strconv.Itoa(pid)); !slices.Equal(got, []int{4}) {
		t.Errorf("got the descriptors %v and error %v, want only 4", got, err)
	}
	echoes()
}
