package prove

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/moby/moby/client"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/install"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/podprobe"
)

// image is in the Docker of each client of a development cluster.
const image = "busybox:1.36"

// lab is the running cluster.
type lab struct {
	Options
	cluster  *devcluster.Cluster
	kubectl  install.Kubectl
	kube     kubernetes.Interface
	nomad    *api.Client
	versions Versions
	// placesPods is the result of [placesPods].
	placesPods bool
	// nodes has Nomad's ID for the name of each client.
	nodes map[string]string
}

func newLab(ctx context.Context, c *devcluster.Cluster, o Options) (_ *lab, err error) {
	l := &lab{Options: o, cluster: c, nodes: map[string]string{}}
	l.kubectl.Kubeconfig = c.KubeconfigFile()
	if l.kubectl.Program, err = c.Program("kubectl"); err != nil {
		return nil, err
	}
	if l.kube, _, err = l.kubectl.Client(); err != nil {
		return nil, err
	}
	if l.nomad, err = c.NomadClient(); err != nil {
		return nil, err
	}
	clients, _, err := l.nomad.Nodes().List(query(ctx))
	if err != nil {
		return nil, fmt.Errorf("list the Nomad clients: %w", err)
	}
	for _, n := range clients {
		l.nodes[n.Name] = n.ID
	}
	node, _, err := l.nomad.Nodes().Info(l.nodes[c.Machines()[0].Name], query(ctx))
	if err != nil {
		return nil, fmt.Errorf("read a Nomad client: %w", err)
	}
	a := node.Attributes
	l.versions = Versions{
		NomadKubelet: o.Version, Nomad: a["nomad.version"], Docker: a["driver.docker.version"],
		Qemu: a["driver.qemu.version"], CNIPlugins: pluginVersion(ctx),
		Linux: a["kernel.version"], Cgroups: cmp.Or(a["os.cgroups.version"], a["unique.cgroup.version"]),
	}
	l.placesPods = placesPods(a)
	return l, nil
}

// placesPods reports whether Nomad can use its bridge on a client with these attributes. By its documentation, that
// needs the version of the CNI plugins from 1.8 on.
func placesPods(client map[string]string) bool {
	return versions.Older(client["nomad.version"], "1.8.0") || !versions.Older(client["plugins.cni.version.bridge"], "0.4.0")
}

var pluginRelease = regexp.MustCompile(`plugin v?(\d+\.\d+\.\d+)`)

// pluginVersion asks the bridge plugin itself, because Nomad 1.6.3 reports the version of its protocol instead.
func pluginVersion(ctx context.Context) string {
	out, _ := exec.CommandContext(ctx, filepath.Join(devcluster.CNIDir(), "bridge")).CombinedOutput()
	if m := pluginRelease.FindSubmatch(out); m != nil {
		return string(m[1])
	}
	return "unknown" // as with the packages of Debian 12
}

func query(ctx context.Context) *api.QueryOptions { return (&api.QueryOptions{}).WithContext(ctx) }
func write(ctx context.Context) *api.WriteOptions { return (&api.WriteOptions{}).WithContext(ctx) }

// installPlugins is the remedy for old CNI plugins.
const installPlugins = "unpack a release of github.com/containernetworking/plugins into /opt/cni/bin"

// runProbes returns a check for each wanted probe. The probes that only look run before those that break something.
func (l *lab) runProbes(ctx context.Context) ([]report.Check, error) {
	var mu sync.Mutex
	found := map[string]report.Check{}
	run := func(p probe, m *devcluster.Machine) {
		if l.wants(p.name) && ctx.Err() == nil {
			c := l.runProbe(ctx, p, m)
			mu.Lock()
			defer mu.Unlock()
			found[p.name] = c
		}
	}
	if !l.placesPods {
		return l.inOrder(found, nil, installPlugins),
			errors.New("from 1.8 on, Nomad places no pod if the CNI plugins print no version: " + installPlugins)
	}
	steps := l.runThorough(ctx, found)
	machines := l.cluster.Machines()
	var wg sync.WaitGroup
	fmt.Fprintln(l.Progress, "Running jobs directly in Nomad")
	for i, m := range machines {
		wg.Go(func() { // one at a time for each client, because CNI plugins fail if they create a chain together
			for j := i; j < len(jobProbes); j += len(machines) {
				run(jobProbes[j], m)
			}
		})
	}
	wg.Wait()
	fmt.Fprintln(l.Progress, "Restarting, draining and breaking the clients")
	for i, m := range machines {
		wg.Go(func() {
			for _, p := range disruptions[i] {
				run(p, m)
			}
		})
	}
	wg.Wait()
	return l.inOrder(found, steps, ""), nil
}

