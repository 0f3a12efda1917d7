package diskformat

import (
	"bytes"
	"os"
	"os/exec"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/efidisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestBootOf(t *testing.T) {
	const grub, windows, parted = "\xeb\x63\x90 GRUB", "\x33\xc0 Invalid partition table", "\xfa\xb8\x00\x10\x8e\xd0"
	mbr := func(code string, active, kind byte) map[int]string {
		return map[int]string{0: code, 446: string([]byte{active}), 450: string([]byte{kind}), 458: "\x08", 510: "\x55\xaa"}
	}
	gpt := func(code, kind string) map[int]string {
		texts := mbr(code, 0, protectiveMBR)
		texts[Sector], texts[Sector+72], texts[2*Sector], texts[2*Sector+40] = "EFI PART", "\x02", kind, "\x08"
		return texts
	}
	for name, c := range map[string]struct {
		texts map[int]string
		want  Boot
	}{
		"empty":                 {nil, BootBlank},
		"data":                  {gpt("", "linux"), BootNone},
		"Linux for UEFI":        {gpt("", espInGPT), BootOnlyUEFI},
		"Windows for UEFI":      {gpt(windows, espInGPT), BootOnlyUEFI},
		"UEFI from parted":      {mbr(parted, 0, espInMBR), BootOnlyUEFI},
		"cloud image":           {gpt(grub, espInGPT), BootUnknown},
		"GRUB for a BIOS":       {gpt(grub, "linux"), BootOnlyBIOS},
		"Windows for a BIOS":    {mbr(windows, 0x80, 0x07), BootOnlyBIOS},
		"FAT in an MBR":         {mbr(grub, 0x80, 0x0c), BootUnknown},
		"maybe FAT in a GPT":    {gpt(grub, basicDataInGPT), BootUnknown},
		"code without a table":  {mbr(grub, 0x33, 0x83), BootUnknown},
		"CD that boots as disk": {map[int]string{0: grub, 450: "\x17", 510: "\x55\xaa", 32769: "CD001"}, BootUnknown},
	} {
		if got := BootOf(bytes.NewReader(sectorsWith(128, c.texts))); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

// The disk is for UEFI, and has 8 MiB before it is enlarged.
func TestPeek(t *testing.T) {
	need.Programs(t, "qemu-img", "xz")
	const (
		large  = 16 << 30
		as     = "qemu-img convert -O qcow2 $0 big; qemu-img resize -q big 16G; as() { qemu-img convert -O $1 ${2:+-o $2} big out; }; "
		stream = "as vmdk subformat=streamOptimized; "
		ova    = stream + "mv out a.vmdk; yes '<a/>' | head -c 102400 >a.ovf; echo sum >a.mf; "
	)
	raw := efidisk.New(t, "BOOTX64.EFI")
	for script, want := range map[string]Summary{
		"cp $0 out":      {8 << 20, BootOnlyUEFI},
		"xz -0 <$0 >out": {8 << 20, BootOnlyUEFI},
		"qemu-img convert -O vpc -o subformat=fixed,force_size=on $0 out": {8 << 20, BootOnlyUEFI},
		"as qcow2":                            {large, BootOnlyUEFI},
		"gzip -1 <big >out":                   {large, BootOnlyUEFI},
		"as vmdk":                             {large, BootOnlyUEFI},
		stream:                                {large, BootOnlyUEFI},
		"as vpc force_size=on":                {large, BootOnlyUEFI},
		"as vdi":                              {large, BootOnlyUEFI},
		"as vhdx block_size=1M":               {large, BootOnlyUEFI},
		ova + "tar -cf out a.ovf a.vmdk a.mf": {large, BootOnlyUEFI},
		ova + "gzip -1 a.vmdk; tar -cf out a.ovf a.vmdk.gz":       {large, BootOnlyUEFI},
		ova + "cp a.vmdk b.vmdk; tar -cf out a.ovf a.vmdk b.vmdk": {},
		"qemu-img create -q -f vhdx -o block_size=1M out 1G":      {Size: 1 << 30, Boot: BootUnknown},
		"qemu-img create -q -f vdi out 1G":                        {Size: 1 << 30},
		"qemu-img create -q -f vmdk out 1G":                       {Size: 1 << 30},
		"echo text | gzip >out":                                   {},
	} {
		cmd := exec.Command("sh", "-ec", as+script, raw)
		cmd.Dir = t.TempDir()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		f, err := os.Open(cmd.Dir + "/out")
		if err != nil {
			t.Fatal(err)
		}
		info, _ := f.Stat()
		if got := Peek(f, info.Size()); got != want {
			t.Errorf("%s: got %+v, want %+v", script, got, want)
		}
		f.Close()
	}
}
