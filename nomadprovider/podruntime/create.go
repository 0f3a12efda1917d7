package podruntime

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/runcpath"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/stdinrelay"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// object is a JSON object of an OCI specification. It preserves unknown fields.
type object map[string]json.RawMessage

func read(path string) (object, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	o := object{}
	if err := json.Unmarshal(data, &o); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return o, nil
}

func (o object) write(path string) error {
	data, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o600)
}

func (o object) get(key string, into any) error {
	if o[key] == nil || string(o[key]) == "null" {
		return nil
	}
	if err := json.Unmarshal(o[key], into); err != nil {
		return fmt.Errorf("read %s of the container: %w", key, err)
	}
	return nil
}

func (o object) set(key string, value any) error {
	data, err := json.Marshal(value)
	o[key] = data
	return err
}

// mount is a mount of a container; see the OCI runtime specification, config.md.
type mount struct {
	Destination string          `json:"destination"`
	Type        string          `json:"type,omitempty"`
	Source      string          `json:"source,omitempty"`
	Options     []string        `json:"options,omitempty"`
	UIDMappings json.RawMessage `json:"uidMappings,omitempty"`
	GIDMappings json.RawMessage `json:"gidMappings,omitempty"`
	// files is true for a [runtimespec.VolumeFiles].
	files bool
	// mayWrite is true for a volume that the job could also get as a writable one.
	mayWrite bool
	// whole is the volume of a source that is its subPath.
	whole, subPath string
}

func (m mount) has(options ...string) bool {
	return slices.ContainsFunc(m.Options, func(o string) bool { return slices.Contains(options, o) })
}

func (m mount) isBind() bool { return m.Type == "bind" || m.has("bind", "rbind") }

func (m mount) readOnly() bool { return m.has("ro", "rro") }

// nomadMounts are the directories that Nomad mounts into every container. They contain Nomad's tokens, the socket of
// its API, and the directories of the pod's volumes.
var nomadMounts = []string{assume.AllocMount, assume.LocalMount, assume.SecretsMount}

// ofNomad reports whether a mount is one of [nomadMounts], or another part of the allocation's directory that Nomad
// mounts below one of them. The source of a pod's own volume at such a path is elsewhere.
func (m mount) ofNomad(allocation string) bool {
	below := func(dir, path string) bool { return dir != "" && strings.HasPrefix(path, dir+"/") }
	return slices.ContainsFunc(nomadMounts, func(dir string) bool {
		return m.Destination == dir || below(dir, m.Destination) && below(allocation, m.Source)
	})
}

// create edits the container's specification and runs the create command of runc.
func (c *call) create() error {
	spec, err := read(filepath.Join(c.bundle, specFile))
	if err != nil {
		return err
	}
	process := object{}
	var mounts []mount
	if err := errors.Join(spec.get("process", &process), spec.get("mounts", &mounts)); err != nil {
		return err
	}
	want, err := wanted(process)
	if err != nil {
		return err
	}
	if hasGPU(process, want) {
		c.next = runcpath.NVIDIA // adds the devices and runs runc
	}
	if err := c.chooseKernel(want, filepath.Dir(taskDir(mounts))); err != nil || want == nil {
		return err
	}
	if want.Idle {
		return c.createSleeper("", spec, process, permission{})
	}
	if want.Once && podlogs.System.Started(want.Log) {
		// This container must run only once, so refuse a second start. Nomad can start a finished container again after
		// a restart of the Nomad client, or because of a bug before Nomad 1.7.7 (hashicorp/nomad#19564).
		return errors.New(runtimespec.HasRun)
	}
	meta, logs := metadata{Message: messageFile(mounts)}, c.logSource(spec, mounts)
	meta.Image, meta.StopSignal = dockerImage(logs)
	host, err := thisHost()
	if err := errors.Join(
		err, host.setResources(spec, process, want.Resources), limitProcesses(spec, want.Processes),
	); err != nil {
		return err
	}
	p, task := permission{start: true}, taskDir(mounts)
	if want.Rule != nil {
		meta.Name = assume.ContainerName(filepath.Base(filepath.Dir(task)), filepath.Base(task))
		_, err = findPod(spec)
		c.disconnected = errors.Is(err, errNoNetwork) && !want.Once
		p, err = c.await(meta.Name, filepath.Dir(task), meta.Image, want)
	}
	if err == nil && p.start {
		d := draft{maps.Clone(spec), maps.Clone(process), mounts, nil, want, p.inputs, meta, logs, host}
		if err = c.createProgram(d); err == nil {
			os.Exit(0)
		} else if errors.Is(err, errNotYet) && !want.Once {
			p, err = permission{at: time.Now()}, nil
		}
	}
	switch {
	case err == nil:
		if err := forgetRefusal(meta.Name); err != nil {
			return err
		}
	case !canWait(want, err):
		return err
	default:
		if failed := c.refuse(meta.Name, filepath.Dir(task), want, err); failed != nil {
			return errors.Join(err, failed)
		}
		p = permission{at: time.Now().Add(refusalRetry)}
	}
	return c.createSleeper(meta.Name, spec, process, p)
}

