package podruntime

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// memoryDir holds the in-memory emptyDir volumes. It is a path in the file system of the pod's sandbox container, so
// the volumes last as long as the sandbox.
const memoryDir = "/.k8s-memory"

// filesTimeout is how long the runtime waits for the agent to write the files of a container's volumes. Normally the
// files are already there, because nomad-kubelet sends them as soon as Nomad has placed the pod.
const filesTimeout = time.Minute

// validVolume and validAllocation match names that are safe in paths. The check is needed because anyone who can
// submit Nomad jobs can choose the names.
var (
	validVolume     = regexp.MustCompile(`^[a-z0-9-]+$`)
	validAllocation = regexp.MustCompile(`^[a-f0-9-]+$`)
)

// volumes prepares each volume that the container uses, and appends a mount for it.
func (c *call) volumes(mounts []mount, want *runtimespec.Container, pod *pod, allocationDir string) ([]mount, error) {
	if want.Allocation != "" && !validAllocation.MatchString(want.Allocation) {
		return nil, fmt.Errorf("invalid allocation ID %q", want.Allocation)
	}
	own := allocationDir
	allocationDir = podAllocation(allocationDir, want)
	for target, v := range want.Volumes {
		valid := validVolume.MatchString
		if v.Kind == runtimespec.VolumeShared {
			valid = func(id string) bool { return podmount.IsShared(id) || podmount.IsNomad(id) }
		}
		if !valid(v.Name) {
			return nil, fmt.Errorf("%q is not the name of a volume", v.Name)
		}
		var at string
		var err error
		switch v.Kind {
		case runtimespec.VolumeDisk:
			at, err = emptyDir(allocationDir, v)
		case runtimespec.VolumeFiles:
			id := filepath.Base(allocationDir)
			at, err = filepath.Join(podfiles.Dir(id), v.Name), awaitFiles(id)
		case runtimespec.VolumeImage:
			// Other pods have the same files.
			at, v.ReadOnly = inputs.In(podfiles.Dir(filepath.Base(allocationDir))).ImageVolume(v.Name), true
		case runtimespec.VolumePersistent:
			at = podfiles.Persistent(filepath.Dir(allocationDir), v.Name)
			if _, err = os.Stat(at); err != nil {
				return nil, fmt.Errorf(
					"volume %s is missing or not mounted on this Nomad client: run nomad-kubelet volume list", v.Name)
			} else if v.Group != nil {
				err = shareWithGroup(at, *v.Group, allocationDir)
			}
		case runtimespec.VolumeShared:
			at = filepath.Join(c.bundle, "volume-"+strconv.Itoa(len(mounts)))
			err = sharedVolume(mountdirs.System, allocationDir, own, v.Name, at)
		case runtimespec.VolumeMemory:
			if pod.proc == "" {
				// The pod uses the client's network, so it has no sandbox container that could hold a shared volume.
				// Give this container its own tmpfs instead.
				options := []string{"nosuid", "nodev", memoryOptions(v)}
				if v.ReadOnly {
					options = append(options, "ro")
				}
				mounts = append(mounts, mount{Destination: target, Type: "tmpfs", Source: "tmpfs", Options: options})
				continue
			}
			at = filepath.Join(c.bundle, "memory-"+strconv.Itoa(len(mounts)))
			err = pod.mount(at, func(root string) (int, error) { return memoryVolume(root, v) })
		default:
			err = fmt.Errorf("unknown kind %q", v.Kind)
		}
		if err != nil {
			return nil, fmt.Errorf("mount volume %s: %w", v.Name, err)
		}
		m := bind(at, target, v.ReadOnly || v.Kind == runtimespec.VolumeFiles) // only the agent writes those
		m.files = v.Kind == runtimespec.VolumeFiles
		m.mayWrite = !m.files && v.Kind != runtimespec.VolumeImage
		if v.Follow {
			m.Options[1] = "rslave"
		}
		if v.Kind == runtimespec.VolumeImage {
			m.Options = append(m.Options, "nodev")
		}
		mounts = append(mounts, m)
	}
	return mounts, nil
}

// awaitFiles waits until the agent has written the files of an allocation, or has blocked its starts.
func awaitFiles(allocation string) error {
	for end := time.Now().Add(filesTimeout); ; {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		err := podfiles.Await(ctx, allocation)
		timedOut := ctx.Err() != nil
		cancel()
		if err == nil || !timedOut || time.Now().After(end) || podruns.System.StartsBlocked(allocation) {
			return err
		}
	}
}

// podAllocation returns the directory of the pod's allocation. own differs from it for an ephemeral container.
func podAllocation(own string, want *runtimespec.Container) string {
	if !validAllocation.MatchString(want.Allocation) {
		return own
	}
	return filepath.Join(filepath.Dir(own), want.Allocation)
}

