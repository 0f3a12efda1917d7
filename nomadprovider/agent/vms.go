package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/hostdns"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/sourcefilter"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/vmlink"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podnet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vm"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmimage"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmnet"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const (
	// imageCache is the name of the directory for cached disk images, next to Nomad's allocation directory.
	imageCache = "nomad-kubelet-images"
	// persistentDisk is the file name of a VM's disk in a PersistentVolume.
	persistentDisk = "disk.img"
)

// podVMs are the VMs on this client.
type podVMs struct {
	ctx    context.Context // ends with the agent
	images *vmimage.Cache
	// ranges are those of the pod network, from its last report.
	ranges atomic.Pointer[[]netip.Prefix]

	mu           sync.Mutex
	byAllocation map[string]*podVM
}

// podVM is the VM of a pod.
type podVM struct {
	*vm.VM
	name string // its [agentapi.ContainerName]
	dir  string // the directory of its task
	stop context.CancelFunc
	// images has the disk image and the CDs by the path of their link. They are locked, so that they stay in the cache.
	images  map[string]*os.File
	log     string // the name of its log
	ports   podPorts
	uploads uploadPort
}

func (m *podVM) path(name string) string { return filepath.Join(m.dir, name) }

// disk returns the path at which the caller must create a VM's disk. For an in-memory or persistent disk, it also adds
// a symbolic link to that disk in the VM's task directory. The path is empty if nothing is left to do: qemu does not
// have the disk, or it is in a claim, where the VM creates it under its lock.
//
// For an in-memory disk, the returned path is in createDir, and the link points into finalDir. If the two directories
// differ, the caller must later rename createDir to finalDir.
func (m *podVM) disk(e agentapi.Entry, createDir, finalDir string) (string, error) {
	switch {
	case (e.Raw || e.Base != "") && !m.Needs(e.Disk):
		return "", nil
	case filepath.IsAbs(e.Disk):
		return "", m.MakeClaimDisk(e) // in a host volume of Nomad
	case !filepath.IsLocal(e.Disk):
		return "", fmt.Errorf("the path of disk %q is outside of the VM's directory", e.Disk)
	case e.Persistent != "":
		volume, err := m.volumeDir(e.Persistent)
		if err != nil {
			return "", err
		}
		if e.Disk, err = linkOnce(filepath.Join(volume, persistentDisk), m.path(e.Disk)); err != nil {
			return "", err
		}
		return "", m.MakeClaimDisk(e)
	case !e.Memory:
		return m.path(e.Disk), nil
	}
	name := filepath.Base(e.Disk)
	// Use finalDir in the link's target, so that the link still works after the caller renames createDir.
	return filepath.Join(createDir, name), vmimage.Link(filepath.Join(finalDir, name), m.path(e.Disk))
}

// vmConfigFile is a file in the directory of a VM's task. A restarted agent reads it to find the VM.
const vmConfigFile = "local/.k8s/vm"

type vmConfig struct {
	agentapi.VM
	Host bool `json:"host,omitempty"` // the pod is in the client's network
	// Ranges are those that a guest in a LAN reaches through the pod's card.
	Ranges []netip.Prefix `json:"ranges,omitempty"`
}

// beginVM prepares a VM for its start: it saves the configuration, starts to manage the VM, and prepares the machine.
// It skips the steps that an earlier call has done.
func (a *Agent) beginVM(ctx context.Context, p pod, v *agentapi.VM) (*podVM, error) {
	if v.Task == "" || filepath.Base(v.Task) != v.Task || !filepath.IsLocal(v.Task) {
		return nil, fmt.Errorf("invalid task name %q", v.Task)
	}
	m := a.vmIn(p.allocation)
	dir := filepath.Join(a.Allocations, p.allocation, v.Task)
	if m == nil {
		if err := a.awaitQemu(ctx, p, dir); err != nil {
			return nil, err
		}
		at := filepath.Join(dir, vmConfigFile)
		config := vmConfig{VM: *v, Host: p.host}
		if err := config.setRanges(a.vms.ranges.Load(), podnet.Has(p.allocation, "")); err != nil {
			return nil, err
		}
		config.Image, config.CDs = nil, nil // do not save them, because they may contain a password
		config.Machine = vmspec.Machine{}   // [vm.VM.Prepare] saves it
		config.Limits = vmlimits.Limits{}   // and [vm.VM.SetLimits] these
		data, err := json.Marshal(config)
		if err == nil {
			err = os.MkdirAll(filepath.Dir(at), 0o755)
		}
		if err == nil {
			err = os.WriteFile(at, data, 0o600)
		}
		if err != nil {
			return nil, err
		}
		if m, err = a.runVM(ctx, p.allocation, dir, &config); err != nil {
			return nil, err
		}
	}
	if err := m.SetLimits(v.Limits); err != nil {
		return m, err
	}
	if err := a.mounts.Await(ctx, p.allocation); err != nil {
		return m, err
	}
	return m, a.prepareMachine(ctx, m, v)
}

