package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskusage"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const (
	// diskInterval is the pause between two measurements. A kubelet checks the limits equally often.
	diskInterval = 10 * time.Second
	// dockerPatience limits one request to Docker during a measurement.
	dockerPatience = time.Minute
	// parallelPods is how many pods of a namespace are measured at once, so that one with very many files does not delay
	// the others. All namespaces together get twice as many.
	parallelPods = 4
	// answerTime limits the measurements for one request. nomad-kubelet must get an answer before it gives up.
	answerTime = 2 * time.Minute
)

// measureDisks reports the disk usage of VMs, and of the pods that have a limit for it, until ctx ends. nomad-kubelet
// compares it with the limits.
func (r *runs) measureDisks(ctx context.Context) {
	var g sync.WaitGroup
	slots := newMeasurements()
	var busy sync.Map
	for timeutil.Sleep(ctx, diskInterval) {
		for uid, containers := range r.byPod() {
			if !hasDiskLimit(containers) {
				continue
			}
			if _, is := busy.LoadOrStore(uid, nil); is {
				continue
			}
			inTurn(ctx, &g, slots, namespaceOfPod(containers), func() {
				defer busy.Delete(uid)
				for name, usage := range r.measure(ctx, uid, containers, nil) {
					r.setDisk(name, containers[name], &usage)
				}
			})
		}
	}
}

func newMeasurements() *share.Semaphore { return share.NewSemaphore(2*parallelPods, parallelPods) }

func namespaceOfPod(containers map[string]podruns.Run) string {
	for _, run := range containers {
		return tenant.OfLog(run.Log)
	}
	return ""
}

// hasDiskLimit reports whether a pod may have a limit, and runs or waits for a restart.
func hasDiskLimit(containers map[string]podruns.Run) bool {
	for name, run := range containers {
		if (run.Running() || run.Sleeper != "" && time.Now().Before(run.Next)) && (run.MeasureDisk || isVM(name, run)) {
			return true
		}
	}
	return false
}

// measureAll returns the usage of all containers, by name. It also counts image volumes, and open files that were
// deleted. Neither counts for limits, but an eviction frees them.
func (r *runs) measureAll(ctx context.Context) map[string]agentapi.DiskUsage {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	all, processes := map[string]agentapi.DiskUsage{}, containerProcesses()
	var mu sync.Mutex
	var g sync.WaitGroup
	slots := newMeasurements()
	for uid, containers := range r.byPod() {
		inTurn(ctx, &g, slots, namespaceOfPod(containers), func() {
			usage := r.measure(ctx, uid, containers, processes)
			mu.Lock()
			defer mu.Unlock()
			maps.Copy(all, usage)
		})
	}
	g.Wait()
	return all
}

func (r *runs) measure(
	ctx context.Context, uid string, containers map[string]podruns.Run, processes map[string][]int,
) map[string]agentapi.DiskUsage {
	m := diskMeter{runs: r, processes: processes}
	usage := m.measurePod(ctx, containers)
	// After an error, the values are too low. That is enough to show that a limit is exceeded.
	if m.err != nil {
		r.Log.Warn("measuring disk usage failed", "pod", uid, "error", m.err)
	}
	return usage
}

// byPod returns the records of all containers, by the UID of their pod and by their name.
func (r *runs) byPod() map[string]map[string]podruns.Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	pods := map[string]map[string]podruns.Run{}
	for name, c := range r.containers {
		uid, _ := runtimespec.ParseLogName(c.Log)
		if c.Allocation == "" || uid == "" {
			continue
		}
		if pods[uid] == nil {
			pods[uid] = map[string]podruns.Run{}
		}
		pods[uid][name] = c.Run.Run
	}
	return pods
}

// setDisk stores a changed measurement, unless the container has started or ended meanwhile.
func (r *runs) setDisk(name string, measured podruns.Run, usage *agentapi.DiskUsage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.containers[name]
	if c != nil && c.ID == measured.ID && c.Running() == measured.Running() && !reflect.DeepEqual(c.Disk, usage) {
		c.Disk = usage
		c.version++
		r.notifyLocked()
	}
}

// serveClaimUsage measures claims. It omits one whose measurement fails without its fault, because a value that is too
// low would look like growth the next time.
func (a *Agent) serveClaimUsage(w http.ResponseWriter, r *http.Request) {
	var want agentapi.ClaimsRequest
	if err := readRequest(r, &want); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), answerTime)
	defer cancel()
	all := map[string]agentapi.ClaimUsage{}
	var mu sync.Mutex
	var g sync.WaitGroup
	slots := newMeasurements()
	for _, dir := range want.Dirs {
		inTurn(ctx, &g, slots, want.Namespaces[dir], func() {
			if usage, ok := a.claimUsage(ctx, a.claimPath(dir), want.Device); ok {
				mu.Lock()
				defer mu.Unlock()
				all[dir] = usage
			}
		})
	}
	g.Wait()
	_ = json.NewEncoder(w).Encode(all) // fails if the client has disconnected
}

