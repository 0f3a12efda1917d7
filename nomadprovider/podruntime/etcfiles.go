package podruntime

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	etcHosts   = "/etc/hosts"
	resolvConf = "/etc/resolv.conf"
	// maxEtcFile is how many bytes the runtime reads from a file of /etc.
	maxEtcFile = 16 << 20
)

// shareEtc appends the mounts of the files in /etc that all containers of a pod share. As on a kubelet, each start
// resets the hosts file, but not resolv.conf. The files are in the allocation's directory, which counts as the pod's
// disk usage.
func shareEtc(
	mounts []mount, want *runtimespec.Container, pod *pod, allocation string, readOnly bool,
) ([]mount, error) {
	dir, err := sandboxDir(allocation)
	if err != nil {
		return nil, err
	}
	sources, ownHosts := map[string]string{}, false
	for _, m := range mounts {
		sources[m.Destination] = m.Source
	}
	for _, to := range want.Moved {
		ownHosts = ownHosts || to == etcHosts
	}
	if !ownHosts && (want.Hosts != "" || sources[etcHosts] != "") {
		text, err := hostsText(want, pod, sources[etcHosts])
		if err != nil {
			return nil, err
		}
		if err := resetFile(dir, "hosts", text, 0o644); err != nil {
			return nil, err
		}
		mounts = append(mounts, bind(filepath.Join(dir, "hosts"), etcHosts, false))
	}
	if from := sources[resolvConf]; from != "" {
		to := filepath.Join(dir, "resolv.conf")
		if err := copyOnce(from, to, want); err != nil {
			return nil, err
		}
		mounts = append(mounts, bind(to, resolvConf, readOnly))
	}
	return mounts, nil
}

// sandboxDir creates the directory for files that a new sandbox resets. So does a reboot, also for a pod without one.
func sandboxDir(allocation string) (string, error) {
	sandbox := podruns.System.Sandbox(filepath.Base(allocation))
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", err
	}
	dir := filepath.Join(allocation, ".etc."+strings.TrimSpace(string(boot))+sandbox.ID)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	return dir, nil
}

// hostsText returns the content of /etc/hosts. file is the one that Docker would mount.
func hostsText(want *runtimespec.Container, pod *pod, file string) (string, error) {
	if want.Hosts != "" {
		return strings.ReplaceAll(want.Hosts, runtimespec.PodAddress, pod.address), nil
	}
	if want.HostAliases != "" {
		file = etcHosts // with aliases, Docker omits the entries of the client
	}
	text, err := readBelow("/", file)
	return "# Kubernetes-managed hosts file (host network).\n" + text + want.HostAliases, err
}

// copyOnce copies a resolv.conf, unless the copy exists. Containers that start at the same time get the same copy.
func copyOnce(from, to string, want *runtimespec.Container) error {
	if _, err := os.Lstat(to); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	text, err := readBelow("/", from)
	if err != nil {
		return err
	}
	next, err := os.CreateTemp(filepath.Dir(to), ".*")
	if err != nil {
		return err
	}
	defer os.Remove(next.Name())
	_, err = next.WriteString(resolverText(text, want))
	if err := errors.Join(err, next.Chmod(0o644), next.Close()); err != nil {
		return err
	}
	if err := os.Link(next.Name(), to); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// readBelow reads a regular file like a process with the given root directory, so that no link leads outside. Package
// safedir would refuse the absolute links and hard links that images have.
func readBelow(root, name string) (string, error) {
	dir, err := os.Open(root)
	if err != nil {
		return "", err
	}
	defer dir.Close()
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	fd, err := unix.Openat2(int(dir.Fd()), name, &how)
	if err != nil {
		return "", &fs.PathError{Op: "open", Path: name, Err: err}
	}
	found := os.NewFile(uintptr(fd), name)
	defer found.Close()
	if info, err := found.Stat(); err != nil || !info.Mode().IsRegular() {
		return "", &fs.PathError{Op: "open", Path: name, Err: safedir.ErrNotRegular}
	}
	f, err := os.OpenFile(safedir.Path(found), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxEtcFile))
	return string(data), err
}
