package agent

import "testing"

func TestFileSystems(t *testing.T) {
	one, err := fileSystems(t.TempDir(), t.TempDir())
	if err != nil || len(one) != 1 || !one[0].EmptyDirs || !one[0].Layers || one[0].Bytes.Available <= 0 {
		t.Errorf("got %+v and the error %v, want one file system for volumes and layers", one, err)
	}
	two, err := fileSystems(t.TempDir(), "/dev")
	if err != nil || len(two) != 2 || !two[0].EmptyDirs || two[0].Layers || two[1].EmptyDirs || !two[1].Layers {
		t.Errorf("got %+v and the error %v, want one file system for volumes and one for layers", two, err)
	}
	both, err := fileSystems(t.TempDir(), t.TempDir(), "/dev", "/dev/.")
	if err != nil || len(both) != 2 || !both[0].Layers || both[1].EmptyDirs || !both[1].Layers {
		t.Errorf("got %+v and the error %v, want one more file system for containerd's directories", both, err)
	}
}
