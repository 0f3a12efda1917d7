package agent

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmimage"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Under disk pressure, a VM counts with its part of each image and CD. They never count for its limit.
func TestVMImagesCountUnderPressure(t *testing.T) {
	cache, allocations, data := t.TempDir(), t.TempDir(), make([]byte, 4<<20)
	_, _ = rand.Read(data)
	for link, image := range map[string]string{
		"a/vm/" + vmspec.Image: "shared", "a/vm/" + vmspec.CD(0): "cd", "a/vm/" + vmspec.CD(1): "cd",
		"b/vm/" + vmspec.Image: "shared", "c/vm/local/vol-a.img": "claim",
	} {
		link, image = filepath.Join(allocations, link), filepath.Join(cache, image)
		err := errors.Join(os.WriteFile(image, data, 0o600), os.Truncate(image, 1<<30),
			os.MkdirAll(filepath.Dir(link), 0o700), vmimage.Link(image, link))
		if err != nil {
			t.Fatal(err)
		}
	}
	measure := func(allocation string, processes map[string][]int) (bytes int64) {
		m := diskMeter{processes: processes}
		m.measurePod(t.Context(), nil)
		for _, amount := range m.vm(t.Context(), podruns.Run{Allocation: allocations + "/" + allocation, Log: "a"}).Pod {
			bytes += amount.Bytes
		}
		return bytes
	}
	for allocation, want := range map[string]int64{"a": 6, "b": 2, "c": 0} {
		if got, limited := measure(allocation, map[string][]int{})>>20, measure(allocation, nil); got != want || limited != 0 {
			t.Errorf("VM %s: got %d MiB under pressure and %d bytes for its limit, want %d and 0", allocation, got, limited, want)
		}
	}
}
