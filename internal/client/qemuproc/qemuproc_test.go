package qemuproc

import (
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
)

func TestParse(t *testing.T) {
	p := Parse([]string{
		"qemu", "-S", "-drive", "file=local/root.qcow2,if=none,id=root", "-append", "-vnc", "-tpmdev", "emulator",
		"-drive", "driver=raw,file.driver=file,file.filename=/a,,id=b/disk.img,id=vol-a,readonly=on",
		"-drive", "if=pflash,format=raw,file=vars",
	})
	want := []Drive{
		{ID: "root", File: "local/root.qcow2"},
		{ID: "vol-a", File: "/a,id=b/disk.img", Raw: true, ReadOnly: true, Claim: true},
		{File: "vars", Raw: true},
	}
	if !slices.Equal(p.Drives, want) || p.Screen || !p.TPM {
		t.Errorf("got %+v", p)
	}
}

// The job's options override those of Nomad's driver, and a kernel's command line is no option.
func TestParseMachine(t *testing.T) {
	for args, want := range map[string]vmlimits.Machine{
		"-machine type=pc,accel=tcg -m 320M -m 192 -smp 2,sockets=1,cores=2 -append -m 9": {MemoryMB: 192, CPUs: 2},
		"-machine type=pc,accel=kvm -m 320M -machine type=q35":                            {MemoryMB: 320, CPUs: 1, KVM: true},
	} {
		if got := Parse(strings.Fields("qemu " + args)).Machine; got != want {
			t.Errorf("%s: got %+v, want %+v", args, got, want)
		}
	}
}
