package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"syscall"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"
	"github.com/prometheus/procfs"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskusage"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// diskMeter measures one pod. It counts every directory that Nomad, Docker and the runtime keep for the pod, and not a
// list of mounts. So it cannot miss a file that one of them mounts from there, such as /etc/hosts.
type diskMeter struct {
	*runs
	// processes has the process IDs by container ID, if deleted files, image volumes and the images of VMs count.
	processes map[string][]int

	// pod has the values that all containers of the pod report.
	pod agentapi.DiskUsage
	// total is what has been counted on all file systems.
	total agentapi.Amount
	// err has the errors that are not the pod's fault. The values are then too low.
	err error
}

// dockerID matches the IDs of containers and the names of anonymous volumes.
var dockerID = regexp.MustCompile(`[0-9a-f]{64}`)

// measurePod returns the usage of the containers of a pod, by name. They include its ephemeral containers.
func (m *diskMeter) measurePod(ctx context.Context, containers map[string]podruns.Run) map[string]agentapi.DiskUsage {
	m.pod = agentapi.DiskUsage{
		EmptyDirs: map[string]int64{}, Pod: map[uint64]agentapi.Amount{}, Unmeasured: map[string]string{},
	}
	own, tasks := map[string]agentapi.Amount{}, map[string][]string{}
	for name, run := range containers {
		if isVM(name, run) {
			return map[string]agentapi.DiskUsage{name: m.vm(ctx, run)}
		}
		_, task := assume.SplitContainerName(name)
		tasks[run.Allocation] = append(tasks[run.Allocation], task)
		before := m.total
		m.tree(ctx, filepath.Join(run.Allocation, task))
		m.tree(ctx, logDir(run), append(dockersLogFiles(run), m.logCopies(run)...)...)
		if run.Running() {
			m.container(ctx, run.ID)
		}
		own[name] = agentapi.Amount{Bytes: m.total.Bytes - before.Bytes, Inodes: m.total.Inodes - before.Inodes}
	}
	for allocation, counted := range tasks {
		m.allocation(ctx, allocation, counted)
	}
	all := map[string]agentapi.DiskUsage{}
	for name, amount := range own {
		u := m.pod
		u.Own, u.OwnInodes = amount.Bytes, amount.Inodes
		all[name] = u
	}
	return all
}

func isVM(name string, run podruns.Run) bool {
	_, task := assume.SplitContainerName(name)
	return exists(filepath.Join(run.Allocation, task, vmConfigFile))
}

func logDir(run podruns.Run) string { return podlogs.System.Path(run.Log) }

// dockersLogFiles returns the entries of [logDir] that count as files of the running container.
func dockersLogFiles(run podruns.Run) []string {
	path, container, _ := podlogs.System.Find(run.Log, false) // after an error, there is no container
	if container == "" || !run.Running() {
		return nil
	}
	return []string{filepath.Base(logfiles.Log(path).Kept()), filepath.Base(logfiles.Log(path).Older())}
}

// logCopies returns the entries of [logDir] that do not count. The copies for log agents are ours, so they count for no
// limit. But an eviction frees them.
func (m *diskMeter) logCopies(run podruns.Run) (names []string) {
	if m.processes != nil {
		return nil
	}
	for _, l := range logsOf(run.Log) {
		for _, path := range l.CopyFiles() {
			names = append(names, filepath.Base(path))
		}
	}
	return names
}

// vm measures the disks and logs of a VM. Its root disk is as large as its limit, and the guest may fill it. So 1 % and
// 4 MiB are free, for the tables of qcow2 and our own files. Whole MiB keep an idle VM from causing reports.
func (m *diskMeter) vm(ctx context.Context, run podruns.Run) agentapi.DiskUsage {
	const mib = 1 << 20
	m.tree(ctx, run.Allocation)
	m.tree(ctx, logDir(run))
	free := int64(4 * mib)
	disks, _ := filepath.Glob(filepath.Join(run.Allocation, "*", guestapi.Disk)) // the pattern is valid
	for _, disk := range disks {                                                 // the guest program is ours, too
		var stat syscall.Stat_t
		if syscall.Lstat(disk, &stat) == nil {
			free += stat.Blocks * 512
		}
	}
	for device, amount := range m.pod.Pod {
		amount.Bytes = max(0, amount.Bytes-amount.Bytes/100-free) / mib * mib
		m.pod.Pod[device] = amount
		m.pod.Own += amount.Bytes
	}
	if m.processes != nil {
		m.vmImages(run.Allocation)
	}
	return m.pod
}

