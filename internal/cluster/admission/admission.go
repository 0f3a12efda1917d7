// Package admission records what a pod was admitted with. The record is stored in the pod's job. From then on it
// replaces the pod's annotations and the configuration, which can both change.
//
// A pod whose job is replaced before any container has started keeps its fixed annotations, unless the leader changes
// between the jobs.
package admission

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fencespec"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Meta is the key of the record in a job's metadata.
const Meta = "admission"

// Record is a stored format. It has no URL and no user-data, because many users of Nomad can read jobs.
type Record struct {
	Driver      string `json:"driver"`
	Sandbox     bool   `json:"sandbox,omitempty"`
	VMPod       bool   `json:"vmPod,omitempty"`
	HostNetwork bool   `json:"hostNetwork,omitempty"`
	// Network is missing in the job of an earlier release, which did not check the policies of each pod.
	Network translate.NetworkMode `json:"network,omitempty"`
	// Annotations has the pod's [annotations.Fixed].
	Annotations map[string]string `json:"annotations,omitempty"`
	// Mounts has the IDs of the volumes that the agent prepares.
	Mounts []string `json:"mounts,omitempty"`
	// NFSPaths has the entries of hostAccess.nfsPaths that the pod mounts.
	NFSPaths []string `json:"nfsPaths,omitempty"`
	// Sizing is nil if the pod cannot be resized.
	Sizing *Sizing `json:"sizing,omitempty"`

	// The other fields are for VMs.

	// Tap is true if the runtime has allowed a tap device.
	Tap bool `json:"tap,omitempty"`
	// Definition is the version of the machine. It is missing in the job of an earlier release, which has the first.
	Definition int `json:"definition,omitempty"`
	// Paths are the files of the client that the agent may read for the VM.
	Paths []string `json:"paths,omitempty"`
	// CDs is the number of CD images from URLs.
	CDs int `json:"cds,omitempty"`
	// Volumes has the volume of each claim, by the name of the claim.
	Volumes map[string]Volume `json:"volumes,omitempty"`
	// LANDevice is the client's device for the VM's second card.
	LANDevice string `json:"lanDevice,omitempty"`
	// Fence is set for untrusted code.
	Fence *fencespec.Spec `json:"fence,omitempty"`
	// Address is the one that the VM keeps, or zero.
	Address netip.Addr `json:"address,omitzero"`

	// rootMAC is set for a VM with a root volume whose job has no record; see [FromJob].
	rootMAC []byte
}

// Volume is a PersistentVolume on a Nomad client.
type Volume struct {
	// Handle is the ID for a shared volume.
	Handle string `json:"handle"`
	// Attributes has our own attributes of the volume, such as its client.
	Attributes map[string]string `json:"attributes,omitempty"`
	// Dirs has the directory of a Nomad host volume.
	Dirs     []string `json:"dirs,omitempty"`
	Bytes    int64    `json:"bytes"`
	ReadOnly bool     `json:"readOnly,omitempty"`
}

// New returns what a pod would be admitted with now.
func New(pod *corev1.Pod, node *translate.NodeProfile) Record {
	runtime := node.Runtimes[class(pod)]
	return Record{
		Driver: cmp.Or(runtime.Driver, translate.DriverDocker), Sandbox: runtime.Sandbox, VMPod: runtime.VMPod,
		HostNetwork: node.Network == translate.NetworkHost, Annotations: annotations.Fixed.Of(pod.Annotations),
		Tap: runtime.Config[translate.ConfigNetwork] == translate.VMNetworkTap,
	}
}

func class(pod *corev1.Pod) string { return ptr.Deref(pod.Spec.RuntimeClassName, "") }

// Admit returns the job that a new pod gets, with its record. The controller and all dry runs call it, so that they
// agree. It sets in.Layout and in.Allocatable itself. The errors are those of [translate.Job].
func Admit(pod *corev1.Pod, in translate.Inputs) (*translate.Result, error) {
	r := New(pod, &in.Node)
	if err := checkSandbox(pod, r, &in.Node); err != nil {
		return nil, err
	}
	var needsKVM []*api.Constraint
	if r.Driver == translate.DriverQemu && requiresSandbox(pod) {
		if needsKVM = requireKVM(pod, &in.Node); in.Node.Agent > 0 {
			in.Node.Agent = max(in.Node.Agent, translate.InputsAgent) // an earlier one gives qemu no root directory
		}
	}
	in.Layout, in.Allocatable = translate.Layout(pod, &in.Node), nil
	if r.Driver == translate.DriverDocker && in.Layout >= translate.LayoutInputs {
		// The pod has no client yet. Its containers get the real amounts from [Record.Upkeep].
		in.Allocatable = corev1.ResourceList{corev1.ResourceCPU: {}, corev1.ResourceMemory: {}}
	}
	in.Resizable = r.resizable(pod, in)
	result, err := translate.Job(pod, in)
	if err != nil {
		return nil, err
	}
	if r.Driver == translate.DriverQemu {
		result.Job.Constraints = append(result.Job.Constraints, needsKVM...)
		r.Definition, r.CDs, r.Volumes = result.Files.VM.Definition, len(result.Files.VM.CDs), volumesOf(in.Claims)
		r.Fence = result.Files.VM.Fence
		if g := result.Files.VM.Guest; g != nil && g.LAN != nil {
			r.LANDevice = g.LAN.Device
		}
		for _, file := range []string{pod.Spec.Containers[0].Image, result.Files.VM.Machine.FirmwareVars} {
			if path.IsAbs(file) {
				r.Paths = append(r.Paths, file)
			}
		}
	}
	r.Network = cmp.Or(in.Node.Network, translate.NetworkBridge)
	r.addMounts(pod, in, result.Mounts)
	if in.Resizable {
		r.Sizing = newSizing(pod, in.Node)
	}
	r.store(result.Job)
	return result, nil
}

func volumesOf(claims map[string]translate.Claim) map[string]Volume {
	volumes := map[string]Volume{}
	for name, c := range claims {
		v := claimvolume.Of(c.Volume, c.AccessModes...)
		if !v.OnClient() && (v.Kind != claimvolume.Shared || v.ID == "") {
			continue
		}
		stored := Volume{Handle: v.ID, Bytes: c.Volume.Capacity.Storage().Value(), ReadOnly: v.ReadOnly}
		if v.OnClient() {
			stored.Attributes = maps.Clone(c.Volume.CSI.VolumeAttributes)
			maps.DeleteFunc(stored.Attributes, func(key, _ string) bool { return !strings.HasPrefix(key, translate.Domain+"/") })
			stored.Dirs = slices.Compact(slices.Sorted(slices.Values(c.Paths)))
		}
		volumes[name] = stored
	}
	return volumes
}

func (r Record) store(job *api.Job) {
	data, _ := json.Marshal(r) // cannot fail for this type
	// Nomad would expand ${...} when it passes the metadata to the tasks.
	job.SetMeta(Meta, strings.ReplaceAll(string(data), "$", `\u0024`))
}

// SetAddress sets [Record.Address] in a job from [Admit].
func SetAddress(job *api.Job, address netip.Addr) error {
	r, err := Parse(job.Meta[Meta])
	r.Address = address
	r.store(job)
	return err
}

// Parse reads the value of [Meta].
func Parse(meta string) (r Record, err error) {
	if err := json.Unmarshal([]byte(meta), &r); err != nil {
		return Record{}, fmt.Errorf("read the job's metadata %q: %w", Meta, err)
	}
	return r, nil
}