func (a *Agent) claimUsage(ctx context.Context, path string, device uint64) (_ agentapi.ClaimUsage, ok bool) {
	var st unix.Stat_t
	if !filepath.IsAbs(path) || unix.Stat(path, &st) != nil || st.Dev != device {
		return agentapi.ClaimUsage{}, false
	}
	u, err := diskusage.Of(ctx, path)
	limit, beyond := errors.AsType[diskusage.LimitError](err)
	if ok = beyond || err == nil; !ok {
		a.Log.Warn("measuring a claim failed", "directory", path, "error", err)
	}
	return agentapi.ClaimUsage{Amount: agentapi.Amount{Bytes: u.Bytes, Inodes: u.Inodes}, Unmeasured: string(limit)}, ok
}

// serveRemoveImages deletes the unused images that the agent has fetched to a file system.
func (a *Agent) serveRemoveImages(w http.ResponseWriter, r *http.Request) {
	var on agentapi.FileSystem
	if err := readRequest(r, &on); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	defer a.imageChanges.Add(1)
	var removed int
	if on.Layers {
		ctx, cancel := context.WithTimeout(r.Context(), dockerPatience)
		defer cancel()
		a.runs.cleanAliases(ctx)
		var err error
		if removed, err = a.runs.Images.RemoveUnused(ctx); err != nil {
			a.Log.Warn("deleting unused images failed", "error", err) // evictions must go on
		}
	}
	if on.EmptyDirs {
		removed += a.vms.images.RemoveUnused(a.linkedImages())
	}
	_ = json.NewEncoder(w).Encode(removed) // fails if the client has disconnected
}

// linkedImages returns the files to which VMs have links. A VM locks its images only when it has all of them.
func (a *Agent) linkedImages() (paths []string) {
	links, _ := filepath.Glob(filepath.Join(a.Allocations, "*", "*", filepath.Dir(vmspec.Image), "*")) // it is valid
	for _, link := range links {
		if path, err := os.Readlink(link); err == nil {
			paths = append(paths, path)
		}
	}
	return paths
}

// serveDisks reports the file systems that pods can fill, and on request the usage of all containers.
func (a *Agent) serveDisks(w http.ResponseWriter, r *http.Request) {
	disks, err := a.disks(r.Context(), r.URL.Query().Get(agentapi.ContainersParam) == "true")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_ = json.NewEncoder(w).Encode(disks) // fails if the client has disconnected
}

func (a *Agent) disks(ctx context.Context, containers bool) (d agentapi.Disks, err error) {
	asking, cancel := context.WithTimeout(ctx, dockerPatience)
	defer cancel()
	dataRoot, err := a.runs.Images.DataRoot(asking)
	if err != nil {
		return d, err
	}
	store, err := a.runs.Images.StoreDirs(asking)
	if err != nil {
		a.Log.Warn("finding containerd's image store failed", "error", err) // the other file systems still count
	}
	if containers {
		// Without Docker's answers, the wrong pod would seem to be the largest.
		if _, err := a.Docker.Info(asking, client.InfoOptions{}); err != nil {
			return d, fmt.Errorf("reach Docker: %w", err)
		}
		d.Containers = a.runs.measureAll(ctx)
		// Only disk pressure leads here. The logs of finished and evicted pods must not cause the next eviction.
		if err := a.Logs.Reclaim(a.Allocations); err != nil {
			a.Log.Warn("deleting logs failed", "error", err)
		}
	}
	d.Reserve = new(a.runs.Volumes.Reserve.Get())
	// This comes last, because the measurement can take long.
	d.FileSystems, err = fileSystems(a.Allocations, append([]string{dataRoot}, store...)...)
	return d, err
}

// fileSystems returns the file systems of Nomad's allocations and of Docker's directories, each only once.
func fileSystems(allocations string, docker ...string) (all []agentapi.FileSystem, _ error) {
	for i, path := range append([]string{allocations}, docker...) {
		var st unix.Stat_t
		var size unix.Statfs_t
		if err := cmp.Or(unix.Stat(path, &st), unix.Statfs(path, &size)); err != nil {
			return nil, fmt.Errorf("read the size of the file system at %s: %w", path, err)
		}
		if same := slices.IndexFunc(all, func(f agentapi.FileSystem) bool { return f.Device == st.Dev }); same >= 0 {
			all[same].Layers = true
			continue
		}
		block := int64(size.Bsize)
		all = append(all, agentapi.FileSystem{
			Path: path, Device: st.Dev, EmptyDirs: i == 0, Layers: i > 0,
			Bytes:  agentapi.Space{Total: int64(size.Blocks) * block, Available: int64(size.Bavail) * block},
			Inodes: agentapi.Space{Total: int64(size.Files), Available: int64(size.Ffree)},
		})
	}
	return all, nil
}
