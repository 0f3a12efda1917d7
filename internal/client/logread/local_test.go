package logread

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	kubelet "k8s.io/cri-client/pkg/logs"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

// newLocalContainer returns a container with Docker's driver "local".
func newLocalContainer(t *testing.T, dir string) *container {
	return attach(t, logfiles.Log(dir+"/logs/0.bin"), dir+"/containers/c/local-logs/container.log")
}

// encodeLocal returns a record as Docker writes it.
func encodeLocal(r record) string {
	text, whole := strings.CutSuffix(r.Text, "\n")
	entry := protowire.AppendString([]byte{1<<3 | 2}, r.Stream)
	entry = protowire.AppendVarint(append(entry, 2<<3), uint64(r.Time.UnixNano()))
	if text != "" {
		entry = protowire.AppendString(append(entry, 3<<3|2), text)
	}
	if !whole {
		entry = protowire.AppendString(append(entry, 4<<3, 1, 5<<3|2), "\x12\x02id\x18\x01")
	}
	length := string(binary.BigEndian.AppendUint32(nil, uint32(len(entry))))
	return length + string(entry) + length
}

// export runs the agent's exporter until stop is called. wait waits for its own end.
func (c *container) export() (stop, wait func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		(&Exporter{Warn: func(_ logfiles.Log, err error) { c.t.Log(err) }}).Export(ctx, c.log)
	}()
	stop = func() { cancel(); <-done }
	c.t.Cleanup(stop)
	return stop, func() { <-done }
}

// copied returns what the kubelet's reader finds in the files for log agents.
func (c *container) copied() string {
	var out strings.Builder
	for _, path := range []string{c.log.Copy() + logfiles.OlderExt, c.log.Copy()} {
		_ = kubelet.ReadLogs(c.t.Context(), path, "", &kubelet.LogOptions{}, nil, &out, &out) // each can be missing
	}
	return out.String()
}

func (c *container) awaitCopy(want ...lognotice.Notice) {
	c.t.Helper()
	c.await(fmt.Sprintf("the copy has %.200q", want), func() bool { return c.copied() == lines(want...) })
}

// Each byte stays, and the options have the effect that they have with the kubelet on the copy.
func TestLocalLikeKubelet(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	texts := []string{"", "M\xfcller\r", "\x00\x00", "\x06stdout\x10\x01", strings.Repeat("\xe2\x82\xac", 6000)[:16<<10]}
	for i := range 60 {
		c, written := newLocalContainer(t, t.TempDir()), ""
		for range r.IntN(30) {
			text := texts[r.IntN(len(texts))]
			if text == "" || r.IntN(3) > 0 {
				text += "\n"
			}
			c.append(c.encode([]string{"stdout", "stderr"}[r.IntN(2)], text))
			written += text
		}
		c.must(c.log.Detach())
		c.remove()
		_, wait := c.export()
		if wait(); c.read(all) != written || c.copied() != written {
			t.Fatalf("case %d: got %.300q, and the copy %.300q, want %.300q", i, c.read(all), c.copied(), written)
		}
		o := since(0)
		o.Timestamps, o.TailLines = r.IntN(2) == 0, new(r.Int64N(30))
		var want strings.Builder
		c.must(kubelet.ReadLogs(t.Context(), c.log.Copy(), "",
			&kubelet.LogOptions{TailLines: o.TailLines, Timestamp: o.Timestamps}, nil, &want, &want))
		if got := c.read(o); got != want.String() {
			t.Fatalf("case %d, %v: got %.300q, want %.300q", i, &o, got, want.String())
		}
	}
}

// A record is torn at each of its bytes, and can have zeros after it.
func TestLocalDamage(t *testing.T) {
	for kept := 1; kept < len(encodeLocal(record{"2\n", "stdout", epoch})); kept++ {
		c := newLocalContainer(t, t.TempDir())
		c.print("1")
		c.append(c.encode("stdout", "2\n")[:kept] + strings.Repeat("\x00", kept%2*3*window))
		c.want(all, "1", lognotice.Damaged)
		c.print("three", "4")
		c.want(all, "1", lognotice.Damaged, "three", "4")
		c.want(tail(3), "1", lognotice.Damaged, "three", "4")
		c.want(tail(2), lognotice.Damaged, "three", "4")
		c.want(tail(1), "4")
	}
}

func TestLocalFollowerRacesRotations(t *testing.T) {
	raceRotations(t, newLocalContainer(t, t.TempDir()))
}

