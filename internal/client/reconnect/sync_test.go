package reconnect

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

func TestSync(t *testing.T) {
	dir, cut := powercut.Disk(t)
	files := []string{dir + "/results/nomad-a1-eth0", dir + "/networks/nomad/10.0.0.2"}
	var err error
	for _, file := range files {
		err = errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte("data"), 0o600))
	}
	if err := errors.Join(err, syncIn(dir, dir+"/networks", "a1", "10.0.0.2")); err != nil {
		t.Fatal(err)
	}
	cut()
	for _, file := range files {
		if got, err := os.ReadFile(file); string(got) != "data" {
			t.Errorf("%s has %q (error: %v)", file, got, err)
		}
	}
}

// The power fails after the CNI library has deleted the entry, or has written it again without a sync.
func TestInterruptedConnectionKeepsEntry(t *testing.T) {
	const content = `{"kind":"cniCacheV1"}`
	for name, interrupt := range map[string]func(string) error{
		"deleted": os.Remove,
		"written": func(entry string) error { return os.WriteFile(entry, []byte(content), 0o600) },
	} {
		dir, cut := powercut.Disk(t)
		entry := dir + "/results/nomad-a1-eth0"
		err := errors.Join(os.Mkdir(dir+"/results", 0o700), os.WriteFile(entry, []byte(content), 0o600),
			backUp(dir, "a1"), interrupt(entry), fsync.Path(dir+"/results"))
		cut()
		if left, _ := os.ReadFile(entry); len(left) > 0 {
			t.Fatalf("%s: the power cut has left the entry", name)
		}
		err = errors.Join(err, backUp(dir, "a1"))
		if got, _ := os.ReadFile(entry); string(got) != content || err != nil {
			t.Errorf("%s: got %q (error: %v)", name, got, err)
		}
	}
}
