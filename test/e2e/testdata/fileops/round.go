package main

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// A round is short, because one difference changes all later results.
const steps, page, span = 40, 4096, 3 * page

var names = []string{"a", "b", "c"}

// A round is a sequence of operations in its own directory. Their results have no effect on the random numbers.
type round struct {
	*rand.Rand
	files [3]file
	// linked ends the use of locks, because gVisor has separate ones for each hard link. [tryCalls] shows that.
	linked bool
}

type file struct {
	fd     int
	mapped []byte
}

func (f *file) close() {
	if f.mapped != nil {
		must(unix.Munmap(f.mapped))
	}
	if f.fd >= 0 {
		must(unix.Close(f.fd))
	}
	*f = file{fd: -1}
}

func runRound(dir string, seed, n uint64) {
	own := fmt.Sprint(dir, "/round-", n)
	must(os.MkdirAll(own, 0o755))
	must(os.Chdir(own))
	r, trace := round{Rand: rand.New(rand.NewPCG(seed, n))}, []string{}
	for i := range r.files {
		r.files[i].fd = get(unix.Open(r.name(), unix.O_RDWR|unix.O_CREAT|r.oneOf(0, unix.O_APPEND), 0o644))
		get(unix.Write(r.files[i].fd, r.data()))
	}
	for range steps {
		i := r.IntN(len(r.files))
		trace = append(trace, fmt.Sprint(i, " ", r.step(&r.files[i])))
	}
	for i := range r.files {
		r.files[i].close()
	}
	for _, name := range names {
		trace = append(trace, name+" has "+sum(os.ReadFile(name)))
	}
	report(dir, fmt.Sprint("round ", n), strings.Join(trace, "; "))
}

func (r *round) name() string         { return names[r.IntN(len(names))] }
func (r *round) oneOf(all ...int) int { return all[r.IntN(len(all))] }

// offset is often at the edge of a page.
func (r *round) offset() int64 { return int64(r.oneOf(r.IntN(span), r.IntN(span), r.IntN(3)*page)) }

func (r *round) data() []byte {
	return []byte(strings.Repeat(string(rune('a'+r.IntN(26))), r.oneOf(1+r.IntN(100), page, 1+r.IntN(2*page))))
}

func sum(data []byte, err error) string {
	return fmt.Sprintf("%d bytes %x %v", len(data), crc32.ChecksumIEEE(data), err)
}

func sameFile(a, b string) bool {
	one, _ := os.Stat(a) // a missing file is like no other
	other, _ := os.Stat(b)
	return os.SameFile(one, other)
}

func (r *round) step(f *file) string {
	at, data, name, other := r.offset(), r.data(), r.name(), r.name()
	did := func(results ...any) string { return strings.TrimSpace(fmt.Sprintln(results...)) }
	kind := r.IntN(20)
	if r.linked && kind >= 18 {
		kind = 17
	}
	switch kind {
	case 0, 1:
		flags := r.oneOf(unix.O_RDWR, unix.O_RDWR, unix.O_RDWR, unix.O_WRONLY, unix.O_RDONLY) | r.oneOf(0, unix.O_APPEND) |
			r.oneOf(0, unix.O_CREAT, unix.O_CREAT, unix.O_CREAT|unix.O_TRUNC, unix.O_CREAT|unix.O_EXCL)
		fd, err := unix.Open(name, flags, 0o644)
		if err == nil {
			f.close()
			f.fd = fd
		}
		return did("open", name, fmt.Sprintf("%#o", flags), err)
	case 2, 3:
		n, err := unix.Write(f.fd, data)
		end, _ := unix.Seek(f.fd, 0, unix.SEEK_CUR)
		return did("write", n, err, end)
	case 4, 5:
		n, err := unix.Pwrite(f.fd, data, at)
		return did("pwrite", at, n, err)
	case 6:
		flags := r.oneOf(0, unix.O_APPEND)
		_, err := unix.FcntlInt(uintptr(f.fd), unix.F_SETFL, flags)
		return did("setfl", fmt.Sprintf("%#o", flags), err)
	case 7:
		all := make([]byte, 16*span)
		n, err := unix.Pread(f.fd, all, 0)
		return did("pread", sum(all[:max(n, 0)], err))
	case 8, 9, 10:
		return did("store", at, len(data), f.access(func(content []byte) string {
			return fmt.Sprint(copy(content[min(int(at), len(content)):], data))
		}))
	case 11:
		return did("load", f.access(func(content []byte) string { return sum(content, nil) }))
	case 12:
		if f.mapped != nil {
			return did("msync", unix.Msync(f.mapped, unix.MS_SYNC))
		}
		return did("fsync", unix.Fsync(f.fd))
	case 13:
		return did("ftruncate", at, unix.Ftruncate(f.fd, at))
	case 14:
		return did("truncate", name, at, unix.Truncate(name, at))
	case 15:
		for {
			if err := unix.Fallocate(f.fd, 0, at, int64(len(data))); err != unix.EINTR { // Go sends itself signals
				return did("fallocate", at, len(data), err)
			}
		}
	case 16:
		if name != other && sameFile(name, other) {
			return did("no rename") // see [tryCalls]
		}
		return did("rename", name, other, unix.Rename(name, other))
	case 17:
		if r.IntN(2) == 0 {
			r.linked = true
			return did("link", name, other, unix.Link(name, other))
		}
		return did("unlink", name, unix.Unlink(name))
	case 18:
		how := r.oneOf(unix.LOCK_SH, unix.LOCK_EX, unix.LOCK_UN)
		return did("flock", how, unix.Flock(f.fd, how|unix.LOCK_NB))
	}
	lock := unix.Flock_t{Type: int16(r.oneOf(unix.F_RDLCK, unix.F_WRLCK, unix.F_UNLCK)), Start: at, Len: int64(len(data))}
	return did("lock", lock.Type, at, lock.Len, unix.FcntlFlock(uintptr(f.fd), unix.F_OFD_SETLK, &lock))
}

// access calls use with the part of the file's mapping that is before its end. The mapping stays until it is closed.
func (f *file) access(use func([]byte) string) (result string) {
	var info unix.Stat_t
	err := unix.Fstat(f.fd, &info)
	if err == nil && f.mapped == nil {
		f.mapped, err = unix.Mmap(f.fd, 0, span, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		return err.Error()
	}
	defer func() {
		if recover() != nil {
			result = "SIGBUS"
		}
	}()
	return use(f.mapped[:min(info.Size, span)])
}
