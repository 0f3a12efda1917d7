package devcluster

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podfs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

// eachProcess calls f for each process except this one.
func eachProcess(f func(pid int)) {
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil && pid != os.Getpid() {
			f(pid)
		}
	}
}

// otherClusters returns the state directories of the other clusters that are running on
// this machine.
func otherClusters(dir string) []string {
	var out []string
	eachProcess(func(pid int) {
		env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
		if err != nil || !alive(pid) {
			return
		}
		for _, kv := range bytes.Split(env, []byte{0}) {
			other, ok := bytes.CutPrefix(kv, []byte(dirVariable+"="))
			if ok && string(other) != dir && !slices.Contains(out, string(other)) {
				out = append(out, string(other))
			}
		}
	})
	return out
}

// owns reports whether a process belongs to the cluster. Most of the cluster's processes have dirVariable in their
// environment, but containers do not. A container belongs to the cluster if its root file system is in the data
// directory of the cluster's Docker or containerd.
func (c *Cluster) owns(pid int) bool {
	if inCluster(pid, c.opts.Dir) || c.ownsVM(pid) {
		return true
	}
	dirs := []string{
		filepath.Join(c.opts.CacheDir, "docker"), DockerContainerdRoot(c.opts.CacheDir), c.onPremDir("containerd"),
	}
	mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", pid))
	if err != nil {
		return false
	}
	lines := bufio.NewScanner(bytes.NewReader(mounts))
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		if f := strings.Fields(lines.Text()); len(f) > 4 && f[4] == "/" {
			return slices.ContainsFunc(dirs, func(dir string) bool { return strings.Contains(lines.Text(), dir+"/") })
		}
	}
	return false
}

// ownsVM reports whether a process is the qemu of a pod, or of the test of KVM. Nomad does not pass its environment to
// qemu. But the socket of a pod's monitor, and the working directory of the test, are in the cluster's directory.
func (c *Cluster) ownsVM(pid int) bool {
	// These are empty for a process that has ended.
	args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	cwd, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid))
	program, _, _ := strings.Cut(string(args), "\x00")
	_, monitor, _ := strings.Cut(string(args), "\x00-monitor\x00unix:")
	own := func(path string) bool { return within(path, c.opts.shortDir()) && !c.nested(path) }
	return own(monitor) || strings.HasPrefix(filepath.Base(program), "qemu-system-") && own(cwd)
}

// nested reports whether a path belongs to another cluster inside the state directory, such as that of dev prove.
func (c *Cluster) nested(path string) bool {
	states, _ := filepath.Glob(filepath.Join(c.opts.Dir, "*", devspec.State)) // none after an error
	return slices.ContainsFunc(states, func(state string) bool { return within(path, filepath.Dir(state)) })
}

// clearPodFiles deletes the files that the agent keeps in memory. Nomad may have removed their allocation already.
func (c *Cluster) clearPodFiles(root string) {
	ids := c.Allocations()
	owners, _ := podfs.New(root, 0).Owners() // none after an error
	for id, owner := range owners {
		if within(owner, c.nomadDir()) {
			ids = append(ids, id)
		}
	}
	for _, id := range ids {
		podfs.Delete(filepath.Join(root, id))
	}
}

// killLeftovers kills the remaining processes of the cluster.
func (c *Cluster) killLeftovers(ctx context.Context) {
	// Repeat, because a process can start a child just before it is killed.
	for range 5 {
		var pids []int
		eachProcess(func(pid int) {
			if alive(pid) && c.owns(pid) {
				pids = append(pids, pid)
			}
		})
		if len(pids) == 0 {
			return
		}
		for _, pid := range pids {
			name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
			if syscall.Kill(pid, syscall.SIGKILL) == nil {
				c.printf("  killed %s (process %d)", strings.TrimSpace(string(name)), pid)
			}
		}
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		for _, pid := range pids {
			_ = waitExit(ctx, pid)
		}
		cancel()
	}
}

// killTasks kills all containers and VMs of the cluster.
func (c *Cluster) killTasks(ctx context.Context) {
	_ = c.engine().use(func(docker *client.Client) error { // fails if the cluster has no running engine
		all, err := docker.ContainerList(ctx, client.ContainerListOptions{All: true})
		for _, ct := range all.Items {
			if !strings.HasPrefix(strings.Join(ct.Names, ""), "/nomad_init_") {
				_, _ = docker.ContainerKill(ctx, ct.ID, client.ContainerKillOptions{}) // fails if it has ended
			}
		}
		return err
	})
	eachProcess(func(pid int) {
		if c.ownsVM(pid) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	})
}

