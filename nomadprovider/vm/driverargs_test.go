package vm

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The arguments that Nomad 1.6.3 puts before those of a job, and with KVM behind them. DIR is the task's directory.
const (
	oldDriver = " -machine type=pc,accel=tcg -name unused.qcow2 -m 16M -drive file=local/unused.qcow2,if=none -nographic" +
		" -monitor unix:DIR/qm.sock,server,nowait -chardev socket,path=DIR/qa.sock,server,nowait,id=qga0" +
		" -device virtio-serial -device virtserialport,chardev=qga0,name=org.qemu.guest_agent.0"
	oldKVM = " -enable-kvm -cpu host"
)

// newDriver emulates Nomad 1.11.2 and later.
var newDriver = strings.NewReplacer("if=none", "if=none,id=image0", "-monitor", "-qmp").Replace(oldDriver)

func runWithDriver(t *testing.T, claim, args string) *testVM {
	t.Helper()
	v := newTestVM(t, claim)
	v.record.Deadline = func() time.Time { return time.Now().Add(time.Second) }
	writeOverlay(t, v.path(vmdefinition.UnusedDisk), "", "")
	launch(t, v.dir, strings.ReplaceAll(args, "DIR", v.dir)+rootArgs+memoryArgs+" -device virtio-blk-pci,drive=root")
	succeed(t, v.Prepare(t.Context(), suspendsIn(claim)))
	v.manage()
	v.awaitGuest()
	return v
}

// qemu loads a memory that it has saved under another version of Nomad, unless the guest would notice.
func TestResumeWithOtherNomad(t *testing.T) {
	const earlierRelease = `sed -i 's/"canonical":/"unknown":/' suspended.json`
	type resume struct{ name, args, change, want string }
	for saved, resumes := range map[string][]resume{
		oldDriver: {
			{"upgrade", newDriver, "! grep canonical suspended.json", reasonResumed},
			{"other CPU", newDriver + " -cpu Nehalem", "true", "the CPU model was"},
			{"other device", newDriver + " -device pvpanic", "true", "other devices"},
		},
		newDriver: {
			{"downgrade", oldDriver, "true", reasonResumed},
			{"earlier release", newDriver, earlierRelease, reasonResumed},
		},
	} {
		v := runWithDriver(t, t.TempDir(), saved)
		succeed(t, v.Stop(t.Context(), true))
		waitUntil(t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
		for _, c := range resumes {
			t.Run(c.name, func(t *testing.T) {
				cmd := exec.Command("sh", "-ec", `tar -C "$0" --format=posix -c . | tar -x; `+c.change, v.claim)
				cmd.Dir = t.TempDir()
				succeed(t, cmd.Run())
				runWithDriver(t, cmd.Dir, c.args).wantEvent(c.want)
			})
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
		"same":                {tcgSum, oldDriver + job, nil, host, ""},
		"upgrade":             {tcgSum, newDriver + job, nil, host, ""},
		"visible drive":       {tcgSum, strings.Replace(newDriver, "if=none", "if=ide", 1) + job, nil, host, "other devices"},
		"KVM":                 {kvmSum, kvm(oldDriver) + job + oldKVM, nil, host, ""},
		"KVM, upgrade":        {kvmSum, kvm(newDriver) + job, host, host, ""},
		"KVM, with an option": {kvmSum, kvm(newDriver) + job + " -enable-kvm", host, host, ""},
		"KVM, other CPU":      {kvmSum, kvm(newDriver) + job, host, other, "the CPU model was"},
		"KVM, unknown CPU":    {kvmSum, kvm(newDriver) + job, nil, host, "the former CPU is unknown"},
		"no longer KVM":       {kvmSum, newDriver + job, host, host, "other devices"},
	} {
		v := &VM{dir: t.TempDir()}
		args := strings.Fields("qemu" + strings.ReplaceAll(c.args, "DIR", v.dir))
		now, err := v.describe(qemuproc.Parse(args), &vmspec.Suspend{})
		var then fingerprint
		succeed(t, err, json.Unmarshal([]byte(`{"definition":1,"devices":"`+c.stored+`"}`), &then))
		then.CPU, now.CPU = c.was, c.is
		if err := then.compare(now); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got error %v, want %q", name, err, c.want)
		}
	}
}
