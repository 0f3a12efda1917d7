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
// allocation. binds are Docker's mounts. Any directory among them can be a Nomad host volume. env is the environment
// that Nomad has given to Docker.
func Container(want *runtimespec.Container, allocation string, binds []Claim, env []string) Holder {
	h := Holder{Allocation: filepath.Base(allocation), Log: want.Log, Beside: want.Allocation, Job: jobOf(want.Log, env)}
	for _, v := range want.Volumes {
		var dir string
		switch {
		case v.Kind == runtimespec.VolumeShared && podmount.IsShared(v.Name):
			dir = mountdirs.Beside(filepath.Dir(allocation)).Volume(v.Name)
		case v.Kind == runtimespec.VolumePersistent:
			dir = podfiles.Persistent(filepath.Dir(allocation), v.Name)
			h.Local = append(h.Local, dir)
		default:
			continue
		}
		if h.Claims = append(h.Claims, Claim{Dir: dir, ReadOnly: v.ReadOnly}); v.OnePod {
			h.OnePod = append(h.OnePod, dir)
		}
	}
	for _, b := range binds {
		if info, err := os.Stat(b.Dir); err == nil && info.IsDir() && !strings.HasPrefix(b.Dir, allocation+"/") {
			h.Claims = append(h.Claims, b)
		}
	}
	return h
}

// Job is the Nomad job of a container.
type Job struct {
	ID        string `json:"id"`
	Namespace string `json:"namespace"`
	// Cluster is the ID of the Kubernetes cluster.
	Cluster string `json:"cluster"`
}

// jobOf reads Nomad's variables, which the jobs of all releases have. A pod cannot set them; see runtimespec.Reserved.
func jobOf(log string, env []string) (job Job) {
	for _, v := range env {
		switch name, value, _ := strings.Cut(v, "="); name {
		case "NOMAD_JOB_ID":
			job.ID = value
		case "NOMAD_NAMESPACE":
			job.Namespace = value
		}
	}
	// The ID is PREFIX-CLUSTER-UID. That of an ephemeral container goes on with its name.
	uid, _ := runtimespec.ParseLogName(log)
	if before, _, ok := strings.Cut(job.ID, "-"+uid); ok && uid != "" {
		_, job.Cluster, _ = strings.Cut(before, "-")
	}
	return job
}
