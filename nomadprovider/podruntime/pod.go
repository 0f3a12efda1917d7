package podruntime

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// pod describes the Linux namespaces that the containers of a pod share. They belong to the pod's pause container, also
// called the sandbox. A pod in the client's network has no sandbox.
type pod struct {
	// proc is the /proc/PID directory of the sandbox. It is empty if the pod uses the client's network.
	proc string
	// pinned is true if the pod has no pause container. proc is then a podns.Dir, which has the same layout.
	pinned bool
	// rootID is the client's ID of the pod's root. It is 0 without a user namespace.
	rootID  int
	address string
	// ipc is true if the container shares the IPC namespace of the pod's sandbox container.
	ipc bool
}

// namespace is a Linux namespace in the container's OCI runtime specification.
type namespace struct {
	Type string `json:"type"`
	Path string `json:"path,omitempty"`
}

var errNoNetwork = errors.New(runtimespec.NoNetwork)

// findPod finds the pod's sandbox in a container's OCI specification. If there is no sandbox, all fields of the result
// are zero.
func findPod(spec object) (*pod, error) {
	linux := object{}
	var namespaces []namespace
	if err := spec.get("linux", &linux); err != nil {
		return nil, err
	}
	if err := linux.get("namespaces", &namespaces); err != nil {
		return nil, err
	}
	ipc := slices.ContainsFunc(namespaces, func(n namespace) bool { return n.Type == "ipc" })
	for _, n := range namespaces {
		// The container joins the sandbox's network namespace, so the path is /proc/SANDBOX_PID/ns/net.
		proc, ok := strings.CutSuffix(n.Path, "/ns/net")
		if n.Type != "network" || !ok || !strings.HasPrefix(proc, "/proc/") {
			continue
		}
		addresses, err := addressesIn(n.Path)
		if err != nil {
			return nil, fmt.Errorf("read the pod's address: %w", err)
		}
		if len(addresses) == 0 {
			return nil, errNoNetwork
		}
		p := &pod{proc: proc, ipc: ipc}
		if i := slices.IndexFunc(addresses, func(a netip.Addr) bool { return a.Is4() && a.IsGlobalUnicast() }); i >= 0 {
			p.address = addresses[i].String()
		}
		return p, nil
	}
	return &pod{}, nil
}

// ipcNamespace returns the path of the sandbox's IPC namespace. It is empty with hostIPC, or without a sandbox.
func (p *pod) ipcNamespace() string {
	if !p.ipc {
		return ""
	}
	return filepath.Join(p.proc, "ns/ipc")
}

// join makes the container join a namespace instead of creating its own. It does nothing if the path is empty.
func join(spec object, kind, path string) error {
	if path == "" {
		return nil
	}
	linux := object{}
	var namespaces []namespace
	if err := spec.get("linux", &linux); err != nil {
		return err
	}
	if err := linux.get("namespaces", &namespaces); err != nil {
		return err
	}
	for i := range namespaces {
		if namespaces[i].Type == kind {
			namespaces[i].Path = path
		}
	}
	if err := linux.set("namespaces", namespaces); err != nil {
		return err
	}
	return spec.set("linux", linux)
}

const devShm = "/dev/shm"

// shmDir is where the bundle has the pod's [devShm].
const shmDir = "shm"

// mount mounts a directory of the pod's sandbox at the given path. The openSource callback runs in the sandbox's mount
// namespace, and must open the source directory, below the given root.
func (p *pod) mount(at string, openSource func(root string) (dir int, err error)) error {
	dir, err := os.Getwd() // entering a mount namespace changes the working directory
	if err != nil {
		return err
	}
	tree, holder, root := -1, p.proc, "/"
	if p.pinned { // this process has left the client's namespace, but the shim has not
		holder, root = "/proc/"+strconv.Itoa(os.Getppid()), filepath.Join(p.proc, "root")
	}
	err = within(filepath.Join(holder, "ns/mnt"), "mnt", unix.CLONE_NEWNS, func() error {
		found, err := openSource(root)
		if err != nil {
			return err
		}
		defer unix.Close(found)
		// This callback runs in the sandbox's mount namespace, and a bind mount cannot cross namespaces. So clone the
		// directory's mount with open_tree(2). The clone can be attached in another namespace.
		tree, err = unix.OpenTree(found, "", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE|unix.AT_EMPTY_PATH)
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(attach(tree, at), os.Chdir(dir))
}

// within runs f in the Linux namespace at path, and then switches the thread back. The argument `name` is the
// namespace's entry in /proc/self/ns, such as "net". The argument `kind` is the matching CLONE_NEW flag.
func within(path, name string, kind int, f func() error) error {
	own, err := os.Open("/proc/thread-self/ns/" + name)
	if err != nil {
		return err
	}
	defer own.Close()
	other, err := os.Open(path)
	if err != nil {
		return err
	}
	defer other.Close()
	if err := unix.Setns(int(other.Fd()), kind); err != nil {
		return err
	}
	err = f()
	if err := unix.Setns(int(own.Fd()), kind); err != nil {
		panic(fmt.Errorf("leave %s: %w", path, err)) // after an error, runc would run from the pod's files
	}
	return err
}

// addressesIn returns the addresses in a network namespace, except loopback addresses.
func addressesIn(path string) (addresses []netip.Addr, err error) {
	var table []byte
	err = within(path, "net", unix.CLONE_NEWNET, func() (err error) {
		table, err = syscall.NetlinkRIB(syscall.RTM_GETADDR, syscall.AF_UNSPEC)
		return err
	})
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseNetlinkMessage(table)
	if err != nil {
		return nil, err
	}
	for _, m := range messages {
		if m.Header.Type != syscall.RTM_NEWADDR {
			continue
		}
		attributes, err := syscall.ParseNetlinkRouteAttr(&m)
		if err != nil {
			return nil, err
		}
		for _, a := range attributes {
			// For IPv4, IFA_ADDRESS can be the peer's address. IPv6 usually has no IFA_LOCAL.
			ip, ok := netip.AddrFromSlice(a.Value)
			own := a.Attr.Type == syscall.IFA_LOCAL || a.Attr.Type == syscall.IFA_ADDRESS && ip.Is6()
			if ok && own && !ip.IsLoopback() {
				addresses = append(addresses, ip)
			}
		}
	}
	return addresses, nil
}