// removeContainers removes the containers that Nomad did not remove.
func (c *Cluster) removeContainers(ctx context.Context) error {
	if c.dockerHost == "" || c.engine().ping(ctx) != nil {
		return nil
	}
	n := 0
	err := c.engine().use(func(docker *client.Client) error {
		all, err := docker.ContainerList(ctx, client.ContainerListOptions{All: true})
		options := client.ContainerRemoveOptions{Force: true, RemoveVolumes: true}
		for _, ct := range all.Items {
			if _, err := docker.ContainerRemove(ctx, ct.ID, options); err == nil {
				n++
			}
		}
		return err
	})
	if n > 0 {
		c.printf("  removed %d containers", n)
	}
	return err
}

// clearMounts unmounts everything in the cluster's directories. It also unmounts the network namespaces of the
// cluster's VMs.
func (c *Cluster) clearMounts() error {
	dirs := []string{c.opts.Dir, c.opts.CacheDir, c.opts.shortDir()}
	allocs := c.Allocations()
	n, err := unmount(func(path string) bool {
		netns := filepath.Dir(path) == "/run/netns" || filepath.Dir(path) == "/var/run/netns"
		return netns && slices.Contains(allocs, filepath.Base(path)) ||
			slices.ContainsFunc(dirs, func(dir string) bool { return within(path, dir) }) && !c.nested(path)
	})
	if err != nil {
		return err
	}
	for _, id := range allocs {
		os.Remove(filepath.Join("/var/run/netns", id))
	}
	if n > 0 {
		c.printf("  removed %d mounts", n)
	}
	return nil
}

// clearSandboxes removes the namespaces and the ranges of IDs that the stopped agent has made for some allocations.
func (c *Cluster) clearSandboxes(allocations []string) {
	for _, id := range allocations {
		_ = podns.Of(id).Remove() // it is in memory
	}
	links, _ := filepath.Glob(filepath.Join(podns.Ranges, "*"))
	for _, link := range links {
		if owner, _ := os.Readlink(link); within(owner, c.nomadDir()) {
			os.Remove(link)
		}
	}
	if len(otherClusters(c.opts.Dir)) == 0 && os.Remove(podns.Ranges) == nil { // only empty directories
		os.Remove(filepath.Dir(podns.Ranges))
	}
}

// clearShared removes the machine-wide mounts and cgroups of Nomad and Docker. It does nothing while another cluster
// or any Nomad process is running. It keeps Docker's cgroups while any dockerd is running.
func (c *Cluster) clearShared() {
	if len(otherClusters(c.opts.Dir)) > 0 || programRunning("nomad") {
		return
	}
	// With separate clients, these files are those of a real client.
	if c.opts.Clients == 0 && unix.Unmount(podfiles.Root, unix.MNT_DETACH) == nil { // with the file systems of pods
		os.Remove(podfiles.Root)
	}
	const netns = "/run/netns"
	if entries, err := os.ReadDir(netns); err == nil && len(entries) == 0 {
		if unix.Unmount(netns, 0) == nil {
			os.Remove(netns)
		}
	}
	groups := []string{"/sys/fs/cgroup/nomad.slice", "/sys/fs/cgroup/*/nomad"}
	if !programRunning("dockerd") {
		groups = append(groups, "/sys/fs/cgroup/docker", "/sys/fs/cgroup/*/docker")
	}
	for _, pattern := range groups {
		dirs, _ := filepath.Glob(pattern)
		for _, dir := range dirs {
			removeCgroup(dir)
		}
	}
}

// removeCgroup removes a cgroup and its children. A cgroup that still has processes stays, because the kernel refuses
// to remove it.
func removeCgroup(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			removeCgroup(filepath.Join(dir, e.Name()))
		}
	}
	_ = unix.Rmdir(dir)
}

// programRunning reports whether any process has the given name.
func programRunning(name string) bool {
	found := false
	eachProcess(func(pid int) {
		comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		found = found || strings.TrimSpace(string(comm)) == name && alive(pid)
	})
	return found
}
