package volume

import (
	"errors"
	"io"
	"os"
	"syscall"
	"testing"
)

func TestExportSyncsTheName(t *testing.T) {
	dir, original := t.TempDir(), syncDir
	defer func() { syncDir = original }()
	syncDir = func(path string) error {
		if _, err := os.Stat(path + "/a.tar"); err != nil {
			t.Errorf("the directory is synced before it has the archive: %v", err)
		}
		return errors.Join(original(path), syscall.EIO)
	}
	if err := createWhole(dir+"/a.tar", func(io.Writer) error { return nil }); !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v, want the error of the sync", err)
	}
}
