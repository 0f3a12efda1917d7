package devcluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// Cluster is a local cluster, running or not.
type Cluster struct {
	// Ports are the ports on which the components listen.
	Ports Ports

	opts Options
	// dockerHost is the URL of the Docker engine.
	dockerHost string

	mu       sync.Mutex // guards children and opts.Out
	children map[string]*child
}

// state is the content of state.json, for [Open].
type state struct {
	Options    Options `json:"options"`
	DockerHost string  `json:"dockerHost,omitempty"`
}

func newCluster(opts Options) *Cluster {
	return &Cluster{opts: opts, Ports: portsFrom(opts.PortBase), children: map[string]*child{}}
}

// Open returns the cluster that an earlier program started in dir. The error is
// [os.ErrNotExist] if there is none.
func Open(dir string) (*Cluster, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(filepath.Join(dir, "state.json"))
	if err != nil {
		return nil, err
	}
	var s state
	if err := json.Unmarshal(data, &s); err != nil {
		return nil, fmt.Errorf("parse the state of the cluster in %s: %w", dir, err)
	}
	s.Options.Dir = dir
	c := newCluster(s.Options)
	c.dockerHost = s.DockerHost
	return c, nil
}

func (c *Cluster) save() error {
	data, err := json.MarshalIndent(state{Options: c.opts, DockerHost: c.dockerHost}, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.opts.Dir, "state.json"), data, 0o600)
}

// Dir returns the state directory.
func (c *Cluster) Dir() string { return c.opts.Dir }

// ClusterID returns the cluster ID, which is part of the IDs of Nomad jobs.
func (c *Cluster) ClusterID() string { return c.opts.ClusterID }

// KubeconfigFile returns the path of the administrator's kubeconfig.
func (c *Cluster) KubeconfigFile() string { return filepath.Join(c.opts.Dir, "kubeconfig") }

// ConfigFile returns the path of nomad-kubelet's configuration.
func (c *Cluster) ConfigFile() string { return filepath.Join(c.opts.Dir, "nomad-kubelet.yaml") }

// NomadAddress returns the URL of Nomad's HTTP API.
func (c *Cluster) NomadAddress() string {
	if c.opts.NomadAddress != "" {
		return c.opts.NomadAddress
	}
	return c.nomadURL(c.Ports.NomadHTTP)
}

// DockerHost returns the URL of the Docker engine, or "" if there is none.
func (c *Cluster) DockerHost() string { return c.dockerHost }

// ownKubernetes reports whether this package starts the control plane, instead of using an existing one.
func (c *Cluster) ownKubernetes() bool { return c.opts.Kubeconfig == "" }

// ownNomad reports whether this package starts Nomad for the cluster.
func (c *Cluster) ownNomad() bool { return c.opts.NomadAddress == "" && !c.opts.NoNomad }

