package slips

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/names"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// VMClasses returns the RuntimeClasses that select a VM.
func VMClasses(runtimes map[string]translate.Runtime) (classes []string) {
	for class, r := range runtimes {
		if r.Driver == translate.DriverQemu {
			classes = append(classes, class)
		}
	}
	return classes
}

// ofVM returns the unused claims of a VM, or the annotations for VMs on a pod that is none. A class that is unknown
// here can be another site's, and a pod without a class can be meant for a regular node.
func (s *subject) ofVM(vms []string) (found []Slip) {
	class := ptr.Deref(s.pod.Spec.RuntimeClassName, "")
	switch isVM := slices.Contains(vms, class); {
	case isVM && class != "":
		return s.unusedClaims()
	case isVM || class != "" && class != translate.SandboxClass && class != vmpod.Class:
		return nil
	}
	var keys []string
	for key := range s.pod.Annotations {
		if name := names.All()[key]; name != nil && name.VM {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		found = append(found, Slip{Ignored, s.path + "metadata.annotations[" + key + "]", noEffect,
			"it is for a VM, so set " + s.path + "spec.runtimeClassName to nomad-vm"})
	}
	return found
}

func (s *subject) unusedClaims() (found []Slip) {
	used := map[string]bool{s.pod.Annotations[translate.AnnotationVMRootVolume]: true}
	for _, c := range slices.Concat(s.pod.Spec.InitContainers, s.pod.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			used[m.Name] = true
		}
	}
	check := func(list, name string) {
		if !used[name] {
			found = append(found, Slip{UnusedClaim, list + "[" + name + "]", "is a claim that the VM does not use",
				"mount it, or name it in " + s.path + "metadata.annotations[" + translate.AnnotationVMRootVolume + "]"})
		}
	}
	for _, c := range s.claims {
		check("spec.volumeClaimTemplates", c.Name)
	}
	for _, v := range s.pod.Spec.Volumes {
		if isClaim(v) {
			check(s.path+"spec.volumes", v.Name)
		}
	}
	return found
}

func isClaim(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil || v.Ephemeral != nil }
