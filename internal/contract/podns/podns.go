// Package podns describes the Linux namespaces of a pod without a pause container. The agent creates them, and the
// runtime puts the pod's containers into them. See docs/design/pod-namespaces.md.
package podns

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
)

// Kind says which namespaces the agent creates for a pod. It is empty if Nomad makes the pod's network.
type Kind string

// The values of [Kind]. They are a stored format.
const (
	// Network is a network namespace and an IPC namespace.
	Network Kind = "network"
	// Users adds a user namespace, which owns both.
	Users Kind = "users"
)

// IDs is the number of users in a user namespace, and that of its groups, as on a kubelet.
const IDs = 1 << 16

// Ranges is the directory in which the agents of a machine record which allocation has which IDs.
const Ranges = "/var/lib/nomad-kubelet/users"

// UsersMeta is the key of a client's metadata that has the value UsersReady if the client can run pods of the kind
// [Users]. Any other value says why it cannot.
const UsersMeta, UsersReady = "nomad_kubelet_user_namespaces", "ready"

// Dir is a tmpfs with the namespaces of a pod. It is laid out like /proc/PID of a pause container: ns has the
// namespaces, and root has /dev/shm and the volumes in memory.
type Dir string

// Of returns the directory of an allocation.
func Of(allocation string) Dir { return Dir(filepath.Join("/run/nomad-kubelet/pods", allocation)) }

// Path returns that of a file in the directory.
func (d Dir) Path(name string) string { return filepath.Join(string(d), name) }

// Namespace returns the path of a namespace. The names are those in /proc/PID/ns.
func (d Dir) Namespace(name string) string { return d.Path("ns/" + name) }

// rootLink is a link, because a file would take a page from /dev/shm.
const rootLink = "root-id"

// SetRootID records the client's ID for the user and the group 0 of the pod.
func (d Dir) SetRootID(id int) error { return os.Symlink(strconv.Itoa(id), d.Path(rootLink)) }

// RootID returns that ID. It is 0 for a pod without a user namespace.
func (d Dir) RootID() (int, error) {
	text, err := os.Readlink(d.Path(rootLink))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}

// Layer returns the writable layer of a container in a user namespace. It lies beside the one that Docker has made, so
// Docker deletes it with the container.
func Layer(ofDocker string) string { return filepath.Join(filepath.Dir(ofDocker), "pod-layer") }