// draft is a container that may start, as Docker has described it.
type draft struct {
	spec, process object
	// mounts are those of Docker. placed are the final ones, for [isolation.enclose].
	mounts, placed []mount
	want           *runtimespec.Container
	// inputs is nil if the job has none.
	inputs *inputs.Container
	meta   metadata
	logs   podlogs.Source
	host   host
}

// createProgram creates a container with its own program, or with the replacement that reports runc's error.
func (c *call) createProgram(d draft) error {
	spec, process, mounts, want, meta, logs := d.spec, d.process, d.mounts, d.want, d.meta, d.logs
	pod, err := podOf(spec, meta.Name, want)
	if err != nil {
		return err
	}
	if err := c.isolation.admit(d, pod); err != nil {
		return err
	}
	if err := c.lockClaims(want, process, mounts); err != nil {
		return err
	}
	meta.Address, meta.RootID = pod.address, pod.rootID
	root := c.rootOf(spec)
	if err := errors.Join(edit(process, want, pod.address, true), setGroups(process, want, root.Path)); err != nil {
		return err
	}
	if in := d.inputs; in != nil {
		if meta.ImageName, meta.Size = in.Image.Name, in.Size; !in.Size.IsZero() {
			if err := d.host.setResources(spec, process, &in.Size.Resources); err != nil {
				return err
			}
		}
		if err := c.joinPodCgroup(d); err != nil {
			return fmt.Errorf("apply the pod's resources: %w", err)
		}
		if err := addFileValues(in, want.FileValues, pod, podAllocation(logs.Allocation, want)); err != nil {
			return err
		}
		pids, err := pidNamespace(in, want, pod, logs.DataRoot)
		dir, task := inputsOf(meta.Name, want)
		if err := errors.Join(
			err, join(spec, "pid", pids), applyInputs(in, process, want, pod.address),
			c.keepInMemory(dir.Path(task, ".spec")),
		); err != nil {
			return err
		}
	}
	meta.MemoryLimit = memoryLimit(spec) // the inputs can have changed it
	if want.StdinOnce {
		in, err := stdinrelay.Begin(c.id)
		if err == nil {
			err = unix.Dup3(int(in.Fd()), 0, 0) // runc passes its standard input to the container
		}
		if err != nil {
			return fmt.Errorf("create the container's standard input: %w", err)
		}
	}
	if err := c.isolation.prepare(d, pod); err != nil {
		return err
	}
	if mounts, err = c.mounts(mounts, want, pod, logs.Allocation, root); err != nil {
		return err
	}
	if mounts, err = orderGPUs(d, mounts); err != nil {
		return err
	}
	if err := c.lockGPUs(d); err != nil {
		return err
	}
	if err := errors.Join(
		spec.set("process", process), spec.set("mounts", mounts), join(spec, "ipc", pod.ipcNamespace()),
		pod.joinPinned(spec),
	); err != nil {
		return err
	}
	d.placed = mounts
	if err := c.isolation.enclose(d, pod); err != nil {
		return err
	}
	if err := spec.write(filepath.Join(c.bundle, specFile)); err != nil {
		return err
	}
	if err := c.runNext(); err != nil {
		if meta.Failed = true; c.replaceFailed(spec, process, meta.Message, err) != nil || c.runNext() != nil {
			return err // the first error is more useful
		}
	}
	if err := c.isolation.created(meta.Name); err != nil {
		return err
	}
	c.warn(c.confineToCores(d))
	meta.PIDFile, meta.Log = c.pidFile, c.beginLog(want.Log, logs)
	c.isolation.describe(&meta)
	c.warn(c.writeMetadata(meta))
	return nil
}

// unshareMounts creates a mount namespace for this process and runc. The namespace disappears when both processes end.
// New mounts on the client still propagate into the namespace.
func unshareMounts() error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("create a mount namespace: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return fmt.Errorf("change the mount propagation: %w", err)
	}
	return nil
}

