package logread

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubelet "k8s.io/cri-client/pkg/logs"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// container writes a log like Docker. Its nth record has the time epoch plus n seconds.
type container struct {
	t       *testing.T
	log     logfiles.Log
	engine  string
	file    *os.File
	records int
	ended   atomic.Bool
}

func newContainer(t *testing.T, dir string) *container {
	return attach(t, logfiles.Log(dir+"/logs/0.log"), dir+"/c/c-json.log")
}

func attach(t *testing.T, log logfiles.Log, engine string) *container {
	c := &container{t: t, log: log, engine: engine}
	c.must(os.Mkdir(filepath.Dir(string(log)), 0o755), os.MkdirAll(filepath.Dir(engine), 0o755))
	c.create()
	c.must(c.log.Attach(c.engine))
	t.Cleanup(func() { c.file.Close() })
	return c
}

func (c *container) must(errs ...error) {
	c.t.Helper()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
}

func (c *container) create() {
	var err error
	c.file, err = os.OpenFile(c.engine, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	c.must(err)
}

func (c *container) encode(stream, text string) string {
	c.records++
	r := record{text, stream, epoch.Add(time.Duration(c.records) * time.Second)}
	if c.log.Local() {
		return encodeLocal(r)
	}
	line, _ := json.Marshal(r)
	return string(line) + "\n"
}

func (c *container) append(data string) {
	_, err := c.file.WriteString(data)
	c.must(err)
}

func (c *container) print(lines ...string) {
	for _, line := range lines {
		c.append(c.encode("stdout", line+"\n"))
	}
}

func (c *container) rotate() {
	c.must(c.file.Close(), os.RemoveAll(c.engine+".1"), os.Rename(c.engine, c.engine+".1"))
	c.create()
}

func (c *container) remove() {
	c.ended.Store(true)
	_ = c.file.Close() // a power cut has closed it before
	c.must(os.RemoveAll(filepath.Dir(c.engine)))
}

// keep runs the agent's keeper.
func (c *container) keep() {
	k, err := logfiles.NewKeeper(func(_ logfiles.Log, err error) { c.t.Error(err) })
	c.must(err)
	done := make(chan error)
	go func() { done <- k.Run(c.t.Context()) }()
	c.t.Cleanup(func() { c.must(<-done) })
	k.Add(c.log)
}

func (c *container) await(what string, is func() bool) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); !is(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatal("timeout: ", what)
		}
	}
}

func (c *container) open(o corev1.PodLogOptions) *Reader {
	c.t.Helper()
	r, err := Open(c.log, o, func(context.Context) bool { return !c.ended.Load() })
	c.must(err)
	c.t.Cleanup(r.Close)
	return r
}

func (c *container) read(o corev1.PodLogOptions) string {
	c.t.Helper()
	r, out := c.open(o), &strings.Builder{}
	defer r.Close()
	c.must(r.Copy(c.t.Context(), out))
	return out.String()
}

func lines(all ...lognotice.Notice) (text string) {
	for _, line := range all {
		text += string(line) + "\n"
	}
	return text
}

func (c *container) want(o corev1.PodLogOptions, want ...lognotice.Notice) {
	c.t.Helper()
	if got := c.read(o); got != lines(want...) {
		c.t.Errorf("got %q, want %q", got, lines(want...))
	}
}

// follow starts a follower, and waits for its first line. The follower is then stuck until rest is called.
func (c *container) follow() (r *Reader, rest func() string) {
	r = c.open(corev1.PodLogOptions{Follow: true})
	from, to := io.Pipe()
	go func() { to.CloseWithError(r.Copy(c.t.Context(), to)) }()
	first := make([]byte, 1)
	_, err := from.Read(first)
	c.must(err)
	return r, func() string {
		data, err := io.ReadAll(from)
		c.must(err)
		return string(first) + string(data)
	}
}

