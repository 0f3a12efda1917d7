package prove

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"
	types "github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/pidhold"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dockerlog"
)

// The probes of this file look for the names, files and processes on a client.

// startContainer starts a job with one container, and finds that by its command instead of its name.
func (j *job) startContainer(ctx context.Context) (types.Summary, error) {
	if err := j.start(ctx); err != nil {
		return types.Summary{}, err
	}
	all, err := j.docker.ContainerList(ctx, client.ContainerListOptions{})
	i := slices.IndexFunc(all.Items, func(c types.Summary) bool { return strings.Contains(c.Command, "echo "+j.name) })
	if i < 0 {
		return types.Summary{}, errors.Join(errors.New("want a container in Docker for the running task"), err)
	}
	return all.Items[i], nil
}

// namedJob returns a job for [job.startContainer], which prints the name of the probe.
func (t *trial) namedJob() *job { return t.job(container("echo " + t.name + "; " + idle)) }

func probeContainerNames(ctx context.Context, t *trial) error {
	j := t.namedJob().withNetwork("bridge")
	c, err := j.startContainer(ctx)
	if err != nil {
		return err
	}
	name := strings.TrimPrefix(strings.Join(c.Names, " "), "/")
	want := assume.ContainerName(j.alloc.ID, mainTask)
	if alloc, task := assume.SplitContainerName(name); name != want || alloc != j.alloc.ID || task != mainTask {
		return fmt.Errorf("want a container with the name %s, got %s", want, name)
	}
	sandbox, err := t.docker.ContainerInspect(ctx, assume.SandboxName(j.alloc.ID), client.ContainerInspectOptions{})
	if err != nil {
		return fmt.Errorf("want a pause container: %w", err)
	}
	if want := "container:" + sandbox.Container.ID; c.HostConfig.NetworkMode != want {
		return fmt.Errorf("want the network %s of the pause container, got %s", want, c.HostConfig.NetworkMode)
	}
	return nil
}

func probeTaskDirectories(ctx context.Context, t *trial) error {
	j := t.namedJob()
	c, err := j.startContainer(ctx)
	if err != nil {
		return err
	}
	for _, want := range [][2]string{
		{assume.AllocMount, "alloc"}, {assume.LocalMount, mainTask + "/local"},
		{assume.SecretsMount, mainTask + "/secrets"},
	} {
		at, source := want[0], filepath.Join(j.dir(), want[1])
		i := slices.IndexFunc(c.Mounts, func(m types.MountPoint) bool { return m.Destination == at })
		if i < 0 {
			return fmt.Errorf("want a mount at %s", at)
		} else if c.Mounts[i].Source != source {
			return fmt.Errorf("want a mount of %s at %s, got one of %s", source, at, c.Mounts[i].Source)
		}
	}
	return nil
}

func probeContainerFiles(ctx context.Context, t *trial) error {
	j := t.namedJob()
	j.group.Tasks[0].SetConfig("logging", []map[string]any{{"type": dockerlog.Driver}})
	c, err := j.startContainer(ctx)
	if err != nil {
		return err
	}
	info, err := t.docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return err
	}
	file := t.machine.Path(assume.ContainerConfig(info.Info.DockerRootDir, c.ID))
	var config struct{ Image string }
	data, err := os.ReadFile(file)
	if err = errors.Join(err, json.Unmarshal(data, &config)); err != nil || config.Image != c.ImageID {
		return errors.Join(fmt.Errorf("want the image %s in Docker's file, got %q", c.ImageID, config.Image), err)
	}
	var host struct{ Runtime string }
	data, err = os.ReadFile(t.machine.Path(assume.HostConfig(info.Info.DockerRootDir, c.ID)))
	if err = errors.Join(err, json.Unmarshal(data, &host)); err != nil || host.Runtime == "" {
		return errors.Join(errors.New("want the runtime in Docker's file"), err)
	}
	return await(ctx, func() error {
		log, err := os.ReadFile(t.machine.Path(assume.LocalLog(info.Info.DockerRootDir, c.ID)))
		if err != nil {
			return hopeless{fmt.Errorf("want a log file of the container: %w", err)}
		} else if first, _ := dockerlog.Parse(log); string(first.Text) != t.name || first.Partial {
			return fmt.Errorf("want the container's output in its log file, got %q", log)
		}
		return nil
	})
}

