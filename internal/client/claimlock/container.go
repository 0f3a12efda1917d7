package claimlock

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Container returns the holder for a container, without its PID or bundle. allocation is the directory of its Nomad
// allocation. binds are Docker's mounts. Any directory among them can be a Nomad host volume.
func Container(want *runtimespec.Container, allocation string, binds []Claim) Holder {
	h := Holder{Allocation: filepath.Base(allocation), Log: want.Log}
	for _, v := range want.Volumes {
		if v.Kind == runtimespec.VolumeShared && podmount.IsShared(v.Name) {
			dir := mountdirs.Beside(filepath.Dir(allocation)).Volume(v.Name)
			h.Claims = append(h.Claims, Claim{Dir: dir, ReadOnly: v.ReadOnly})
		}
		if v.Kind == runtimespec.VolumePersistent {
			h.Claims = append(h.Claims, Claim{podfiles.Persistent(filepath.Dir(allocation), v.Name), v.ReadOnly})
		}
	}
	for _, b := range binds {
		if info, err := os.Stat(b.Dir); err == nil && info.IsDir() && !strings.HasPrefix(b.Dir, allocation+"/") {
			h.Claims = append(h.Claims, b)
		}
	}
	return h
}
