package podruntime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
)

// mappedRoot is where the root file system is, in the mount namespace of this process. The pod's root must be able to
// reach the path, and runc exec needs it on the client, too. There it is an empty directory.
const mappedRoot = "/run/nomad-kubelet-root"

// joinUsers puts a container into the user namespace of its pod, if that has one. All its files are idmapped, so they
// have the same owners as without. Call it after [unshareMounts], and with the final mounts.
func (c *call) joinUsers(d draft, pod *pod) error {
	if pod.rootID == 0 {
		return nil
	}
	users := podns.Dir(pod.proc).Namespace("user")
	linux, root, mounts := object{}, object{}, slices.Clone(d.placed)
	var namespaces []namespace
	err := errors.Join(d.spec.get("linux", &linux), linux.get("namespaces", &namespaces), d.spec.get("root", &root))
	if err != nil {
		return err
	}
	if err := mountMappedRoot(c.rootOf(d.spec).Path, filepath.Join(c.bundle, "layers"), users, pod.rootID); err != nil {
		return fmt.Errorf("map the owners of the image to the pod's users: %w", err)
	}
	for i, m := range mounts {
		if m.isBind() {
			mounts[i].Options = append(slices.Clone(m.Options), "idmap")
		}
	}
	if d.want.UnmaskedProc {
		delete(linux, "maskedPaths")
		delete(linux, "readonlyPaths")
	}
	return errors.Join(giveStreams(pod.rootID),
		linux.set("namespaces", append(namespaces, namespace{Type: "user", Path: users})), d.spec.set("linux", linux),
		root.set("path", mappedRoot), d.spec.set("root", root), d.spec.set("mounts", mounts))
}

// giveStreams gives the pipes of a new process to the root of its user namespace, so that it can open /dev/stdout. runc
// passes them on to the process's user.
func giveStreams(rootID int) (err error) {
	for fd := range 3 {
		var st unix.Stat_t
		if rootID != 0 && unix.Fstat(fd, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFIFO {
			err = errors.Join(err, unix.Fchown(fd, rootID, rootID))
		}
	}
	return err
}

// mountMappedRoot mounts a second overlay of a container's image at [mappedRoot]. Few kernels can map the overlay of
// Docker itself. work is a new directory, and users the path of the namespace.
func mountMappedRoot(ofDocker, work, users string, rootID int) error {
	ofDocker, err := filepath.EvalSymlinks(ofDocker)
	if err != nil {
		return err
	}
	found, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(ofDocker))
	if err != nil || len(found) == 0 || found[0].FSType != "overlay" {
		return errors.Join(errors.New("the container's root is no overlay"), err)
	}
	layers, err := parseLayers(ofDocker, found[0].VFSOptions)
	if err != nil {
		return err
	}
	var top unix.Stat_t
	own := podns.Layer(layers.upper)
	upper, state := filepath.Join(own, "upper"), filepath.Join(own, "work")
	if err := errors.Join(
		unix.Stat(ofDocker, &top), os.MkdirAll(upper, 0o700), os.MkdirAll(state, 0o700),
		os.Chown(upper, rootID+int(top.Uid%podns.IDs), rootID+int(top.Gid%podns.IDs)), unix.Chmod(upper, top.Mode&0o7777),
		os.MkdirAll(mappedRoot, 0o755), attachMapped(layers.home, work, users),
	); err != nil {
		return err
	}
	back, err := os.Getwd()
	if err != nil {
		return err
	}
	if err := os.Chdir(work); err != nil { // with absolute paths, the options of a large image would exceed a page
		return err
	}
	options := "index=off,upperdir=" + upper + ",workdir=" + state + ",lowerdir=" + strings.Join(layers.lower, ":")
	return errors.Join(unix.Mount("overlay", mappedRoot, "overlay", 0, options), os.Chdir(back))
}

// attachMapped mounts a directory at a new one, with the IDs of a user namespace.
func attachMapped(dir, at, users string) error {
	ns, err := os.Open(users)
	if err != nil {
		return err
	}
	defer ns.Close()
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	attr := unix.MountAttr{
		Attr_set: unix.MOUNT_ATTR_IDMAP | unix.MOUNT_ATTR_RDONLY, Userns_fd: uint64(ns.Fd()), Propagation: unix.MS_PRIVATE,
	}
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		return errors.Join(fmt.Errorf("make an idmapped mount of %s: %w", dir, err), unix.Close(tree))
	}
	return attach(tree, at)
}

// layers are the directories of an overlay of Docker. Each is two levels below home.
type layers struct {
	home, upper string
	// lower is relative to home.
	lower []string
}

// parseLayers reads the options of the overlay at a path. Docker and containerd shorten long ones to relative paths.
func parseLayers(at, options string) (l layers, err error) {
	for option := range strings.SplitSeq(options, ",") {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "upperdir":
			l.upper = value
		case "lowerdir", "lowerdir+":
			l.lower = append(l.lower, strings.Split(value, ":")...)
		}
	}
	if l.upper == "" || len(l.lower) == 0 {
		return l, errors.New("the container's root has no layers")
	} else if !filepath.IsAbs(l.upper) {
		l.upper = filepath.Join(at, "../..", l.upper)
	}
	l.home = filepath.Join(l.upper, "../..")
	for i, dir := range l.lower {
		if l.lower[i] = strings.TrimPrefix(dir, l.home+"/"); !filepath.IsLocal(l.lower[i]) {
			return l, fmt.Errorf("the layer %s is outside %s", dir, l.home)
		}
	}
	return l, nil
}