func probeCNIState(ctx context.Context, t *trial) error {
	j := t.job(container(idle)).withNetwork("bridge")
	if err := j.start(ctx); err != nil {
		return err
	}
	cni := libcni.NewCNIConfigWithCacheDir(nil, t.machine.Path(assume.CNICache), nil)
	cached, err := cni.GetCachedAttachments(j.alloc.ID)
	if err != nil || len(cached) != 1 {
		return errors.Join(fmt.Errorf("want one entry for the allocation in %s, got %d", assume.CNICache, len(cached)), err)
	}
	if cached[0].Network != assume.BridgeNetwork {
		return fmt.Errorf("want the network %s, got %s", assume.BridgeNetwork, cached[0].Network)
	}
	rules, err := t.machine.Command(ctx, "iptables", "-w", "-S", assume.BridgeChain).CombinedOutput()
	if !strings.Contains(string(rules), t.machine.Pods.String()) {
		return errors.Join(fmt.Errorf("want a rule for the bridge in %s, got %s", assume.BridgeChain, rules), err)
	}
	return j.checkLease(cached[0])
}

// checkLease looks for the file in which host-local records the address of the allocation.
func (j *job) checkLease(cached *libcni.NetworkAttachment) error {
	var network struct {
		Plugins []struct{ IPAM struct{ DataDir string } }
	}
	if err := json.Unmarshal(cached.Config, &network); err != nil || j.alloc.NetworkStatus == nil {
		return errors.Join(errors.New("want the configuration and the address of the allocation's network"), err)
	}
	dir := assume.CNILeases
	for _, p := range network.Plugins {
		if p.IPAM.DataDir != "" { // /var/run can be an absolute link, which would lead out of the client
			dir = strings.Replace(p.IPAM.DataDir, "/var/run/", "/run/", 1)
		}
	}
	dir = filepath.Join(dir, assume.BridgeNetwork)
	owner, err := os.ReadFile(j.machine.Path(filepath.Join(dir, j.alloc.NetworkStatus.Address)))
	_, noLock := os.Stat(j.machine.Path(filepath.Join(dir, "lock")))
	if err := errors.Join(err, noLock); err != nil || string(owner) != j.alloc.ID+"\r\n"+cached.IfName {
		return errors.Join(fmt.Errorf("want a lease of the allocation in %s, got %q", dir, owner), err)
	}
	return nil
}

func probeNetworkNamespace(ctx context.Context, t *trial) error {
	j := t.job(process(mainTask, idle)).withNetwork("bridge")
	if err := j.start(ctx); err != nil {
		return err
	}
	file := filepath.Join(assume.NetworkNamespaces, j.alloc.ID)
	out, err := t.machine.Command(ctx, "nsenter", "--net="+file, "ip", "-4", "-brief", "address").CombinedOutput()
	if s := j.alloc.NetworkStatus; err != nil || s == nil || !strings.Contains(string(out), " "+s.Address+"/") {
		return fmt.Errorf("want the allocation's address in the namespace %s, got %s", file, out)
	}
	return nil
}

func probePlugins(ctx context.Context, t *trial) error {
	j := t.job(process(mainTask, idle))
	if err := j.start(ctx); err != nil {
		return err
	}
	var found []string
	for dir, args := range t.processes() {
		if slices.ContainsFunc(logsOf(dir, args), j.ownsLog) {
			found = append(found, args[1])
		}
	}
	if slices.Contains(found, assume.ExecutorCommand) && slices.Contains(found, assume.LogmonCommand) {
		return nil
	}
	problem := fmt.Sprintf("want the plugins %s and %s with the task's logs, got %q",
		assume.ExecutorCommand, assume.LogmonCommand, found)
	if !pidhold.Needed(t.versions.Nomad) {
		return verdict{report.Warn, problem, "nothing: this version of Nomad does not kill the IDs of ended plugins"}
	}
	return errors.New(problem)
}

// processes returns the command line for the directory of each process in the client's /proc.
func (t *trial) processes() map[string][]string {
	all := map[string][]string{}
	dirs, _ := filepath.Glob(t.machine.Path("/proc/[0-9]*")) // the pattern is valid
	for _, dir := range dirs {
		line, _ := os.ReadFile(dir + "/cmdline") // empty if the process has ended
		all[dir] = strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")
	}
	return all
}

// logsOf returns the files that tell the task of a plugin. dir is the process in /proc.
func logsOf(dir string, args []string) (files []string) {
	switch {
	case len(args) > 2 && args[1] == assume.ExecutorCommand:
		return []string{assume.ExecutorLog(args[2])}
	case len(args) > 1 && args[1] == assume.LogmonCommand:
		entries, _ := os.ReadDir(dir + "/fd") // none if the process has ended
		for _, e := range entries {
			target, _ := os.Readlink(dir + "/fd/" + e.Name())
			files = append(files, target)
		}
	}
	return files
}

func (j *job) ownsLog(path string) bool {
	alloc, task, _ := assume.TaskOfLog(path[max(0, strings.Index(path, j.alloc.ID)):])
	return alloc == j.alloc.ID && task == mainTask
}
