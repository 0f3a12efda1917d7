package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/debianguest"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/guide"
)

func TestFirstPod(t *testing.T) {
	t.Parallel()
	guide.Read(t, "docs/start/first-pod.md").Follow(t, cluster)
}

// The guide to the first VM works, with the Debian guest in place of Ubuntu's image.
//
//test:lane test-cloud-init
func TestFirstVM(t *testing.T) {
	guest := debianguest.Install(t, cacheDir())
	t.Parallel() // only now, so that the guest is built once
	page := guide.Read(t, "docs/start/first-vm.md")
	manifest := regexp.MustCompile("image: .*").ReplaceAllString(page.Files["ubuntu.yaml"], "image: "+guest.Image)
	for name, value := range guest.Annotations {
		manifest = strings.Replace(manifest, "annotations:\n", "annotations:\n        "+name+": "+value+"\n", 1)
	}
	page.Files["ubuntu.yaml"] = manifest
	page.Follow(t, cluster)
}
