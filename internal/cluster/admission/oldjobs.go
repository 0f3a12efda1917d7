package admission

import (
	"bytes"
	"crypto/sha256"
	"net"
	"path"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// This file reads the jobs that have no record. Its strings are those of the releases that wrote them, so they must not
// follow changes in package translate.

// FromJob derives the record of a job that has none. The job is as Nomad's API returns it. The pod's current annotations
// count only where the job does not tell, and where upkeep gives them no access to the client.
func FromJob(pod *corev1.Pod, node *translate.NodeProfile, job *api.Job) Record {
	r := New(pod, node)
	for _, group := range job.TaskGroups {
		for _, task := range group.Tasks {
			r.Driver, r.Sandbox, r.VMPod = task.Driver, task.Config["runtime"] == runtimespec.SandboxRuntime, false
			if args, _ := task.Config["args"].([]any); r.Driver == translate.DriverQemu {
				r.readMachine(args, node.HostAccess.ImagePaths)
			}
		}
		if r.Driver != translate.DriverMock && !pod.Spec.HostNetwork { // these never have a network
			r.HostNetwork = len(group.Networks) == 0 || group.Networks[0].Mode == "host"
		}
	}
	return r
}

// readMachine corrects the annotations with qemu's arguments.
func (r *Record) readMachine(args []any, imagePaths []string) {
	options := map[string][]string{}
	for i := 0; i+1 < len(args); i++ {
		option, _ := args[i].(string)
		if option != "-S" && option != "-mem-prealloc" { // the others have a value, which can look like an option
			i++
			value, _ := args[i].(string)
			options[option] = append(options[option], value)
		}
	}
	// find returns the rest of each value of an option that has a prefix.
	find := func(option, prefix string) (found []string) {
		for _, value := range options[option] {
			if rest, ok := strings.CutPrefix(value, prefix); ok {
				found = append(found, rest)
			}
		}
		return found
	}
	has := func(option, prefix string) bool { return len(find(option, prefix)) > 0 }
	set := func(annotation, value string, on bool) {
		if on {
			r.Annotations[annotation] = value
		} else if r.Annotations[annotation] == value {
			delete(r.Annotations, annotation)
		}
	}
	const inVolume = "driver=qcow2,file.driver=file,file.filename=local/state/"
	set(translate.AnnotationVMOnStop, suspend, has("-drive", inVolume+"memory.qcow2,"))
	set(translate.AnnotationVMTPM, "true", has("-tpmdev", ""))
	set(translate.AnnotationVMScreen, "true", has("-vnc", ""))
	r.CDs = len(find("-drive", "file=local/cd"))
	if r.Tap = has("-netdev", "tap,"); r.Tap {
		set(translate.AnnotationVMNetwork, translate.VMNetworkUser, false)
	}

	cards := slices.Concat(find("-device", "virtio-net-pci,netdev=net0,mac="), find("-device", "e1000,netdev=net0,mac="))
	if has("-drive", inVolume+"root.qcow2,") && len(cards) > 0 {
		r.rootMAC, _ = net.ParseMAC(cards[0]) // translate has written it
	} else {
		delete(r.Annotations, translate.AnnotationVMRootVolume)
	}

	firmware := find("-drive", "if=pflash,unit=0,format=raw,readonly=on,file=")
	if len(firmware) == 0 || !has("-drive", "if=pflash,unit=1,") {
		delete(r.Annotations, translate.AnnotationVMFirmwareVars)
		return
	}
	// The job does not name the template of the UEFI variables. Only the first boot reads it, but an agent checks the
	// VM's copy only if there is a template. So the firmware, which the guest can read anyway, replaces an invalid one.
	r.Annotations[translate.AnnotationVMFirmware], r.Paths = firmware[0], firmware
	vars := r.Annotations[translate.AnnotationVMFirmwareVars]
	allows := func(dir string) bool {
		return strings.HasPrefix(path.Clean(vars)+"/", strings.TrimSuffix(path.Clean(dir), "/")+"/")
	}
	if !path.IsAbs(vars) || strings.ContainsAny(vars, ",\n") || strings.Contains(vars, "..") ||
		!slices.ContainsFunc(imagePaths, allows) {
		r.Annotations[translate.AnnotationVMFirmwareVars] = firmware[0]
	}
}

// rootVolume returns the name of the root volume. The job does not name it, but the VM's MAC comes from its handle.
func (r Record) rootVolume(pod *corev1.Pod, claims map[string]translate.Claim) (string, error) {
	hashed := r.rootMAC[3:]
	if r.Tap {
		hashed = r.rootMAC[1:]
	}
	volumes := volumesOf(claims)
	for _, v := range pod.Spec.Volumes {
		mounts := func(m corev1.VolumeMount) bool { return m.Name == v.Name }
		volume, bound := volumes[translate.ClaimName(pod, &v)]
		sum := sha256.Sum256([]byte(volume.Handle))
		if bound && bytes.HasPrefix(sum[:], hashed) && !slices.ContainsFunc(pod.Spec.Containers[0].VolumeMounts, mounts) {
			return v.Name, nil
		}
	}
	return "", missing("no claim of the pod has the VM's root volume")
}
