package podmount

import (
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"
	"unicode"
)

// NFS is a directory on an NFS server, in the form that [NewNFS] returns.
type NFS struct {
	Server string `json:"server"`
	Path   string `json:"path"`
	// Mode is given to the directory after the mount, unless it is 0.
	Mode uint32 `json:"mode,omitempty"`
}

// NewNFS checks a server and a path, and gives each one spelling.
func NewNFS(server, dir string) (NFS, error) {
	server, err := NFSServer(server)
	switch {
	case err != nil:
		return NFS{}, err
	case !path.IsAbs(dir) || slices.Contains(strings.Split(dir, "/"), ".."):
		return NFS{}, fmt.Errorf("NFS path %q must be absolute and without '..'", dir)
	case strings.ContainsFunc(dir, unicode.IsControl):
		return NFS{}, fmt.Errorf("NFS path %q must not contain control characters", dir)
	}
	return NFS{Server: server, Path: path.Clean(dir)}, nil
}

// ParseNFS reads the form SERVER:/PATH.
func ParseNFS(source string) (NFS, error) {
	server, dir, ok := strings.Cut(source, ":/")
	if !ok {
		return NFS{}, fmt.Errorf("%q must have the form SERVER:/PATH", source)
	}
	return NewNFS(server, "/"+dir)
}

// NFSServer returns a server as mount.nfs takes it. It refuses all that could be read as an option, a list or a path.
func NFSServer(server string) (string, error) {
	address, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(server, "["), "]"))
	if err == nil && address.Is6() && address.Zone() == "" {
		return "[" + address.String() + "]", nil
	}
	name := strings.ToLower(server)
	if name == "" || name[0] == '-' || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789.-_") != "" {
		return "", fmt.Errorf("NFS server %q must be a host name or an IP address", server)
	}
	return name, nil
}

// String returns the source for mount(8).
func (n NFS) String() string { return n.Server + ":" + n.Path }

// ID identifies the storage.
func (n NFS) ID() string { return id(NFSDriver, n.String()) }

// CheckNFSOptions refuses the mount options with which mount(8) would do something else than mount the server, or
// would return before it has.
func CheckNFSOptions(options []string) error {
	for option := range strings.SplitSeq(strings.Join(options, ","), ",") {
		switch name, _, _ := strings.Cut(strings.TrimSpace(option), "="); name {
		case "bind", "rbind", "move", "remount", "loop", "bg", "addr", "mountaddr", "mounthost":
			return fmt.Errorf("mount option %s is not supported for NFS: remove it from the PersistentVolume", name)
		}
	}
	return nil
}