// emptyDir creates an emptyDir volume on disk, unless another container of the pod has created it. It returns the
// volume's path. All users can write to the volume.
func emptyDir(allocation string, v runtimespec.Volume) (string, error) {
	dir := podfiles.EmptyDirs(allocation)
	at := filepath.Join(dir, v.Name)
	if _, err := os.Stat(at); !errors.Is(err, fs.ErrNotExist) {
		return at, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	next, err := os.MkdirTemp(dir, ".*")
	if err != nil {
		return "", err
	}
	mode := fs.FileMode(0o777)
	if v.Group != nil {
		if err := os.Chown(next, 0, int(*v.Group)); err != nil {
			return "", err
		}
		mode |= fs.ModeSetgid
	}
	if err := os.Chmod(next, mode); err != nil {
		return "", err
	}
	err = unix.Renameat2(unix.AT_FDCWD, next, unix.AT_FDCWD, at, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EEXIST) {
		err = os.Remove(next) // another container has created it
	}
	return at, err
}

// shareVolumes applies fsGroup to mounted volumes. The map has a group ID for each mount path in the container.
func shareVolumes(mounts []mount, groups map[string]int64, allocation string) error {
	for _, m := range mounts {
		if gid, ok := groups[m.Destination]; ok {
			if err := shareWithGroup(m.Source, gid, allocation); err != nil {
				return fmt.Errorf("change the group of the volume at %s to %d: %w", m.Destination, gid, err)
			}
		}
	}
	return nil
}

// shareWithGroup changes the group of a directory and adds permissions for the group, as a kubelet does for volumes
// (pkg/volume/volume_linux.go). It does not change the content of the directory. It acts once for a pod, so that an
// init container can change the result. A file in the directory of the pod's allocation records that.
func shareWithGroup(path string, gid int64, allocation string) error {
	info, err := os.Lstat(path)
	if err != nil || !info.IsDir() {
		return err
	}
	done := filepath.Join(allocation, fmt.Sprintf(".group.%x", sha256.Sum256([]byte(path))))
	if _, err := os.Stat(done); err == nil {
		return nil
	}
	parent, err := safedir.Open(filepath.Dir(filepath.Clean(path)))
	if err != nil {
		return err
	}
	defer parent.Close()
	err = setOwner(parent, filepath.Base(path), -1, int(gid), info.Mode().Perm()|0o070|fs.ModeSetgid)
	if err == nil && allocation != "" {
		err = os.WriteFile(done, nil, 0o600)
	}
	return err
}

// memoryVolume opens an in-memory volume in the pod's pause container (the sandbox). It first mounts a new tmpfs there,
// if the volume does not exist yet.
//
// The sandbox's files are not trusted: containers that share the pod's process namespace can change them. So
// memoryVolume follows no symbolic links, and checks that the volume is a tmpfs.
func memoryVolume(root string, m runtimespec.Volume) (int, error) {
	if err := os.Mkdir(filepath.Join(root, memoryDir), 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return -1, err
	}
	dir, err := openDir(unix.AT_FDCWD, filepath.Join(root, memoryDir))
	if err != nil {
		return -1, err
	}
	defer unix.Close(dir) // also releases the lock
	if err := lockBriefly(dir); err != nil {
		return -1, err
	}
	if err := unix.Mkdirat(dir, m.Name, 0o755); err != nil && !errors.Is(err, unix.EEXIST) {
		return -1, err
	}
	var parent, own unix.Stat_t // in a podns.Dir, the mount point is in memory, too
	if unix.Fstat(dir, &parent) == nil && unix.Fstatat(dir, m.Name, &own, unix.AT_SYMLINK_NOFOLLOW) == nil && parent.Dev != own.Dev {
		return openMemory(dir, m.Name)
	}
	at, err := openDir(dir, m.Name)
	if err != nil {
		return -1, err
	}
	defer unix.Close(at)
	if err := unix.Fchdir(at); err != nil {
		return -1, err
	}
	if err := unix.Mount("tmpfs", ".", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, memoryOptions(m)); err != nil {
		return -1, err
	}
	return openMemory(dir, m.Name)
}

// lockBriefly locks a file that a container can lock, too. A runtime that waited forever would block Docker.
func lockBriefly(fd int) error {
	for end := time.Now().Add(maxWait); ; time.Sleep(5 * time.Millisecond) {
		if err := unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
			return err
		} else if time.Now().After(end) {
			return errors.New("a process of the pod has locked " + memoryDir)
		}
	}
}

func openDir(parent int, path string) (int, error) {
	return unix.Openat2(parent, path, &unix.OpenHow{
		Flags: unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS,
	})
}

// openMemory opens a directory and checks that it is on a tmpfs.
func openMemory(parent int, path string) (int, error) {
	fd, err := openDir(parent, path)
	if err != nil {
		return -1, err
	}
	var st unix.Statfs_t
	if err = unix.Fstatfs(fd, &st); err == nil && st.Type != unix.TMPFS_MAGIC {
		err = fmt.Errorf("%s is not in memory", path)
	}
	if err != nil {
		_ = unix.Close(fd) // nothing was written
		return -1, err
	}
	return fd, nil
}

// memoryOptions returns the mount options of the tmpfs. All users can write to it, as in every emptyDir.
func memoryOptions(m runtimespec.Volume) string {
	options := "mode=01777"
	if m.Group != nil {
		options = "mode=03777,gid=" + strconv.FormatInt(*m.Group, 10)
	}
	if m.Bytes > 0 {
		options += ",size=" + strconv.FormatInt(m.Bytes, 10)
	}
	return options
}