// resumeVMs calls runVM for each VM that already exists when the agent starts.
func (a *Agent) resumeVMs() {
	files, _ := filepath.Glob(filepath.Join(a.Allocations, "*", "*", vmConfigFile)) // the pattern is valid
	for _, at := range files {
		dir := strings.TrimSuffix(at, "/"+vmConfigFile)
		allocation := filepath.Base(filepath.Dir(dir))
		name := agentapi.ContainerName(allocation, filepath.Base(dir))
		// After a reboot, the VM needs its files first, and Nomad may still be connecting it.
		if !isVMTask(dir) || !exists(podfiles.Dir(allocation)) && (a.runs.rebooted(name) || !hasQemu(dir)) {
			continue
		}
		data, err := os.ReadFile(at)
		var config vmConfig
		if err == nil {
			err = json.Unmarshal(data, &config)
		}
		if err == nil {
			_, err = a.runVM(a.vms.ctx, allocation, dir, &config)
		}
		if err != nil {
			// The agent retries when nomad-kubelet sends the pod's files again.
			a.Log.Warn("resuming VM failed", "allocation", allocation, "error", err)
		}
	}
}

// isVMTask reports whether a directory of an allocation is that of a VM. The tasks of other Nomad jobs can write to
// their own local directory and to alloc, so vmConfigFile proves nothing.
func isVMTask(dir string) bool {
	if filepath.Base(dir) == "alloc" {
		return false
	}
	socket, err := os.Lstat(filepath.Join(dir, vmspec.DriverMonitor))
	if err == nil && socket.Mode().Type() == fs.ModeSocket && socket.Sys().(*syscall.Stat_t).Uid == 0 {
		return true
	}
	// qemu removes its sockets when it ends.
	_, err = os.Lstat(filepath.Join(podfiles.Dir(filepath.Base(filepath.Dir(dir))), filepath.Base(vmspec.PodDisk)))
	return err == nil
}

// runVM manages a VM in the background until its allocation is removed.
func (a *Agent) runVM(ctx context.Context, allocation, dir string, config *vmConfig) (*podVM, error) {
	beginLog := func() (string, error) {
		return a.Logs.Begin(config.Log, podlogs.Source{Allocation: filepath.Dir(dir)})
	}
	name := agentapi.ContainerName(allocation, filepath.Base(dir))
	if !config.Host {
		var err error
		if config.Address, err = a.runs.connectVM(a.vms.ctx, name, config.Address); err != nil {
			return nil, err
		}
	}
	if g := config.Guest; g != nil && g.Address.IsValid() {
		config.Address = g.Address.String() // for probes and hooks
	}
	record := vm.Record{
		Dir: a.runs.Dir, Name: name, Event: func(e agentapi.Event) { a.runs.event(name, e) },
		Log: config.Log, Lifecycle: config.Lifecycle, Address: config.Address, NameServers: config.NameServers,
		Cgroup: &podcgroup.VM{
			Allocation: allocation, Parent: os.Getenv("NOMAD_PARENT_CGROUP"), Dir: podfiles.Dir(allocation),
			Cores: podcgroup.CoresOf(a.Allocations),
		},
		Ready: func(ctx context.Context) error {
			if a.runs.rebooted(name) {
				a.runs.awaitPodNetwork(ctx, name)
			}
			if err := podfiles.Await(ctx, allocation); err != nil {
				return err
			}
			if err := config.raiseFence(ctx, a, allocation); err != nil {
				return err
			}
			return a.runs.awaitPoliciesOfVM(ctx, name, config.Address)
		},
		Deadline: func() time.Time { return a.runs.graceEnd(allocation) },
	}
	var err error
	if record.LAN, err = (pod{allocation, config.Host}).lanCard(ctx, a, name, config); err != nil {
		return nil, err
	}
	v, err := vm.New(dir, podfiles.Dir(allocation), record, beginLog, a.Log.With("allocation", allocation))
	if err != nil {
		record.LAN.Close()
		return nil, fmt.Errorf("create the VM's log: %w", err)
	}
	vmCtx, stop := context.WithCancel(a.vms.ctx)
	context.AfterFunc(vmCtx, record.LAN.Close)
	m := &podVM{VM: v, name: name, dir: dir, stop: stop, log: config.Log}
	m.uploads.conns, m.uploads.orders = make(chan net.Conn), make(chan uploadOrder)
	m.ports = m.portsFor(config)
	if err := m.lockImages(); err != nil {
		stop()
		return nil, err
	}
	if config.Guest != nil {
		if err := a.serveGuest(ctx, vmCtx, pod{allocation, config.Host}, config); err != nil {
			stop()
			m.unlockImages()
			return nil, fmt.Errorf("connect the guest to the pod's network: %w", err)
		}
	} else if err := a.redirectDNS(ctx, pod{allocation, config.Host}); err != nil {
		a.Log.Warn("VM cannot use the name servers of this client", "allocation", allocation, "error", err)
	}
	go m.Run(vmCtx, config.Command)
	a.vms.mu.Lock()
	defer a.vms.mu.Unlock()
	if a.vms.byAllocation == nil {
		a.vms.byAllocation = map[string]*podVM{}
	}
	a.vms.byAllocation[allocation] = m
	return m, nil
}