// vmImages counts a VM's part of its cached images. The VMs of an image have equal parts, so that their sum is what
// evictions can free.
func (m *diskMeter) vmImages(allocation string) {
	users := map[string]map[string]bool{}                                        // the allocations, by image
	tasks, _ := filepath.Glob(filepath.Join(filepath.Dir(allocation), "*", "*")) // the pattern is valid
	for _, task := range tasks {
		for _, link := range imageLinks(task) {
			if image, err := os.Readlink(link); err == nil {
				if users[image] == nil {
					users[image] = map[string]bool{}
				}
				users[image][filepath.Dir(task)] = true
			}
		}
	}
	for image, all := range users {
		var stat syscall.Stat_t
		if all[allocation] && syscall.Lstat(image, &stat) == nil {
			m.add(diskusage.Usage{Device: stat.Dev, Bytes: stat.Blocks * 512 / int64(len(all))})
		}
	}
}

// allocation counts what the containers of an allocation share. The directories of the tasks are already counted.
func (m *diskMeter) allocation(ctx context.Context, dir string, tasks []string) {
	volumes := podfiles.EmptyDirs(dir)
	each, inodes, err := diskusage.OfEach(ctx, volumes)
	failed, some := errors.AsType[diskusage.Errors](err)
	if !some {
		m.fail("", err)
	}
	m.pod.EmptyDirInodes += inodes
	for name, u := range each {
		m.pod.EmptyDirs[name] += u.Bytes
		m.add(u)
		m.fail(name, failed[name])
	}
	shared := filepath.Dir(volumes)
	m.tree(ctx, shared, filepath.Base(volumes))
	m.tree(ctx, dir, append(tasks, filepath.Base(shared))...)
	if m.processes != nil {
		parts, err := m.Volumes.Usage(ctx, inputsOf(filepath.Base(dir)).ImageVolume("*"))
		for _, u := range parts {
			m.add(u)
		}
		m.fail("", err)
	}
	// The pause container has /etc/hostname. With shareProcessNamespace, the pod can also write to its layer.
	layers := m.container(ctx, assume.SandboxName(filepath.Base(dir)))
	// The pod's own kernel has the files of all containers open.
	for _, u := range diskusage.Deleted(ctx, m.processes[filepath.Base(dir)], layers) {
		m.add(u)
	}
}

// container counts what Docker and containerd keep for a running container. It returns the device of its layer.
func (m *diskMeter) container(ctx context.Context, name string) (device uint64) {
	c, ok := m.inspect(ctx, name, false)
	if !ok {
		return 0
	}
	root, err := m.Images.DataRoot(ctx)
	if err != nil {
		m.fail("", err)
		return 0
	}
	device = m.tree(ctx, filepath.Dir(assume.ContainerConfig(root, c.ID)))
	for _, v := range c.Mounts {
		if v.Type == mount.TypeVolume && dockerID.MatchString(v.Name) { // a VOLUME of the image
			m.tree(ctx, v.Source)
		}
	}
	shim := shimOf(c)
	if shim != 0 {
		m.tree(ctx, fmt.Sprintf("/proc/%d/cwd", shim))
	}
	if layer := writableLayer(c, shim); exists(layer) {
		if device = m.tree(ctx, layer); exists(podns.Layer(layer)) {
			m.tree(ctx, podns.Layer(layer))
		}
	} else {
		m.askForLayer(ctx, c.ID, device)
	}
	for _, u := range diskusage.Deleted(ctx, m.processes[c.ID], device) {
		m.add(u)
	}
	return device
}

