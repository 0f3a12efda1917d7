package vm

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// qemu does not know whether its firmware has found something to boot. The console tells, but the guest writes there,
// too. So it counts only from a start or a reset of the machine until a system has loaded.

const (
	// handOverTime is how long a device must run without a word of the firmware to count as booted.
	handOverTime = 2 * time.Second
	// firmwareTime ends the wait for a firmware that says nothing known, or that boots from the network.
	firmwareTime = 2 * time.Minute
	// systemBytes is more than a firmware reads from the disks. A system may write nothing to the console.
	systemBytes = 4 << 20
	// bootPoll is the interval at which the state follows the signs. It also limits the changes that a guest can cause.
	bootPoll = 500 * time.Millisecond
)

// firmwareWords matches what SeaBIOS, OVMF and the common boot sectors print. Its groups are: there is nothing to boot,
// a device has failed, and the BIOS runs the disk's boot sector. Without one, another device gets its turn.
var firmwareWords = regexp.MustCompile(`(No bootable (?:device|option)|>>Start PXE over|` +
	`BdsDxe: starting Boot\w+ "(?:EFI Internal Shell|UiApp|EFI Firmware Setup)"|` +
	`This is not a bootable disk|Invalid partition table|grub(?: rescue)?>|GRUB (?:Geom|Hard Disk|Read) Error|` +
	`Missing operating system|Error loading operating system|(?:BOOTMGR|NTLDR) is missing|Non-[Ss]ystem disk)|` +
	`(Boot failed|Booting from (?:ROM|Floppy)|BdsDxe: failed to)|` +
	`(Booting from Hard Disk)|Booting from DVD/CD|BdsDxe: starting Boot\w+ "[^"]{0,80}"`)

// bootSigns collects what the guest of a qemu process shows of its boot.
type bootSigns struct {
	// changed gets a value after a sign that does not come from the console.
	changed chan struct{}

	mu    sync.Mutex
	facts bootFacts
	// monitor is nil until qemu has one. resets is its count when facts was last used.
	monitor *monitor.Monitor
	resets  int
}

type bootFacts struct {
	// began is the time of the start or the reset. It is zero once the firmware's turn is over.
	began time.Time
	// tried is when the firmware has started a device that has not failed since, or zero.
	tried time.Time
	// inBootSector is true if that device is the disk, and the firmware is the BIOS.
	inBootSector bool
	gaveUp       bool
	// missed is true if the firmware has spoken to an earlier qemu or agent, so that only the disk can tell.
	missed bool
	// cloudInit is the failure at the last answer of [vmboot.CloudInitProbe], if any.
	cloudInit vmboot.State
	// rest is the end of the console's output, which can be the start of some words.
	rest string
}

// with calls f with the facts since the last reset. qemu reports that before the firmware's first words.
func (b *bootSigns) with(f func(*bootFacts)) bootFacts {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.monitor != nil && b.monitor.Count(monitor.WasReset) != b.resets {
		b.resets, b.facts = b.monitor.Count(monitor.WasReset), bootFacts{began: time.Now()}
	}
	f(&b.facts)
	return b.facts
}

func (b *bootSigns) change(f func(*bootFacts)) {
	b.with(f)
	select {
	case b.changed <- struct{}{}:
	default:
	}
}

func (b *bootSigns) set(facts bootFacts) { b.change(func(f *bootFacts) { *f = facts }) }

// begin is for a new qemu process, or with the recorded state for that of an earlier agent.
func (b *bootSigns) begin(running bool, state vmboot.State) {
	b.use(nil)
	switch now := time.Now(); {
	case !running:
		b.set(bootFacts{began: now})
	case state == "":
		b.set(bootFacts{missed: true})
	case state == vmboot.Firmware:
		b.set(bootFacts{began: now, tried: now, missed: true})
	case state == vmboot.NoBootDevice:
		b.set(bootFacts{began: now, gaveUp: true})
	case state == vmboot.Booted:
		b.set(bootFacts{})
	default:
		b.set(bootFacts{cloudInit: state})
	}
}

func (b *bootSigns) use(m *monitor.Monitor) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.monitor, b.resets = m, 0
}

// loaded is for a sign that a system runs.
func (b *bootSigns) loaded() { b.change(func(f *bootFacts) { *f = bootFacts{cloudInit: f.cloudInit} }) }

// hear takes the console's output.
func (b *bootSigns) hear(output []byte) {
	const longestWords = 128
	b.with(func(f *bootFacts) {
		if f.began.IsZero() {
			return
		}
		text, end := f.rest+string(output), 0
		for _, m := range firmwareWords.FindAllStringSubmatchIndex(text, -1) {
			switch end = m[1]; {
			case m[2] >= 0:
				f.tried, f.inBootSector, f.gaveUp = time.Time{}, false, true
			case m[4] >= 0:
				f.tried, f.inBootSector = time.Time{}, false
			default:
				f.tried, f.inBootSector, f.gaveUp = time.Now(), m[6] >= 0, false
			}
		}
		f.rest = strings.Clone(text[max(end, len(text)-longestWords):])
	})
}

// cloudInitOutput passes on the output of [vmboot.CloudInitProbe], and keeps its end.
type cloudInitOutput struct {
	io.Writer
	mu   sync.Mutex
	last []byte
}

func (o *cloudInitOutput) Write(p []byte) (int, error) {
	const kept = 1 << 10
	o.mu.Lock()
	o.last = append(o.last, p...)
	o.last = bytes.Clone(o.last[max(0, len(o.last)-kept):])
	o.mu.Unlock()
	return o.Writer.Write(p)
}

