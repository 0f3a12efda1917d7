// Package annotations knows until when each annotation of a pod can change. docs/pods/changes.md lists them.
package annotations

import (
	"maps"
	"strings"
)

// Kind tells until when a change of an annotation has an effect.
type Kind int

const (
	// Free annotations mean nothing to the job.
	Free Kind = iota
	// Fixed annotations shape the job, and are stored with it.
	Fixed
	// UntilStart annotations are for the first boot of a VM. They are not stored, because they can contain passwords.
	UntilStart
)

// KindOf returns the kind of an annotation. A new annotation of VMs is fixed unless it is listed here.
func KindOf(name string) Kind {
	name, ours := strings.CutPrefix(name, "nomad-kubelet.io/")
	if !ours {
		return Free
	}
	switch name {
	case "vm-user-data", "vm-user-data-from", "vm-network-config", "vm-ssh-keys", "vm-cds", "vm-image-path",
		"image-checksum":
		return UntilStart
	case "constraints", "affinities", "sandbox-network", "gpu-selector", "separate-files":
		return Fixed
	}
	if strings.HasPrefix(name, "vm-") {
		return Fixed
	}
	return Free
}

// Of returns the annotations of this kind.
func (k Kind) Of(all map[string]string) map[string]string {
	out := map[string]string{}
	for name, value := range all {
		if KindOf(name) == k {
			out[name] = value
		}
	}
	return out
}

// Replace returns a copy of all in which the annotations of this kind are those of others.
func (k Kind) Replace(all, others map[string]string) map[string]string {
	out := map[string]string{}
	for name, value := range all {
		if KindOf(name) != k {
			out[name] = value
		}
	}
	maps.Copy(out, k.Of(others))
	return out
}
