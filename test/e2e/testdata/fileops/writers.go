package main

import (
	"bytes"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// writer is one of two processes that change the same files. Both report whether the files have all changes.
type writer struct {
	dir   string
	first bool
}

const turns = 200

func (w writer) run() {
	must(os.MkdirAll(w.dir, 0o755))
	must(os.Chdir(w.dir))
	own, mark := 0, byte('a')
	if !w.first {
		own, mark = 1, 'b'
	}
	interleaved := func(data []byte) bool { return bytes.Equal(data, bytes.Repeat([]byte("ab"), turns)) }
	complete := func(data []byte) bool { return len(data) == 2*turns && bytes.Count(data, []byte("a")) == turns }

	w.change("appends in turn", unix.O_APPEND, complete, func(fd int) {
		for i := range 4 {
			if i%2 == own {
				get(unix.Write(fd, bytes.Repeat([]byte{mark}, turns/2)))
			}
			w.meet(fmt.Sprint("turn ", i))
		}
	})
	w.change("appends at once", unix.O_APPEND, complete, func(fd int) {
		for range turns {
			get(unix.Write(fd, []byte{mark}))
		}
	})
	record := func(mark string) []byte { return bytes.Repeat([]byte(mark), 999) }
	w.change("whole appends", unix.O_APPEND, func(data []byte) bool {
		return bytes.Count(data, append(record("a"), '\n')) == turns && bytes.Count(data, append(record("b"), '\n')) == turns
	}, func(fd int) {
		for range turns {
			get(unix.Write(fd, append(record(string(mark)), '\n')))
		}
	})
	w.change("writes to one page", 0, interleaved, func(fd int) {
		for i := range turns {
			get(unix.Pwrite(fd, []byte{mark}, int64(2*i+own)))
		}
	})
	w.change("stores to one page", 0, interleaved, func(fd int) {
		must(unix.Ftruncate(fd, 2*turns))
		w.meet("sized")
		mapped := get(unix.Mmap(fd, 0, 2*turns, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED))
		mapped[own] = mark
		w.meet("mapped")
		for i := range turns {
			mapped[2*i+own] = mark
		}
		w.meet("stored")
		must(unix.Msync(mapped, unix.MS_SYNC))
		must(unix.Munmap(mapped))
	})
	// The second writer empties the file, as logrotate does with copytruncate.
	w.change("appends after truncation", unix.O_APPEND, func(data []byte) bool { return string(data) == "a" }, func(fd int) {
		get(unix.Write(fd, []byte("old")))
		w.meet("filled")
		if !w.first {
			must(unix.Ftruncate(fd, 0))
		}
		if w.meet("emptied"); w.first {
			get(unix.Write(fd, []byte{mark}))
		}
	})
	w.change("renames", 0, func(data []byte) bool { return len(data) == turns }, func(int) {
		for range 20 {
			must(os.WriteFile(string(mark), bytes.Repeat([]byte{mark}, turns), 0o644))
			must(os.Rename(string(mark), "renames"))
		}
	})
	w.exclude("flock", func(fd int) error { return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB) })
	w.exclude("fcntl", func(fd int) error {
		return unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	})
	w.exclude("O_EXCL", func(int) error { _, err := unix.Open("only", unix.O_CREAT|unix.O_EXCL, 0o644); return err })
}

// meet returns when both writers have come to the same point.
func (w writer) meet(point string) {
	must(os.WriteFile(fmt.Sprint(point, " ", w.first), nil, 0o644))
	for unix.Access(fmt.Sprint(point, " ", !w.first), unix.F_OK) != nil {
		time.Sleep(5 * time.Millisecond)
	}
}

func (w writer) open(topic string, flags int) int {
	fd := get(unix.Open(topic, unix.O_RDWR|unix.O_CREAT|flags, 0o644))
	w.meet(topic + " begins")
	return fd
}

func (w writer) change(topic string, flags int, good func([]byte) bool, write func(fd int)) {
	fd := w.open(topic, flags)
	write(fd)
	must(unix.Close(fd))
	w.meet(topic + " ends")
	if good(get(os.ReadFile(topic))) {
		report(w.dir, topic, "holds")
		return
	}
	time.Sleep(1100 * time.Millisecond) // a VM pod believes its caches for a second
	report(w.dir, topic, map[bool]string{true: "is late", false: "fails"}[good(get(os.ReadFile(topic)))])
}

// exclude checks that the second writer cannot take what the first one has.
func (w writer) exclude(topic string, take func(fd int) error) {
	fd := w.open(topic, 0)
	if w.first {
		must(take(fd))
	}
	w.meet(topic + " is taken")
	report(w.dir, topic, map[bool]string{true: "holds", false: "fails"}[w.first || take(fd) != nil])
	w.meet(topic + " ends")
}