// rotateFor rotates the log, and waits until a follower has seen that.
func (c *container) rotateFor(r *Reader) {
	c.rotate()
	info, err := c.file.Stat()
	c.must(err)
	c.await("the follower has opened the file", func() bool {
		r.files.mu.Lock()
		defer r.files.mu.Unlock()
		return os.SameFile(r.files.newest.info, info)
	})
}

var all corev1.PodLogOptions

func tail(n int64) corev1.PodLogOptions { return corev1.PodLogOptions{TailLines: &n} }

func since(second int) corev1.PodLogOptions {
	return corev1.PodLogOptions{SinceTime: &metav1.Time{Time: epoch.Add(time.Duration(second) * time.Second)}}
}

// For a sound log in either format, the output is the kubelet's.
func TestLikeKubelet(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 100 {
		c := newContainer(t, t.TempDir())
		for n := range r.IntN(12) {
			stream := []string{"stdout", "stderr"}[r.IntN(2)]
			text := []string{"", " a b ", `{"log":"x"}`, "\x00", strings.Repeat("y", 40000)}[r.IntN(5)]
			if part := r.IntN(3) == 0; i%2 == 0 {
				c.append(c.encode(stream, text+map[bool]string{false: "\n"}[part]))
			} else {
				at := epoch.Add(time.Duration(n) * time.Second).Format(time.RFC3339Nano)
				c.append(fmt.Sprintf("%s %s %s %s\n", at, stream, map[bool]string{false: "F", true: "P"}[part], text))
			}
		}
		o := since(r.IntN(6))
		if r.IntN(2) == 0 { // not both: the kubelet omits the time if it has skipped the first part of a line
			o = since(0)
			o.Timestamps = true
		}
		if r.IntN(2) == 0 {
			o.TailLines = new(r.Int64N(8))
		}
		if r.IntN(3) == 0 {
			o.LimitBytes = new(1 + r.Int64N(100))
		}
		var want strings.Builder
		c.must(kubelet.ReadLogs(t.Context(), c.engine, "", &kubelet.LogOptions{
			TailLines: o.TailLines, LimitBytes: o.LimitBytes, Since: o.SinceTime.Time, Timestamp: o.Timestamps,
		}, nil, &want, &want))
		if got := c.read(o); got != want.String() {
			t.Fatalf("case %d, %v: got %.300q, want %.300q", i, &o, got, want.String())
		}
	}
}

func TestDamage(t *testing.T) {
	const gap = lognotice.Damaged
	zeros := strings.Repeat("\x00", 3<<20)
	for name, test := range map[string]struct {
		left func(record string) string
		want []lognotice.Notice
	}{
		"torn":            {func(r string) string { return r[:15] }, []lognotice.Notice{gap}},
		"torn twice":      {func(r string) string { return r[:3] + r[:20] }, []lognotice.Notice{gap}},
		"without its end": {func(r string) string { return r[:len(r)-1] }, []lognotice.Notice{"2", gap}},
		"zeros":           {func(string) string { return zeros }, []lognotice.Notice{gap}},
		"torn, and zeros": {func(r string) string { return r[:15] + zeros }, []lognotice.Notice{gap}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newContainer(t, t.TempDir())
			c.print("1")
			c.append(test.left(c.encode("stdout", "2\n")))
			c.want(all, "1", gap)
			c.print("3", "4")
			c.want(all, append(append([]lognotice.Notice{"1"}, test.want...), "3", "4")...)
			c.want(since(4), "4")
		})
	}
}

func TestNoticeHasOwnLineAndTime(t *testing.T) {
	c := newContainer(t, t.TempDir())
	c.append(c.encode("stdout", "part") + `{"lo`)
	c.print("next")
	const first, second = "2026-01-01T00:00:01.000000000Z ", "2026-01-01T00:00:02.000000000Z "
	c.want(corev1.PodLogOptions{Timestamps: true}, first+"part", second+lognotice.Damaged, second+"next")
}