// askForLayer lets Docker measure a writable layer that is no overlay. One try can fail because files change.
func (m *diskMeter) askForLayer(ctx context.Context, id string, device uint64) {
	for range 3 {
		c, ok := m.inspect(ctx, id, true)
		if size := ptr.Deref(c.SizeRw, 0); !ok || size >= 0 {
			m.add(diskusage.Usage{Device: device, Bytes: max(size, 0)})
			return
		}
	}
	m.fail("", diskusage.LimitError("Docker fails to measure a writable layer, whose paths have a limit of 4096 bytes"))
}

// inspect returns false if the container does not run, or if Docker does not answer.
func (m *diskMeter) inspect(ctx context.Context, name string, size bool) (container.InspectResponse, bool) {
	ctx, cancel := context.WithTimeout(ctx, dockerPatience)
	defer cancel()
	c, err := m.Docker.ContainerInspect(ctx, name, client.ContainerInspectOptions{Size: size})
	if !errdefs.IsNotFound(err) {
		m.fail("", err)
	}
	return c.Container, err == nil && c.Container.State != nil && c.Container.State.Pid != 0
}

// tree counts a directory, and returns its device.
func (m *diskMeter) tree(ctx context.Context, path string, skip ...string) uint64 {
	u, err := diskusage.Of(ctx, path, skip...)
	m.add(u)
	m.fail("", err)
	return u.Device
}

func (m *diskMeter) add(u diskusage.Usage) {
	plus := func(a agentapi.Amount) agentapi.Amount {
		return agentapi.Amount{Bytes: a.Bytes + u.Bytes, Inodes: a.Inodes + u.Inodes}
	}
	m.pod.Pod[u.Device], m.total = plus(m.pod.Pod[u.Device]), plus(m.total)
}

// fail records the error, if any, for an emptyDir volume, or with "" for another directory.
func (m *diskMeter) fail(volume string, err error) {
	if limit, ok := errors.AsType[diskusage.LimitError](err); ok {
		m.pod.Unmeasured[volume], m.pod.TimedOut = limit.Error(), true
	} else if err != nil {
		m.err = errors.Join(m.err, err)
	}
}

// shimOf returns the process ID of containerd's shim for a container, or 0 if it has ended. The shim is the parent of
// the container's process, and runs in the container's bundle.
func shimOf(c container.InspectResponse) int {
	process, err := procfs.NewProc(c.State.Pid)
	if err != nil {
		return 0
	}
	stat, _ := process.Stat() // after an error, there is no parent
	if shim, err := procfs.NewProc(stat.PPID); err == nil {
		if bundle, _ := shim.Cwd(); filepath.Base(bundle) == c.ID {
			return shim.PID
		}
	}
	return 0
}

// writableLayer returns the upper directory of a container's root file system, or "" if there is none. Docker does not
// report it with the containerd image store. The mount then has the container's ID as its name.
func writableLayer(c container.InspectResponse, shim int) string {
	if c.GraphDriver != nil && c.GraphDriver.Data["UpperDir"] != "" {
		return c.GraphDriver.Data["UpperDir"]
	}
	mounts, _ := procfs.GetProcMounts(shim) // none if the process has ended
	for _, m := range mounts {
		if upper := m.SuperOptions["upperdir"]; upper != "" && filepath.Base(m.MountPoint) == c.ID {
			return upper
		}
	}
	return ""
}

// containerProcesses returns the IDs of the machine's processes, by the container IDs in their cgroups. Those of a
// pod's own kernel are there by the ID of its allocation.
func containerProcesses() map[string][]int {
	byContainer := map[string][]int{}
	all, _ := procfs.AllProcs() // after an error, deleted files do not count
	for _, p := range all {
		groups, _ := p.Cgroups() // none if the process has ended
		ids := map[string]bool{}
		for _, g := range groups {
			for _, id := range dockerID.FindAllString(g.Path, -1) {
				ids[id] = true
			}
			if allocation := podcgroup.AllocationOfVM(g.Path); allocation != "" {
				ids[allocation] = true
			}
		}
		for id := range ids {
			byContainer[id] = append(byContainer[id], p.PID)
		}
	}
	return byContainer
}
