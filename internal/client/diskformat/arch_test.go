package diskformat

import (
	"bytes"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/efidisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestOtherArch(t *testing.T) {
	need.Programs(t, "qemu-img")
	convert := func(raw, options string) []byte {
		if out, err := exec.Command("qemu-img", append(strings.Fields("convert -O "+options), raw, raw+".out")...).
			CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		data, err := os.ReadFile(raw + ".out")
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	for loaders, want := range map[string]string{"bootaa64.efi": "arm64", "BOOTAA64.EFI BOOTX64.EFI": "", "": ""} {
		raw := efidisk.New(t, strings.Fields(loaders)...)
		for _, options := range []string{
			"raw", "qcow2", "qcow2 -c", "qcow2 -c -o compression_type=zstd", "qcow2 -o compat=0.10,cluster_size=512",
			"qcow2 -o extended_l2=on,cluster_size=2M",
		} {
			if got := OtherArch(bytes.NewReader(convert(raw, options))); got != want {
				t.Errorf("%q as %s: got %q, want %q", loaders, options, got, want)
			}
		}
	}

	// A damaged file causes no panic.
	whole, r := convert(efidisk.New(t, "BOOTAA64.EFI"), "qcow2 -c -o cluster_size=4k"), rand.New(rand.NewPCG(1, 1))
	for range 50 {
		data := bytes.Clone(whole)
		data[r.IntN(112)], data[r.IntN(len(data))&^4095] = byte(r.Int()), byte(r.Int())
		OtherArch(bytes.NewReader(data[:len(data)-r.IntN(2)*r.IntN(len(data))]))
	}
}