// Up starts the components that are not running, and waits until all are ready. If
// it fails, the started components keep running; [Cluster.Down] stops them.
func Up(ctx context.Context, opts Options) (*Cluster, error) {
	if err := opts.complete(); err != nil {
		return nil, err
	}
	if os.Geteuid() != 0 {
		return nil, errors.New("root is required, because Nomad creates network namespaces and mounts: use sudo")
	}
	if opts.NomadAddress == "" || opts.OnPremNode {
		if err := Prerequisites(ctx, opts, false, io.Discard); err != nil {
			return nil, err
		}
	}
	c := newCluster(opts)
	if old, err := Open(opts.Dir); err == nil && old.anyRunning() {
		if old.opts.PortBase != opts.PortBase || old.opts.Kubeconfig != opts.Kubeconfig ||
			old.opts.SplitNomad != opts.SplitNomad {
			return nil, fmt.Errorf("a cluster with other settings is running in %s: "+
				"stop it with nomad-kubelet dev down", opts.Dir)
		}
		c.dockerHost = old.dockerHost
	}
	if err := c.prepare(); err != nil {
		return nil, err
	}
	if err := c.checkPrograms(); err != nil {
		return nil, err
	}
	if err := c.checkPorts(ctx); err != nil {
		return nil, err
	}
	if opts.PodNetwork {
		if err := c.startConsul(ctx); err != nil {
			return c, err
		}
	}
	if opts.NoNomad {
		return c, c.startKubernetes(ctx)
	}
	if c.ownKubernetes() {
		if err := c.createPodBridge(ctx); err != nil {
			return c, err
		}
	}
	// Kubernetes and Nomad do not depend on each other, so start them at the same time.
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error { return c.startKubernetes(gctx) })
	g.Go(func() error { return c.startNomadSide(gctx) })
	if err := g.Wait(); err != nil {
		return c, err
	}
	if opts.NotInstalled {
		return c, c.shareImages(ctx)
	}
	if opts.PodNetwork {
		if err := c.joinNomad(ctx); err != nil {
			return c, err
		}
	}
	if err := c.writeProviderConfig(); err != nil {
		return c, err
	}
	if c.opts.NoNomadKubelet {
		return c, nil
	}
	if err := c.Start(ctx, NomadKubelet); err != nil || !opts.PodNetwork {
		return c, err
	}
	// Start kube-proxy last, after nomad-kubelet has registered the virtual node. kube-proxy watches that Node, and
	// exits if the Node is created or changes its address.
	return c, c.Start(ctx, KubeProxy)
}

func (c *Cluster) prepare() error {
	for _, dir := range []string{"run", "logs", "pki"} {
		if err := os.MkdirAll(filepath.Join(c.opts.Dir, dir), 0o755); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(c.opts.CacheDir, 0o755); err != nil {
		return err
	}
	if err := os.MkdirAll(c.opts.shortDir(), 0o755); err != nil {
		return err
	}
	return c.save()
}

// step calls f, which is one step in starting the cluster. If f succeeds, step prints its result and duration.
func (c *Cluster) step(name string, f func() (string, error)) error {
	start := time.Now()
	detail, err := f()
	if err != nil {
		return err
	}
	c.printf("  %-24s %-34s %5.1f s", name, detail, time.Since(start).Seconds())
	return nil
}

func (c *Cluster) printf(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.opts.Out != nil {
		fmt.Fprintf(c.opts.Out, format+"\n", args...)
	}
}

func (c *Cluster) startKubernetes(ctx context.Context) error {
	if !c.ownKubernetes() {
		if err := copyFile(c.opts.Kubeconfig, c.KubeconfigFile(), 0o600); err != nil {
			return err
		}
		return c.step("existing cluster", func() (string, error) { return "objects applied", c.applyObjects(ctx) })
	}
	if err := c.writeCertificates(); err != nil {
		return err
	}
	for _, name := range []string{Etcd, APIServer} {
		if err := c.Start(ctx, name); err != nil {
			return err
		}
	}
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error { return c.Start(gctx, ControllerManager) })
	g.Go(func() error { return c.Start(gctx, Scheduler) })
	g.Go(func() error { return c.applyObjects(gctx) })
	if err := g.Wait(); err != nil {
		return err
	}
	return c.startOnPremNode(ctx)
}

func (c *Cluster) startNomadSide(ctx context.Context) error {
	if !c.ownNomad() {
		return nil
	}
	if !c.opts.NoDocker {
		if err := c.startDocker(ctx); err != nil {
			return err
		}
		if err := c.prepareImages(ctx); err != nil {
			return err
		}
	}
	if c.opts.VMImage {
		if err := c.installVMImage(ctx); err != nil {
			return err
		}
	}
	if err := c.createKeyring(ctx); err != nil {
		return err
	}
	if err := c.startNomad(ctx); err != nil {
		return err
	}
	err := c.step("Nomad ACL", func() (string, error) { return "policies and tokens", c.bootstrapACL(ctx) })
	if err != nil {
		return err
	}
	if !c.hasAgent() || c.opts.NotInstalled {
		return nil
	}
	return c.step(agentProgram, func() (string, error) { return "a Nomad job", c.runAgent(ctx) })
}
