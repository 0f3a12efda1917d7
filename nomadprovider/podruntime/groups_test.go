package podruntime

import (
	"errors"
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// The list of groups can be a link within the image. It cannot lead to the client's files, or block the runtime.
func TestImageGroups(t *testing.T) {
	list := []byte("app:x:5:app\nbad\nhuge:x:4294967295:app\n#old:x:6:app\nnear:x:7:apple\nssl:x:8:other,app\n")
	outside := t.TempDir() + "/list"
	for target, want := range map[string][]int64{
		"/list": {8}, outside: nil, "../../../../.." + outside: nil, "/fifo": nil,
	} {
		image := t.TempDir()
		if err := errors.Join(
			os.Mkdir(image+"/etc", 0o700), os.WriteFile(image+"/etc/passwd", []byte("app:x:5:5::/:\n"), 0o600),
			os.WriteFile(image+"/list", list, 0o600), os.WriteFile(outside, list, 0o600), unix.Mkfifo(image+"/fifo", 0o600),
			os.Symlink(target, image+"/etc/group"),
		); err != nil {
			t.Fatal(err)
		}
		if got := imageGroups(image, 5); !slices.Equal(got, want) {
			t.Errorf("with a link to %s: got %v, want %v", target, got, want)
		}
	}
}
