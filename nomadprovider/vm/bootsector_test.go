package vm

import (
	"os"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
)

// A boot sector says that it has found no system, and halts. The first text is known, and shows that the test works.
func TestOtherWordsOfBootSectors(t *testing.T) {
	const prints = "\x31\xc0\x8e\xd8\xbe\x20\x7c\xac\x84\xc0\x74\x09\xb4\x0e\xbb\x07\x00\xcd\x10\xeb\xf2\xfb\xf4\xeb\xfd"
	for _, text := range []string{"grub rescue>", "Missing operating system", "BOOTMGR is missing", "grub>"} {
		t.Run(text, func(t *testing.T) {
			disk, image := make([]byte, mebibyte), t.TempDir()+"/disk"
			copy(disk, prints)
			copy(disk[0x20:], text+"\r\n")
			copy(disk[510:], "\x55\xaa")
			succeed(t, os.WriteFile(image, disk, 0o600))
			v, _ := bootFrom(t, t.TempDir(), image)
			var got vmboot.State
			waitUntil(t, "there is a verdict", func() bool {
				time.Sleep(100 * time.Millisecond)
				succeed(t, v.copyConsole())
				run, _ := v.record.Dir.Read(v.record.Name)
				got = run.Boot
				return got == vmboot.Booted || got == vmboot.NoBootDevice
			})
			if got != vmboot.NoBootDevice {
				t.Errorf("got the state %s", got)
			}
		})
	}
}
