package main

import (
	"os"

	"golang.org/x/sys/unix"
)

// tryCalls makes the calls that some file systems refuse. In a round, one refusal would hide all that follows.
func tryCalls(dir string) {
	must(os.MkdirAll(dir+"/calls", 0o755))
	must(os.Chdir(dir + "/calls"))
	rename := func(to string, flags uint) error { return unix.Renameat2(unix.AT_FDCWD, "a", unix.AT_FDCWD, to, flags) }
	for _, c := range []struct {
		name string
		call func(a, b int) error
	}{
		{"O_TMPFILE", func(int, int) error { _, err := unix.Open(".", unix.O_RDWR|unix.O_TMPFILE, 0o644); return err }},
		{"RENAME_NOREPLACE", func(int, int) error { return rename("c", unix.RENAME_NOREPLACE) }},
		{"RENAME_EXCHANGE", func(int, int) error { return rename("b", unix.RENAME_EXCHANGE) }},
		{"FALLOC_FL_PUNCH_HOLE", func(a, _ int) error {
			return unix.Fallocate(a, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 1, 2)
		}},
		{"copy_file_range", func(a, b int) error { _, err := unix.CopyFileRange(a, new(int64), b, nil, 3, 0); return err }},
		{"RWF_APPEND", func(a, _ int) error { _, err := unix.Pwritev2(a, [][]byte{{'x'}}, 0, unix.RWF_APPEND); return err }},
		{"a rename to its own hard link", func(int, int) error {
			must(os.Link("a", "same"))
			must(unix.Rename("a", "same"))
			return unix.Access("a", unix.F_OK)
		}},
		{"a lock through a hard link", func(a, _ int) error {
			must(os.Link("a", "link"))
			must(unix.Flock(a, unix.LOCK_EX))
			if unix.Flock(get(unix.Open("link", unix.O_RDWR, 0)), unix.LOCK_EX|unix.LOCK_NB) == nil {
				return unix.ENOLCK
			}
			return nil
		}},
	} {
		create := func(name string) int {
			fd := get(unix.Open(name, unix.O_RDWR|unix.O_CREAT|unix.O_TRUNC, 0o644))
			get(unix.Write(fd, []byte(name+"123")))
			return fd
		}
		a, b := create("a"), create("b")
		err := c.call(a, b)
		must(unix.Close(a))
		must(unix.Close(b))
		if err != nil {
			report(dir, c.name, "fails")
		} else {
			report(dir, c.name, sum(os.ReadFile("a"))+", "+sum(os.ReadFile("b")))
		}
	}
	must(os.RemoveAll(dir + "/calls"))
}
