// Package podmount describes the volumes that the agent prepares before any container of a pod starts. nomad-kubelet
// sends the description to the agent. The job has only the IDs.
package podmount

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"path"
	"strings"
)

// Meta is the key of the Nomad client metadata that lists the drivers that work on the client, separated by commas.
const Meta = "nomad_kubelet_mounts"

// Attribute is [Meta] in a constraint.
const Attribute = "${meta." + Meta + "}"

// NFSDriver is the CSI driver whose volumes the agent mounts without a plugin. It represents all NFS volumes.
const NFSDriver = "nfs.csi.k8s.io"

// Plugins has a directory for each CSI node plugin of a client.
const Plugins = "/run/nomad-kubelet/plugins"

// SocketName is the name of the socket in the directory of a plugin.
const SocketName = "csi.sock"

// Socket returns the path on which a node plugin must listen.
func Socket(driver string) string { return path.Join(Plugins, driver, SocketName) }

// Request has the volumes of one allocation.
type Request struct {
	// Pod is the pod's UID.
	Pod     string   `json:"pod"`
	Volumes []Volume `json:"volumes"`
	// Namespace is the pod's. An older nomad-kubelet omits it.
	Namespace string `json:"namespace,omitempty"`
	// VM is true if qemu opens files in the volumes.
	VM bool `json:"vm,omitempty"`
	// Ephemeral has the allocations of the pod's ephemeral containers. No other allocation gets the pod's mounts.
	Ephemeral []string `json:"ephemeral,omitempty"`
}

// Check returns an error unless each volume has an ID that fits its source.
func (r *Request) Check() error {
	if r.Pod == "" || len(r.Volumes) == 0 {
		return errors.New("the request has no pod or no volumes")
	}
	for _, v := range r.Volumes {
		valid := v.Local && !IsShared(v.ID) || IsNomad(v.ID) || v.Pending != ""
		if v.NFS != nil {
			clean, err := NewNFS(v.NFS.Server, v.NFS.Path)
			valid = err == nil && v.ID == clean.ID() && v.ID == v.NFS.ID()
		} else if v.CSI != nil {
			valid = v.ID == v.CSI.ID() && !strings.Contains(v.CSI.Driver, "/")
		}
		if !valid {
			return fmt.Errorf("volume %q has an invalid source", v.Name)
		}
	}
	return nil
}

// Volume is a volume of a pod. Exactly one of Local, NFS and CSI is set, unless it is Pending, or Nomad mounts it.
type Volume struct {
	// ID is the result of [NFS.ID], [CSI.ID] or [NomadID], or the name of a local volume.
	ID string `json:"id"`
	// Name is its name in the pod, for messages.
	Name string `json:"name"`
	// Pending is why it cannot be mounted now, such as a missing Secret. An existing mount stays.
	Pending string `json:"pending,omitempty"`
	// Local is true for a volume that the agent has created.
	Local    bool     `json:"local,omitempty"`
	NFS      *NFS     `json:"nfs,omitempty"`
	CSI      *CSI     `json:"csi,omitempty"`
	Options  []string `json:"options,omitempty"`
	ReadOnly bool     `json:"readOnly,omitempty"`
	Group    *Group   `json:"group,omitempty"`
	// Dirs are relative paths that must exist in an NFS volume.
	Dirs []string `json:"dirs,omitempty"`
}

// Driver returns the entry of [Meta] that a client needs for the volume, or "".
func (v *Volume) Driver() string {
	switch {
	case v.NFS != nil:
		return NFSDriver
	case v.CSI != nil:
		return v.CSI.Driver
	}
	return ""
}

// Group is the pod's fsGroup.
type Group struct {
	ID int64 `json:"id"`
	// OnRootMismatch is the fsGroupChangePolicy of that name.
	OnRootMismatch bool `json:"onRootMismatch,omitempty"`
	// DriverOnly is true if the agent must not change the files. A driver can still ask for the group.
	DriverOnly bool `json:"driverOnly,omitempty"`
}

// CSI is a volume of a node plugin.
type CSI struct {
	Driver string `json:"driver"`
	Handle string `json:"handle"`
	FSType string `json:"fsType,omitempty"`
	// AccessMode is the first one of the PersistentVolume, as on a kubelet.
	AccessMode string            `json:"accessMode,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// PodInfo has more attributes for NodePublishVolume.
	PodInfo       map[string]string `json:"podInfo,omitempty"`
	StageSecret   Secret            `json:"stageSecret,omitzero"`
	PublishSecret Secret            `json:"publishSecret,omitzero"`
}

// Secret is a Secret for a plugin. It is zero if there is none. Its data must stay in memory.
type Secret struct {
	Namespace string            `json:"namespace"`
	Name      string            `json:"name"`
	Data      map[string]string `json:"data,omitempty"`
}

// ID identifies the storage.
func (c *CSI) ID() string { return id(c.Driver, c.Handle) }

// An ID has a dot, so it is not the name of a local volume, and earlier releases refuse it.
const (
	idPrefix = "shared."
	idBytes  = 16
)

func id(driver, handle string) string {
	sum := sha256.Sum256([]byte(driver + "\x00" + handle))
	return fmt.Sprintf("%s%x", idPrefix, sum[:idBytes])
}

// IsShared reports whether a name is the ID of an NFS or CSI volume. Such a name is safe in a path.
func IsShared(name string) bool {
	sum, ok := strings.CutPrefix(name, idPrefix)
	return ok && len(sum) == 2*idBytes && strings.Trim(sum, "0123456789abcdef") == ""
}