// mounts returns the container's mounts: the Docker engine's mounts and the pod's volumes. It omits Nomad's mounts.
// allocation is the directory of the Nomad allocation.
func (c *call) mounts(
	docker []mount, want *runtimespec.Container, pod *pod, allocation string, root rootFS,
) ([]mount, error) {
	docker = slices.Clone(docker)
	// unshareMounts stops mount propagation to the host. Earlier copies keep mountPropagation Bidirectional working.
	attachShared, err := c.cloneSources(docker, "shared", func(m mount) bool { return m.has("rshared", "shared") })
	if err != nil {
		return nil, err
	}
	if err := errors.Join(unshareMounts(), attachShared()); err != nil {
		return nil, err
	}
	if err := shareVolumes(docker, want.Groups, podAllocation(allocation, want)); err != nil {
		return nil, err
	}
	var all []mount
	for _, m := range docker {
		switch {
		case m.ofNomad(allocation):
			continue
		case m.Destination == devShm && pod.ipc:
			at := filepath.Join(c.bundle, shmDir)
			open := func(root string) (int, error) { return openMemory(unix.AT_FDCWD, filepath.Join(root, devShm)) }
			if err := pod.mount(at, open); err != nil {
				return nil, fmt.Errorf("share %s with the pod: %w", devShm, err)
			}
			m = bind(at, devShm, false)
		}
		all = append(all, m)
	}
	if all, err = shareEtc(all, want, pod, podAllocation(cmp.Or(allocation, c.bundle), want), root.ReadOnly); err != nil {
		return nil, fmt.Errorf("prepare the pod's files in /etc: %w", err)
	}
	if file := messageFile(docker); file != "" {
		if err := writeMessage(file, ""); err != nil {
			return nil, fmt.Errorf("create the file for the termination message: %w", err)
		}
		if want.Message != "" {
			all = append(all, bind(file, want.Message, false))
		}
	}
	if all, err = c.volumes(all, want, pod, allocation); err != nil {
		return nil, err
	}
	if err := c.protectVolumes(all, want); err != nil {
		return nil, err
	}
	if err := c.subPaths(all, want, pod.address); err != nil {
		return nil, err
	}
	at, own := map[string]mount{}, map[string]mount{}
	for _, m := range all {
		if to, moved := want.Moved[m.Destination]; moved && strings.HasPrefix(m.Destination, runtimespec.StagingDir) {
			m.Destination = to
			own[to] = m
		} else {
			at[m.Destination] = m // the pod's mounts come later, and so replace Docker's at the same path
		}
	}
	maps.Copy(at, own)
	// Mount parent directories first. A parent that is mounted later would hide the mounts in its subdirectories.
	all = slices.SortedFunc(maps.Values(at), func(a, b mount) int {
		return cmp.Or(strings.Count(a.Destination, "/")-strings.Count(b.Destination, "/"),
			strings.Compare(a.Destination, b.Destination))
	})
	return all, makeMountPoints(root.Path, all)
}

// cloneSources makes a detached copy of the source of each wanted bind mount (see open_tree(2)). attachAll mounts the
// copies in the bundle, at paths that begin with name, and stores these in mounts[i].Source.
func (c *call) cloneSources(mounts []mount, name string, wanted func(mount) bool) (attachAll func() error, err error) {
	trees := map[int]int{}
	for i, m := range mounts {
		if m.isBind() && wanted(m) {
			if trees[i], err = cloneTree(m.Source); err != nil {
				return nil, fmt.Errorf("mount %s: %w", m.Source, err)
			}
		}
	}
	return func() error {
		for i, tree := range trees {
			at := filepath.Join(c.bundle, name+"-"+strconv.Itoa(i))
			if err := attach(tree, at); err != nil {
				return fmt.Errorf("mount %s: %w", mounts[i].Source, err)
			}
			mounts[i].Source = at
		}
		return nil
	}, nil
}

// attach attaches a cloned mount (see open_tree(2)) to a new directory or file. It closes the clone's file descriptor.
func attach(tree int, at string) error {
	defer unix.Close(tree)
	var st unix.Stat_t
	err := unix.Fstat(tree, &st)
	if err == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.Mkdir(at, 0o700)
	} else if err == nil {
		err = os.WriteFile(at, nil, 0o600)
	}
	if err != nil {
		return err
	}
	return unix.MoveMount(tree, "", unix.AT_FDCWD, at, unix.MOVE_MOUNT_F_EMPTY_PATH)
}

// bind returns a bind mount of a file or directory of the client.
func bind(source, target string, readOnly bool) mount {
	mode := "rw"
	if readOnly {
		mode = "ro"
	}
	return mount{Destination: target, Type: "bind", Source: source, Options: []string{"rbind", "rprivate", mode}}
}
