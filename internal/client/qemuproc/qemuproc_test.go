package qemuproc

import (
	"slices"
	"testing"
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
