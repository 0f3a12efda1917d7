package vm

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

func TestLaterDescriptions(t *testing.T) {
	claim := t.TempDir()
	first, larger, shutsDown, other := suspendsIn(claim), suspendsIn(claim), suspendsIn(claim), suspendsIn("/other")
	larger.Root.SizeMB, shutsDown.Root.Suspend, other.Root.SizeMB = 2, nil, 3
	other.TPMUser, other.FirmwareVars, other.Screen, other.Root.Suspend.Guest = 1000, "/none", true, "b"
	for args, steps := range map[string][]struct{ asked, want vmspec.Machine }{
		rootArgs + memoryArgs: {
			{first, first}, {other, first}, {shutsDown, shutsDown}, {first, first}, {want: shutsDown}, {larger, larger},
		},
		rootArgs: {{first, shutsDown}, {other, shutsDown}},
		"":       {{asked: first}, {asked: other}},
	} {
		t.Run("", func(t *testing.T) {
			v := newTestVM(t, claim)
			launch(t, v.dir, args)
			for i, step := range steps {
				succeed(t, v.Prepare(t.Context(), step.asked))
				got, err := v.machine()
				if diff := cmp.Diff(step.want, got); diff != "" || err != nil {
					t.Errorf("%s: description %d: error %v:\n%s", args, i, err, diff)
				}
			}
		})
	}
}

// A claim with other data does not become a root volume, and keeps its files.
func TestForeignFiles(t *testing.T) {
	for _, name := range []string{"image", "memory.qcow2", "suspended.json", "notes"} {
		v := newTestVM(t, t.TempDir())
		file := filepath.Join(v.claim, name)
		succeed(t, os.WriteFile(file, []byte("kept"), 0o600), os.Mkdir(v.claim+"/lost+found", 0o700))
		err := v.Prepare(t.Context(), suspendsIn(v.claim))
		if data, _ := os.ReadFile(file); err == nil || !strings.Contains(err.Error(), name) || string(data) != "kept" {
			t.Errorf("%s: got error %v and content %q", name, err, data)
		}
		succeed(t, os.Remove(file), v.Prepare(t.Context(), suspendsIn(v.claim)))
	}
}