// redirectDNS gives qemu's user network a name server on a client with systemd-resolved.
func (a *Agent) redirectDNS(ctx context.Context, p pod) error {
	file, stub := hostdns.File()
	if !stub || p.host {
		return nil
	}
	servers, _ := vmnet.Resolvers(file)
	if len(servers) == 0 {
		return fmt.Errorf("%s has no IPv4 name server: set virtualNodes[].clusterDNS", file)
	}
	network, err := a.network(ctx, p)
	if err != nil {
		return err
	}
	defer network.Close()
	return network.Do(func() error { return hostdns.RedirectStub(servers[0]) })
}

// serveGuest connects the VM's guest OS to the pod's network. It also starts a DHCP server that gives the pod's IP
// address to the guest. The server runs until vmCtx ends.
func (a *Agent) serveGuest(ctx, vmCtx context.Context, p pod, config *vmConfig) error {
	g := config.Guest
	mac, err := net.ParseMAC(g.MAC)
	if err != nil {
		return err
	}
	network, err := a.network(ctx, p)
	if err != nil {
		return err
	}
	defer network.Close()
	if err := vmlink.Await(ctx, network, g.Address); err != nil {
		return err
	}
	if err := sourcefilter.ChangeMAC(network, mac); err != nil {
		return err
	}
	file, _ := hostdns.File()
	servers, searches := vmnet.Resolvers(file)
	if len(g.Servers) > 0 {
		servers, searches = nil, nil
		for _, s := range g.Servers {
			servers = append(servers, net.ParseIP(s))
		}
	}
	var server *vmnet.Server
	err = network.Do(func() (err error) {
		if err := vmnet.Connect(mac); err != nil {
			return fmt.Errorf("%w; %s", err, hostcheck.TapRemedy)
		}
		server, err = vmnet.Listen(servers, slices.Concat(searches, g.Searches), func(err error) {
			a.Log.Warn("handling DHCP request of VM failed", "allocation", p.allocation, "error", err)
		})
		return err
	})
	if err != nil {
		return err
	}
	if g.LAN != nil {
		server.RouteOnly(config.Ranges)
	}
	go func() {
		if err := server.Serve(vmCtx); err != nil {
			a.Log.Error("DHCP server of VM stopped", "allocation", p.allocation, "error", err)
		}
	}()
	return nil
}

// removeVM stops managing the VM of a removed allocation.
func (a *Agent) removeVM(allocation string) {
	a.vms.mu.Lock()
	defer a.vms.mu.Unlock()
	if m := a.vms.byAllocation[allocation]; m != nil {
		m.stop()
		m.unlockImages()
		delete(a.vms.byAllocation, allocation)
	}
}

// vmOf returns the VM with the given [agentapi.ContainerName], or nil if no VM has that name.
func (a *Agent) vmOf(name string) *podVM {
	a.vms.mu.Lock()
	defer a.vms.mu.Unlock()
	for _, m := range a.vms.byAllocation {
		if m.name == name {
			return m
		}
	}
	return nil
}

// vmIn returns the VM of an allocation, or nil if it has none.
func (a *Agent) vmIn(allocation string) *podVM {
	a.vms.mu.Lock()
	defer a.vms.mu.Unlock()
	return a.vms.byAllocation[allocation]
}

// vmByLog returns the VM whose log has the given name ([agentapi.VM.Log]), or nil if there is none.
func (a *Agent) vmByLog(name string) *podVM {
	a.vms.mu.Lock()
	defer a.vms.mu.Unlock()
	for _, m := range a.vms.byAllocation {
		if m.log == name {
			return m
		}
	}
	return nil
}

// noteEnd passes [agentapi.SuspendParam] to the VM of a request to stop.
func (all *podVMs) noteEnd(log hclog.Logger, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		all.mu.Lock()
		m := all.byAllocation[r.URL.Query().Get(agentapi.AllocationParam)]
		all.mu.Unlock()
		if asked := r.URL.Query().Get(agentapi.SuspendParam); m != nil && asked != "" {
			if err := m.SuspendAtEnd(asked == "true"); err != nil { // the VM stops in any case
				log.Warn("storing how a VM ends failed", "container", m.name, "error", err)
			}
		}
		next(w, r)
	}
}

var errNoVM = errors.New("VM not found on this Nomad client")

// serveKill kills the VM that the request names. It does nothing if there is no such VM.
func (a *Agent) serveKill(w http.ResponseWriter, r *http.Request) {
	name := r.URL.Query().Get(agentapi.ContainerParam)
	var err error
	if m := a.vmOf(name); m != nil {
		err = m.Kill(r.Context())
	} else {
		err = a.killUnmanaged(name)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}
