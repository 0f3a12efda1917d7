package admission

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// addMounts records the volumes for which the pod's job waits.
func (r *Record) addMounts(pod *corev1.Pod, in translate.Inputs, mounts []podmount.Volume) {
	for _, v := range mounts {
		r.Mounts = append(r.Mounts, v.ID)
	}
	for _, v := range pod.Spec.Volumes {
		if v.NFS == nil {
			continue
		}
		if prefix, _, err := in.Node.HostAccess.Shared().Inline(v.NFS); err == nil {
			r.NFSPaths = append(r.NFSPaths, prefix.String())
		}
	}
}

// MountRequest returns the current description of exactly the volumes in [Record.Mounts], without the data of Secrets.
func (r Record) MountRequest(pod *corev1.Pod, in translate.Inputs) podmount.Request {
	in.Node = r.Node(pod, in.Node)
	current := translate.Mounts(r.Pod(pod), in)
	request := podmount.Request{Pod: string(pod.UID), Namespace: pod.Namespace, VM: r.Driver == translate.DriverQemu}
	for _, id := range r.Mounts {
		v := podmount.Volume{
			ID: id, Name: id, Pending: "its claim or PersistentVolume was deleted or replaced: restore it, or delete the pod",
		}
		if i := slices.IndexFunc(current, func(v podmount.Volume) bool { return v.ID == id }); i >= 0 {
			v = current[i]
		}
		request.Volumes = append(request.Volumes, v)
	}
	return request
}
