package podruntime

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// newRecorded returns a container that has a record, and the name of the record.
func newRecorded(t *testing.T, script string, rule runtimespec.Rule) (c *container, name string) {
	t.Helper()
	needRunc(t)
	if err := podruns.System.Prepare(); err != nil {
		t.Fatal(err)
	}
	c = newContainer(t, script)
	task := filepath.Join(t.TempDir(), "22222222-2222-4222-8222-222222222222", "web")
	for _, dir := range []string{"local", "../alloc"} {
		if err := os.MkdirAll(filepath.Join(task, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	c.bind(filepath.Join(task, "local"), "/local")
	c.bind(filepath.Join(task, "../alloc"), "/alloc")
	c.want(runtimespec.Container{Log: "ns_p_" + strings.ToLower(t.Name()) + "/web", Rule: &rule})
	name = "web-22222222-2222-4222-8222-222222222222"
	t.Cleanup(func() {
		if err := podruns.System.Delete(name); err != nil {
			t.Error(err)
		}
	})
	return c, name
}

func record(t *testing.T, name string) podruns.Run {
	t.Helper()
	r, err := podruns.System.Read(name)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// A container waits for the agent, and its runs are recorded.
func TestWaitsForAgent(t *testing.T) {
	c, name := newRecorded(t, "echo ran", runtimespec.Rule{After: []string{"other"}})
	go func() {
		time.Sleep(200 * time.Millisecond)
		if err := podruns.System.Allow(name, c.id); err != nil {
			t.Error(err)
		}
	}()
	begun := time.Now()
	if out, err := c.run(""); out != "ran\n" || err != nil || time.Since(begun) < 200*time.Millisecond {
		t.Errorf("%q, %v after %s", out, err, time.Since(begun))
	}
	if r := record(t, name); r.Running() || r.Started.IsZero() || len(r.Ends) != 1 || r.WaitingID != "" {
		t.Errorf("%+v", r)
	}
}

// A container that may not start soon is replaced by a sleeper.
func TestStandBy(t *testing.T) {
	c, name := newRecorded(t, "echo ran", runtimespec.Rule{})
	c.static()
	run := podruns.Run{Crashes: 1, Allocation: t.TempDir()} // a running agent deletes records without an allocation
	run.Start("1", 0, time.Now())
	run.End("", time.Now().Add(-3*time.Second)) // 7 s are left
	if err := podruns.System.Write(name, run); err != nil {
		t.Fatal(err)
	}
	begun := time.Now()
	if out, err := c.run(""); out != "" || err != nil {
		t.Errorf("%q, %v", out, err)
	}
	if early := time.Until(run.Next); early > 3*time.Second {
		t.Errorf("the sleeper has ended %s before the back-off", early)
	}
	speed.AtMost(t, "the sleeper", time.Since(begun), 7*time.Second)
	if r := record(t, name); len(r.Ends) != 1 || r.Sleeper != "" {
		t.Errorf("%+v", r)
	}
	if out, err := c.run(""); out != "ran\n" || err != nil || time.Now().Before(run.Next) {
		t.Errorf("second start: %q, %v, %s before the end of the back-off", out, err, time.Until(run.Next))
	}
}

// Containers do not start while the starts in their allocation are blocked.
func TestClosedAllocation(t *testing.T) {
	c, name := newRecorded(t, "echo ran", runtimespec.Rule{})
	c.static()
	allocation := strings.TrimPrefix(name, "web-")
	if err := podruns.System.BlockStarts(allocation); err != nil {
		t.Fatal(err)
	}
	defer podruns.System.DeleteAllocation(allocation)
	done := make(chan string)
	go func() { out, _ := c.run(""); done <- out }()
	for record(t, name).Sleeper == "" {
		select {
		case <-done:
			t.Fatal("no sleeper has started")
		case <-time.After(10 * time.Millisecond):
		}
	}
	c.kill(t)
	if out := <-done; out != "" {
		t.Errorf("the container has run: %q", out)
	}
}

// kill sends SIGTERM until the container has ended. A process that has just started ignores the first signals.
func (c *container) kill(t *testing.T) {
	t.Helper()
	for range 100 {
		if c.call("kill", c.id, "TERM").Run() != nil {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Error("the container does not end")
}
