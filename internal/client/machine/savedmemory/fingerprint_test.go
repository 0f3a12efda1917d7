package savedmemory

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

func succeed(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestFingerprint(t *testing.T) {
	then := fingerprint{Qemu: "7.2.22", Machine: "m", Devices: "a", Guest: "b", Disks: map[string]string{"root": "1 2"}}
	if err := then.compare(then); err != nil {
		t.Error(err)
	}
	for want, change := range map[string]func(*fingerprint){
		"machine type":  func(f *fingerprint) { f.Qemu, f.Machine = "10.0.2", "n" },
		"other devices": func(f *fingerprint) { f.Devices = "c" },
		"other mounts":  func(f *fingerprint) { f.Guest = "c" },
		"disk":          func(f *fingerprint) { f.Disks = map[string]string{"root": "1 3"} },
	} {
		now := then
		change(&now)
		if err := then.compare(now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

func TestRespell(t *testing.T) {
	const mon = "-mon chardev=a,mode=readline -mon chardev=b,mode=control "
	lines := map[string]string{
		"7.2.22":  mon + "-chroot jail -runas 1:1",
		"9.0.2":   mon + "-run-with chroot=jail -runas 1:1",
		"10.0.13": mon + "-run-with chroot=jail -run-with user=1:1",
		"12.0.0":  "-monitor chardev:a -qmp chardev:b -run-with chroot=jail -run-with user=1:1",
	}
	const same = "qemu -monitor unix:/qm.sock -append -runas "
	for from, has := range lines {
		for to, want := range lines {
			got := respell(strings.Fields(same+has), parseQemuVersion(from), parseQemuVersion(to))
			if strings.Join(got, " ") != same+want {
				t.Errorf("from %s to %s: got %q, want %s", from, to, got, want)
			}
		}
	}
}

// These are the model max of qemu 7.2 and of qemu 10. With KVM, other numbers mean another CPU.
func TestCPUOfOtherQemu(t *testing.T) {
	then := fingerprint{Qemu: "7.2.22",
		CPU: &monitor.CPU{Model: "family 15 model 107", Features: map[string]uint64{"7.0.EBX": 1<<22 | 8}}}
	for _, c := range []struct {
		features  uint64
		kvm, fits bool
	}{{8, false, true}, {0, false, false}, {8, true, false}} {
		cpu := &monitor.CPU{Model: "family 6 model 6", Features: map[string]uint64{"7.0.EBX": c.features}}
		if err := then.compare(fingerprint{Qemu: "10.0.13", CPU: cpu, kvm: c.kvm}); (err == nil) != c.fits {
			t.Errorf("%+v: got error %v", c, err)
		}
	}
}

// The fingerprint of a released definition never changes.
func TestFingerprintOfDefinitions(t *testing.T) {
	want := map[int]string{
		1: `{"definition":1,"qemu":"","devices":"487ee2c20d8202f69fb5b0b70d753d63b75259d805ff3690048e54303cba65b5",` +
			`"guest":"a","disks":{"local/state/memory.qcow2":"262144 7","local/state/root.qcow2":"262144 7",` +
			`"local/vol-a.img":"262144 7"}}`,
		3: `{"definition":3,"qemu":"","devices":"87a1c75a405e0eb837f05893fbaff4c6c8a131d3eadfaede7e083d403f5a28b3",` +
			`"guest":"a","disks":{"local/state/memory.qcow2":"262144 7","local/state/root.qcow2":"262144 7",` +
			`"local/vol-a.img":"262144 7"}}`,
		2: `{"definition":2,"qemu":"","devices":"87a1c75a405e0eb837f05893fbaff4c6c8a131d3eadfaede7e083d403f5a28b3",` +
			`"guest":"a","disks":{"local/state/memory.qcow2":"262144 7","local/state/root.qcow2":"262144 7",` +
			`"local/vol-a.img":"262144 7"}}`,
	}
	dir := diskfile.Dir(t.TempDir())
	disk, err := diskfile.Overlay(mebibyte, "", "")
	succeed(t, err, os.MkdirAll(dir.Path(vmspec.State), 0o700))
	for _, file := range []string{vmspec.RootDisk, vmspec.MemoryDisk, vmspec.FirmwareVars, diskfile.DataDisk} {
		succeed(t, os.WriteFile(dir.Path(file), disk, 0o600), os.Chtimes(dir.Path(file), time.Time{}, time.Unix(0, 7)))
	}
	succeed(t, os.Symlink(dir.Path(diskfile.DataDisk), dir.Path("local/vol-a.img")))
	qemu := qemuproc.Parse(strings.Fields("qemu -name a -netdev user -monitor " + dir.Path("qm.sock") +
		qemuargs.Qcow2Drive + vmspec.RootDisk + qemuargs.Memory + qemuargs.Vars + qemuargs.Claim +
		vmdefinition.OpenOnce + qemuargs.Added +
		" -uuid a -global b"))
	for version := vmdefinition.First; version <= vmdefinition.Latest; version++ {
		f, err := describe(dir, qemu, &vmspec.Suspend{Definition: version, Guest: "a"})
		if got, _ := json.Marshal(f); string(got) != want[version] || err != nil {
			t.Errorf("definition %d: got %s and error %v, want %s", version, got, err, want[version])
		}
		later := f
		later.Definition++
		if later.compare(f) == nil {
			t.Errorf("the memory of a later definition fits definition %d", version)
		}
	}
}

// The fingerprints that the third release has stored under Nomad 1.6.3 fit later versions. With KVM, the CPU decides.
func TestStoredFingerprintWithOtherNomad(t *testing.T) {
	const job = " -m 16 -cpu max -append -qmp -runas 1:1"
	const tcgSum, kvmSum = "8c981505d4d2a9de4d78fb940a57f94885b1909692d408b24ebb4309716a6b18",
		"0148dc557d21895a9618de16ff5e33e80b7915fa0f465d0bc1e7b3b43acbb63d"
	kvm := strings.NewReplacer("tcg", "kvm").Replace
	host, other := &monitor.CPU{Model: "host"}, &monitor.CPU{Model: "other"}
	for name, c := range map[string]struct {
		stored, args string
		was, is      *monitor.CPU
		want         string
	}{
		"same":    {tcgSum, qemuargs.OldDriver + job, nil, host, ""},
		"upgrade": {tcgSum, qemuargs.NewDriver + job, nil, host, ""},
		"visible drive": {
			tcgSum, strings.Replace(qemuargs.NewDriver, "if=none", "if=ide", 1) + job, nil, host, "other devices"},
		"KVM":                 {kvmSum, kvm(qemuargs.OldDriver) + job + qemuargs.OldKVM, nil, host, ""},
		"KVM, upgrade":        {kvmSum, kvm(qemuargs.NewDriver) + job, host, host, ""},
		"KVM, with an option": {kvmSum, kvm(qemuargs.NewDriver) + job + " -enable-kvm", host, host, ""},
		"KVM, other CPU":      {kvmSum, kvm(qemuargs.NewDriver) + job, host, other, "the CPU model was"},
		"KVM, unknown CPU":    {kvmSum, kvm(qemuargs.NewDriver) + job, nil, host, "the former CPU is unknown"},
		"no longer KVM":       {kvmSum, qemuargs.NewDriver + job, host, host, "other devices"},
	} {
		dir := diskfile.Dir(t.TempDir())
		args := strings.Fields("qemu" + strings.ReplaceAll(c.args, "DIR", string(dir)))
		now, err := describe(dir, qemuproc.Parse(args), &vmspec.Suspend{})
		var then fingerprint
		succeed(t, err, json.Unmarshal([]byte(`{"definition":1,"devices":"`+c.stored+`"}`), &then))
		then.CPU, now.CPU = c.was, c.is
		if err := then.compare(now); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got error %v, want %q", name, err, c.want)
		}
	}
}
