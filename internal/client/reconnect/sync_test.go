package reconnect

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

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
