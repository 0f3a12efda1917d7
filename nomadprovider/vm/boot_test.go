package vm

import (
	"context"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/efidisk"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// bootFrom runs the real BIOS with a root disk from an image. stop ends the agent.
func bootFrom(t *testing.T, claim, image string) (v *testVM, stop func()) {
	t.Helper()
	v, m := newTestVM(t, claim), suspendsIn(claim)
	m.Root.Base, m.Root.SizeMB, v.console.heard = image, 8, v.boot.hear
	succeed(t, os.Symlink(v.console.source+"0", v.path("console")))
	launch(t, v.dir, rootArgs+memoryArgs+" -device virtio-blk-pci,drive=root -machine graphics=off -serial file:console")
	succeed(t, v.Prepare(t.Context(), m))
	return v, diskVM{testVM: v}.manageUntilKill()
}

func (v *testVM) awaitBoot(want vmboot.State) {
	v.t.Helper()
	waitUntil(v.t, "the state is "+string(want), func() bool {
		succeed(v.t, v.copyConsole())
		run, err := v.record.Dir.Read(v.record.Name)
		succeed(v.t, err)
		return run.Boot == want
	})
}

// writeRoot changes the first sectors of the root disk, and resets the machine.
func (v *testVM) writeRoot(file string) {
	v.t.Helper()
	for _, line := range []string{`qemu-io root "write -s ` + file + ` 0 64k"`, `qemu-io root flush`, "system_reset"} {
		succeed(v.t, monitor.Text(v.path(vmspec.Monitor)).Send(v.t.Context(), line))
	}
}

func TestNoBootDevice(t *testing.T) {
	t.Parallel()
	needProgram(t, "mkfs.fat", "dosfstools")
	good, fat := t.TempDir()+"/good", t.TempDir()+"/fat"
	bootDisk(t, good, halts)
	succeed(t, exec.Command("mkfs.fat", "-C", fat, "1024").Run())
	// The BIOS gives up on the first, hangs in the second, and runs the third, which says so.
	for name, image := range map[string]string{"blank": "", "for UEFI": efidisk.New(t, "BOOTX64.EFI"), "only files": fat} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v, stop := bootFrom(t, t.TempDir(), image)
			v.awaitBoot(vmboot.NoBootDevice)
			stop()
			v = v.otherAgent()
			v.console.heard = v.boot.hear
			v.manage()
			v.awaitGuest()
			v.awaitBoot(vmboot.NoBootDevice)
			v.writeRoot(good)
			v.awaitBoot(vmboot.Booted)
		})
	}
}

// A guest can lose its boot loader, and the failure outlasts a suspend.
func TestNoBootDeviceAfterReboot(t *testing.T) {
	t.Parallel()
	good, blank := t.TempDir()+"/good", t.TempDir()+"/blank"
	bootDisk(t, good, halts)
	succeed(t, os.WriteFile(blank, make([]byte, mebibyte), 0o600))
	v, _ := bootFrom(t, t.TempDir(), good)
	v.awaitBoot(vmboot.Booted)
	v.writeRoot(blank)
	v.awaitBoot(vmboot.NoBootDevice)
	diskVM{testVM: v}.suspendNow()
	v, _ = bootFrom(t, v.claim, good)
	v.wantEvent(reasonResumed)
	v.awaitBoot(vmboot.NoBootDevice)

	// A system that somebody starts by hand shows only in its reads.
	waitUntil(t, "the reads count", func() bool {
		succeed(t, v.ask(func(ctx context.Context, q monitor.Monitor) error {
			return q.Run(ctx, "human-monitor-command", monitor.Args{
				"command-line": `qemu-io -d /machine/peripheral-anon/device[0]/virtio-backend "aio_read -q 0 1M"`,
			}, nil)
		}))
		run, _ := v.record.Dir.Read(v.record.Name)
		return run.Boot == vmboot.Booted
	})
}

func TestWordsOfFirmware(t *testing.T) {
	const (
		failed = `BdsDxe: failed to load Boot0001 "UEFI Misc Device" from PciRoot(0x0)/Pci(0x2,0x0): Not Found` + "\r\n"
		starts = `BdsDxe: starting Boot0002 "UEFI QEMU DVD-ROM QM00003 " from PciRoot(0x0)` + "\r\n"
	)
	for text, want := range map[string]string{
		"Booting from Hard Disk...\r\n": "tried",
		"Booting from Hard Disk...\r\nBoot failed: not a bootable disk\r\nBooting from ROM...\r\n": "",
		"Boot failed: could not read the boot disk\r\n\nNo bootable device.\r\n":                   "gave up",
		failed:          "",
		failed + starts: "tried",
		failed + `BdsDxe: starting Boot0002 "EFI Internal Shell" from Fv(7CB8BDC9)`: "gave up",
		failed + "BdsDxe: No bootable option or device was found.\r\n":              "gave up",
		failed + ">>Start PXE over IPv4.\r\n" + starts:                              "tried",
	} {
		for _, piece := range []int{1, len(text)} {
			var b bootSigns
			b.begin(false, "")
			for i := 0; i < len(text); i += piece {
				b.hear([]byte(text[i : i+piece]))
			}
			got := map[bool]string{true: "gave up"}[b.facts.gaveUp] + map[bool]string{false: "tried"}[b.facts.tried.IsZero()]
			if got != want {
				t.Errorf("%q in pieces of %d: got %q, want %q", text, piece, got, want)
			}
			b.loaded()
			if b.hear([]byte(text)); b.facts != (bootFacts{}) {
				t.Errorf("%q counts as the firmware's in a system that runs", text)
			}
		}
	}
}

// The probe runs with a real shell. Each answer replaces the one before.
func TestAnswersOfCloudInit(t *testing.T) {
	var b bootSigns
	for _, c := range []struct {
		script string
		want   vmboot.State
	}{
		{"echo '" + strings.Repeat(".", 2400) + "'; echo status: error; exit 1", vmboot.CloudInitFailed},
		{"kill -9 $$", vmboot.CloudInitFailed},
		{"echo status: done; exit 2", ""},
		{"", vmboot.CloudInitMissing},
		{"echo status: done", ""},
	} {
		dir, out := t.TempDir(), &cloudInitOutput{Writer: io.Discard}
		if c.script != "" {
			succeed(t, os.WriteFile(dir+"/cloud-init", []byte("#!/bin/sh\n"+c.script), 0o700))
		}
		probe := exec.Command(vmboot.CloudInitProbe[0], vmboot.CloudInitProbe[1:]...)
		probe.Env, probe.Stdout, probe.Stderr = []string{"PATH=" + dir}, out, out
		_ = probe.Run() // the exit code counts
		if b.probed(probe.ProcessState.ExitCode(), out); b.facts.cloudInit != c.want {
			t.Errorf("%.40s: got %q, want %q", c.script, b.facts.cloudInit, c.want)
		}
	}
}