// runThorough adds the results of the thorough test to found. It returns the other steps of that test that have failed.
func (l *lab) runThorough(ctx context.Context, found map[string]report.Check) (failed []report.Check) {
	names := podprobe.Names()
	if !slices.ContainsFunc(names, l.wants) {
		return nil
	}
	fmt.Fprintln(l.Progress, "Running the thorough test")
	for _, c := range (install.Test{Image: image, Timeout: l.Timeout, Thorough: true}).Run(ctx, l.kubectl).Checks {
		if c.Where = wherePods; slices.Contains(names, c.What) {
			found[c.What] = c
		} else if c.Result == report.Fail {
			failed = append(failed, c)
		}
	}
	return failed
}

// inOrder appends the checks of the wanted probes to all. One that has not run is unknown, with a remedy.
func (l *lab) inOrder(found map[string]report.Check, all []report.Check, remedy string) []report.Check {
	for _, s := range sections() {
		for _, name := range s.probes {
			c, ran := found[name]
			if !ran {
				c = report.Check{What: name, Result: report.Unknown, Found: "not run", Remedy: remedy}
			}
			if c.Where = s.title; l.wants(name) {
				all = append(all, c)
			}
		}
	}
	return all
}

func (l *lab) wants(probe string) bool { return len(l.Only) == 0 || slices.Contains(l.Only, probe) }

// trial is one run of a probe.
type trial struct {
	*lab
	// name is that of the probe, for its pod or job.
	name    string
	machine *devcluster.Machine
	// node is the machine's ID in Nomad.
	node   string
	docker *client.Client
	// undo has the steps that remove the probe's pods and jobs.
	undo []func(context.Context)
}

// verdict is the error of a probe whose result is neither ok nor a failure.
type verdict struct {
	result        report.Result
	found, remedy string
}

func (v verdict) Error() string { return v.found }

func (l *lab) runProbe(ctx context.Context, p probe, m *devcluster.Machine) report.Check {
	begin := time.Now()
	err := l.try(ctx, p, m)
	c := report.Check{What: p.name, Result: report.OK, Found: time.Since(begin).Round(100 * time.Millisecond).String()}
	switch v, special := errors.AsType[verdict](err); {
	case err == nil:
	case ctx.Err() != nil:
		c.Result, c.Found = report.Unknown, "interrupted"
	case special:
		c.Result, c.Found, c.Remedy = v.result, v.found, v.remedy
	default:
		c.Result, c.Found = report.Fail, strings.Join(strings.Fields(err.Error()), " ")
		c.Breaks, c.Remedy = p.breaks, "see docs/design/probes.md#dev-prove-fails"
	}
	return c
}

func (l *lab) try(ctx context.Context, p probe, m *devcluster.Machine) error {
	// An earlier probe can have failed halfway.
	if err := m.Start(ctx); err != nil {
		return fmt.Errorf("start %s before the probe: %w", m.Name, err)
	}
	docker, err := client.New(client.WithHost(m.DockerHost()))
	if err != nil {
		return err
	}
	defer docker.Close()
	name := strings.ToLower(strings.ReplaceAll(p.name, " ", "-"))
	t := &trial{lab: l, name: name, machine: m, node: l.nodes[m.Name], docker: docker}
	defer func() {
		for _, undo := range t.undo {
			undo(ctx)
		}
	}()
	limited, cancel := context.WithTimeout(ctx, l.Timeout)
	defer cancel()
	return p.run(limited, t)
}

// hopeless is an error that ends [await] at once.
type hopeless struct{ error }

// await repeats a check until it succeeds. If ctx ends first, it returns the last error before that.
func await(ctx context.Context, check func() error) error {
	var last error
	for {
		err := check()
		if h, ends := errors.AsType[hopeless](err); ends || err == nil {
			return h.error
		}
		if ctx.Err() == nil {
			last = err
		}
		if !timeutil.Sleep(ctx, 250*time.Millisecond) {
			return fmt.Errorf("the time is up: %w", cmp.Or(last, err))
		}
	}
}