func FuzzReadLocal(f *testing.F) {
	sound := encodeLocal(record{"a\xff\n", "stdout", epoch})
	f.Add(sound+sound, uint16(2), uint16(1))
	f.Add(sound[:9]+sound[:20], uint16(4000), uint16(3))
	f.Add("\x00\x00\x7f\x00\n\x06stdout", uint16(1), uint16(0))
	f.Fuzz(func(t *testing.T, data string, times, n uint16) {
		c := newLocalContainer(t, t.TempDir())
		c.append(strings.Repeat(data, min(int(times), 1<<20/(len(data)+1))))
		c.print("a record whose length can complete a torn one", "end")
		if got := c.read(all); !strings.HasSuffix(got, "end\n") {
			t.Fatalf("damage hides a later record: got %.1000q", got)
		}
		if got := c.read(tail(1 + int64(n))); !strings.HasSuffix(got, "end\n") {
			t.Fatalf("the last records are %.1000q", got)
		}
	})
}

// The copy follows rotations and restarts of the agent, and has what Docker writes after the runtime's call.
func TestExport(t *testing.T) {
	c := newLocalContainer(t, t.TempDir())
	c.keep()
	stop, _ := c.export()
	c.print("1")
	c.awaitCopy("1")
	stop()
	c.print("2")
	c.rotate()
	c.print("3")
	stop, _ = c.export()
	c.awaitCopy("1", "2", "3")
	c.rotate()
	c.print("4")
	c.awaitCopy("3", "4")
	stop()
	c.must(c.log.Detach())
	_, wait := c.export()
	c.print("5")
	c.awaitCopy("3", "4", "5")
	c.print("6")
	c.remove()
	wait()
	_, wait = c.export() // the next agent finds nothing to do
	if wait(); c.copied() != lines("3", "4", "5", "6") {
		t.Errorf("got %q", c.copied())
	}
	c.must(c.log.Remove())
	_, wait = c.export()
	wait()
	if left, err := os.ReadDir(filepath.Dir(string(c.log))); err != nil || len(left) > 0 {
		t.Errorf("the deleted log has left %v (error: %v)", left, err)
	}
}

// Wherever the agent or the machine has stopped, the copy only grows, and has each line once.
func TestExportAfterCrash(t *testing.T) {
	c := newLocalContainer(t, t.TempDir())
	c.print("1")
	stop, _ := c.export()
	c.awaitCopy("1")
	stop()
	early, err := os.ReadFile(c.log.CopyPosition())
	c.print("2", "3")
	c.must(err, c.log.Detach())
	c.remove()
	_, wait := c.export()
	wait()
	late, lateErr := os.ReadFile(c.log.CopyPosition())
	want, err := os.ReadFile(c.log.Copy())
	c.must(err, lateErr)
	for _, position := range [][]byte{early, late} {
		for size := range len(want) + 1 {
			c.must(os.WriteFile(c.log.CopyPosition(), position, 0o600), os.Truncate(c.log.Copy(), int64(size)))
			_, wait = c.export()
			wait()
			if got, _ := os.ReadFile(c.log.Copy()); string(got) != string(want) || exists(c.log.Copy()+logfiles.OlderExt) {
				t.Fatalf("after %d bytes and the position %q: got %q, want %q", size, position, got, want)
			}
		}
	}
}

// The log itself is complete while the disk has no room for its copy. That catches up later.
func TestExportOnFullDisk(t *testing.T) {
	dir, _ := powercut.Disk(t)
	c := newLocalContainer(t, dir)
	c.print("1")
	stop, _ := c.export()
	c.awaitCopy("1")
	stop()
	long := lognotice.Notice(strings.Repeat("x", 3*logfiles.Block))
	c.print(string(long), "3")
	filler, err := os.Create(dir + "/filler")
	for err == nil {
		_, err = filler.Write(make([]byte, logfiles.Block))
	}
	ctx, cancel := context.WithCancel(t.Context())
	(&Exporter{Warn: func(logfiles.Log, error) { cancel() }}).Export(ctx, c.log)
	c.want(corev1.PodLogOptions{}, "1", long, "3")
	c.must(filler.Truncate(0), filler.Close())
	stop, _ = c.export()
	c.awaitCopy("1", long, "3")
	stop()
}

func BenchmarkReadLocal(b *testing.B) {
	path := filepath.Join(b.TempDir(), "0.bin")
	data := strings.Repeat(encodeLocal(record{strings.Repeat("x", 100) + "\n", "stdout", time.Now()}), 100000)
	err := os.WriteFile(path, []byte(data), 0o600)
	for b.SetBytes(int64(len(data))); err == nil && b.Loop(); {
		err = discard(b, logfiles.Log(path))
	}
	if err != nil {
		b.Fatal(err)
	}
}