func TestRotation(t *testing.T) {
	c := newContainer(t, t.TempDir())
	c.print("1", "2")
	c.rotate()
	c.print("3")
	c.want(all, "1", "2", "3")
	c.want(tail(2), "2", "3")
	c.must(c.log.Keep(c.engine))
	c.rotate()
	c.print("4")
	c.must(c.log.Detach())
	c.remove()
	c.want(all, lognotice.Rotated, "3", "4")
	c.want(tail(3), lognotice.Rotated, "3", "4")
	c.want(tail(2), "3", "4")
	c.want(since(4), "4")
}

// The pod is deleted while the follower is still in the first file.
func TestSlowFollower(t *testing.T) {
	for rotations, want := range []string{
		lines("0"), lines("0", "1"), lines("0", "1", "2"), lines("0", lognotice.Overrun, "2", "3"),
	} {
		c := newContainer(t, t.TempDir())
		c.print("0")
		r, rest := c.follow()
		for i := range rotations {
			c.rotateFor(r)
			c.print(fmt.Sprint(i + 1))
		}
		c.remove()
		c.must(c.log.Remove())
		if got := rest(); got != want {
			t.Errorf("%d rotations: got %q, want %q", rotations, got, want)
		}
	}
}

// Without the keeper, the hard link stays at the first file. A follower must not return to it.
func TestFollowerIgnoresStaleLink(t *testing.T) {
	c := newContainer(t, t.TempDir())
	c.print("0")
	c.must(os.Chtimes(c.engine, epoch, epoch))
	r, rest := c.follow()
	for _, line := range []string{"1", "2"} {
		c.rotateFor(r)
		c.print(line)
	}
	c.remove()
	if got := rest(); got != lines("0", "1", "2") {
		t.Errorf("got %q", got)
	}
}

// Whatever the timing, a follower gets the lines in order, and a notice at each gap.
func TestFollowerRacesRotations(t *testing.T) { raceRotations(t, newContainer(t, t.TempDir())) }

func raceRotations(t *testing.T, c *container) {
	const count = 2000
	c.keep()
	r := c.open(corev1.PodLogOptions{Follow: true})
	from, to := io.Pipe()
	go func() { to.CloseWithError(r.Copy(t.Context(), to)) }()
	result := make(chan error)
	go func() {
		var err error
		last, noticed := 0, false
		for in := bufio.NewScanner(from); in.Scan(); {
			var n int
			if _, notice := fmt.Sscan(in.Text(), &n); notice != nil {
				noticed = true
				continue
			}
			if n <= last || n > last+1 && !noticed {
				err = errors.Join(err, fmt.Errorf("line %d follows line %d", n, last))
			}
			last, noticed = n, false
		}
		if last != count {
			err = errors.Join(err, fmt.Errorf("the last line is %d", last))
		}
		result <- err
	}()
	for i := range count {
		if i%20 == 19 {
			c.rotate()
		}
		c.print(fmt.Sprint(i + 1))
	}
	c.must(c.log.Detach())
	c.remove()
	c.must(<-result)
}

// The runtime is not called after a power cut, and Docker can still write after the call.
func TestKeeperFollowsRotations(t *testing.T) {
	for _, detached := range []bool{false, true} {
		c := newContainer(t, t.TempDir())
		c.keep()
		newest := c.log.Kept()
		if c.print("1"); detached {
			newest = string(c.log)
			c.must(c.log.Detach())
		}
		c.rotate()
		c.print("2")
		c.await("the link has moved", func() bool {
			data, _ := os.ReadFile(newest)
			return strings.Contains(string(data), `"2\n"`)
		})
		c.remove()
		c.want(all, "1", "2")
		c.await("the path leads to the log again", func() bool { return c.log.Engine() == "" })
		c.want(all, "1", "2")
	}
}

// reboot makes the machine's boot a later one than that of the log.
func (c *container) reboot() {
	mark := filepath.Join(filepath.Dir(string(c.log)), ".0.open")
	if os.Remove(mark) == nil {
		c.must(os.Symlink("earlier", mark))
	}
}