var noCloudInit = regexp.MustCompile(`cloud-init: (command )?not found`)

// probed takes the result of [vmboot.CloudInitProbe].
func (b *bootSigns) probed(code int, o *cloudInitOutput) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var failure vmboot.State
	switch {
	case code == 0:
	case bytes.Contains(o.last, []byte("status: error")):
		failure = vmboot.CloudInitFailed
	case noCloudInit.Match(o.last):
		failure = vmboot.CloudInitMissing
	default:
		return // the guest has not answered
	}
	b.set(bootFacts{cloudInit: failure})
}

// firstBootState returns the state of a qemu process that starts.
func firstBootState(qemu *qemuproc.Process) vmboot.State {
	if qemu.Kernel {
		return vmboot.Booted
	}
	return vmboot.Firmware
}

// A bootWatch keeps the state of one qemu process in the VM's record.
type bootWatch struct {
	*machine.Machine
	signs  *bootSigns
	record *Record
	state  vmboot.State
	// since is the [bootFacts.began] for which disk was read. read is what the guest had then read from its disks, or -1.
	since  time.Time
	disk   diskformat.Boot
	read   int64
	looked time.Time
}

// run returns when qemu ends. It rests while a system runs.
func (w *bootWatch) run() {
	reset, stop := w.Monitor.Watch(monitor.WasReset)
	defer stop()
	run, _ := w.record.Dir.Read(w.record.Name) // store reports an error
	w.state = run.Boot
	for ok := true; ok; ok = timeutil.Sleep(w.Context(), bootPoll) {
		state, final := w.judge()
		if err := w.store(state); err != nil {
			w.Log.Warn("recording boot of VM failed, retrying", "error", err)
			timeutil.Sleep(w.Context(), consoleRetry)
		} else if final {
			select {
			case <-reset:
			case <-w.signs.changed:
			case <-w.Context().Done():
			}
		}
	}
}

func (w *bootWatch) store(state vmboot.State) error {
	if state == w.state {
		return nil
	}
	run, err := w.record.Dir.Read(w.record.Name)
	if run.Boot = state; err == nil && run.Running() {
		err = w.record.Dir.Write(w.record.Name, run)
	}
	if err == nil {
		w.state = state
	}
	return err
}

// judge returns the state. It is final if only a reset or [bootSigns.change] can alter it.
func (w *bootWatch) judge() (_ vmboot.State, final bool) {
	f := w.signs.with(func(*bootFacts) {})
	if !w.Kernel && (f.missed || !f.began.IsZero() && f.began != w.since) { // storage can hang, so this has no lock
		w.since, w.disk, w.read = f.began, w.rootBoot(), -1
	}
	if w.Kernel || !f.began.IsZero() && w.hasLoaded(f.gaveUp) {
		w.signs.with(func(f *bootFacts) { *f = bootFacts{cloudInit: f.cloudInit} })
	}
	switch f = w.signs.with(w.conclude); {
	case f.began.IsZero():
		return cmp.Or(f.cloudInit, vmboot.Booted), true
	case f.gaveUp:
		return vmboot.NoBootDevice, false
	case !f.handedOver() && (w.state == vmboot.Firmware || w.state == vmboot.NoBootDevice):
		return w.state, false
	}
	return vmboot.Booted, false // also during a reboot, until that fails
}

func (f *bootFacts) handedOver() bool { return !f.tried.IsZero() && time.Since(f.tried) > handOverTime }

// conclude adds what follows from the disk and the time.
func (w *bootWatch) conclude(f *bootFacts) {
	hangs := !w.UEFI && (w.disk == diskformat.BootNone || w.disk == diskformat.BootOnlyUEFI)
	switch {
	case f.missed && !w.hasCD() && (hangs || w.disk == diskformat.BootBlank):
		*f = bootFacts{began: time.Now(), gaveUp: true}
	case f.missed:
		f.missed = false
	case f.gaveUp || f.began.IsZero() || f.began != w.since:
	case f.inBootSector && hangs && (f.handedOver() || !w.hasCD()): // the sector can pass the turn on to a CD
		f.gaveUp = true
	case time.Since(f.began) > firmwareTime:
		*f = bootFacts{}
	}
}

func (w *bootWatch) rootBoot() diskformat.Boot {
	if i := slices.IndexFunc(w.Drives, func(d qemuproc.Drive) bool { return d.ID == vmspec.RootDrive }); i >= 0 {
		return w.Dir.BootOf(w.Drives[i].File)
	}
	return diskformat.BootUnknown
}

func (w *bootWatch) hasCD() bool {
	return slices.ContainsFunc(w.Drives, func(d qemuproc.Drive) bool { return strings.HasPrefix(d.ID, "cd") })
}

// hasLoaded asks qemu whether the guest has read a system from its disks, as after a choice in UEFI's shell.
func (w *bootWatch) hasLoaded(rarely bool) bool {
	const pause, longPause = time.Second, 5 * time.Second
	if since := time.Since(w.looked); since < pause || rarely && since < longPause {
		return false
	}
	var read int64
	err := w.Do(w.Context(), machine.Check, func(ctx context.Context) (err error) {
		read, err = w.Monitor.BytesRead(ctx)
		return err
	})
	if w.looked = time.Now(); err == nil && w.read < 0 {
		w.read = read
	}
	return err == nil && read-w.read > systemBytes
}