func TestPowerCut(t *testing.T) {
	for _, exited := range []bool{false, true} {
		dir, cut := powercut.Disk(t)
		c := newContainer(t, dir)
		c.print("synced")
		c.must(c.file.Sync())
		c.print(strings.Repeat("x", logfiles.Block))
		if exited {
			c.must(c.log.Detach())
		}
		c.must(c.file.Close())
		cut()
		c.reboot()
		c.remove()
		got := c.read(all)
		// The removal of the mark is not synced, so a complete log can have the notice, too.
		if exited && !strings.HasPrefix(got, "synced\n"+strings.Repeat("x", logfiles.Block)+"\n") ||
			!exited && got != lines("synced", lognotice.PowerCut) {
			t.Errorf("exited: %t: got %.200q", exited, got)
		}
	}
}

func TestFullDisk(t *testing.T) {
	t.Run("JSON", func(t *testing.T) { testFullDisk(t, newContainer) })
	t.Run("local", func(t *testing.T) { testFullDisk(t, newLocalContainer) })
}

func testFullDisk(t *testing.T, newContainer func(*testing.T, string) *container) {
	for name, free := range map[lognotice.Notice]int{lognotice.Damaged: 10, lognotice.DiskFull: 0} {
		dir, _ := powercut.Disk(t)
		c := newContainer(t, dir)
		c.keep()
		// The first line leaves some bytes of its block free, or none.
		first := strings.Repeat("x", 1000)
		first += strings.Repeat("x", logfiles.Block-len(c.encode("stdout", first+"\n"))-free)
		c.print(first)
		c.must(c.file.Sync())
		filler, err := os.Create(dir + "/filler")
		for err == nil {
			_, err = filler.Write(make([]byte, logfiles.Block))
		}
		if _, err := c.file.WriteString(c.encode("stdout", "lost\n")); err == nil {
			t.Fatal("the disk is not full")
		}
		c.await("the gap is visible", func() bool { return c.read(all) == lines(lognotice.Notice(first), name) })
		c.must(filler.Truncate(0), filler.Close())
		c.print("later")
		c.want(all, lognotice.Notice(first), name, "later")
	}
}

// Earlier releases made only the symbolic link.
func TestLogOfEarlierRelease(t *testing.T) {
	for _, exited := range []bool{false, true} {
		c := newContainer(t, t.TempDir())
		c.must(c.log.Remove(), os.Symlink(c.engine, string(c.log)))
		c.print("1")
		c.rotate()
		c.print("2")
		c.must(c.log.Keep(c.engine))
		if c.want(all, "1", "2"); exited {
			c.must(c.log.Detach())
		}
		if c.remove(); exited {
			c.want(all, "1", "2")
		} else if _, err := Open(c.log, all, nil); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a lost log has the error %v", err)
		}
	}
}

func discard(b *testing.B, l logfiles.Log) error {
	r, err := Open(l, all, nil)
	if err != nil {
		return err
	}
	defer r.Close()
	return r.Copy(b.Context(), io.Discard)
}

func BenchmarkRead(b *testing.B) {
	path := filepath.Join(b.TempDir(), "0.log")
	data := strings.Repeat(new(container).encode("stdout", strings.Repeat("x", 100)+"\n"), 100000)
	for name, read := range map[string]func() error{
		"kubelet": func() error {
			return kubelet.ReadLogs(b.Context(), path, "", &kubelet.LogOptions{}, nil, io.Discard, io.Discard)
		},
		"own": func() error { return discard(b, logfiles.Log(path)) },
	} {
		b.Run(name, func(b *testing.B) {
			err := os.WriteFile(path, []byte(data), 0o600)
			for b.SetBytes(int64(len(data))); b.Loop(); {
				err = errors.Join(err, read())
			}
			if err != nil {
				b.Fatal(err)
			}
		})
	}
}
