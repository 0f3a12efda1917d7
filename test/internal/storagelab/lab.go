// Package storagelab adds shared storage to a local cluster: a real SeaweedFS, the CSI driver of package weedcsi on
// all Nomad clients and on the regular node, and StorageClasses with a provisioner. make storage-programs gets its
// programs.
package storagelab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab/weedcsi"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// Driver is the name of the CSI driver.
const Driver = weedcsi.Name

// server is the name of SeaweedFS among the components of the cluster.
const server = "seaweedfs"

// Lab is the storage of one cluster. [devcluster.Cluster.Down] ends its processes and mounts.
type Lab struct {
	weedcsi.Filer

	cluster      *devcluster.Cluster
	kube         kubernetes.Interface
	nomad        *api.Client
	weed, plugin string
	stop         context.CancelFunc
}

// Allow lets the pods of all virtual nodes use the driver.
func Allow(c *config.Config) {
	for i := range c.VirtualNodes {
		access := &c.VirtualNodes[i].HostAccess
		access.CSIDrivers = append(access.CSIDrivers, Driver)
	}
}

// Start returns when pods can use the storage. binDir is the repository's bin. ctx limits only the start.
func Start(ctx context.Context, c *devcluster.Cluster, binDir string) (*Lab, error) {
	programs, err := filepath.Abs(filepath.Join(binDir, "storage"))
	if err != nil {
		return nil, err
	}
	l := &Lab{cluster: c, weed: filepath.Join(programs, "weed"), plugin: filepath.Join(programs, "testcsi")}
	for _, program := range []string{l.weed, l.plugin} {
		if _, err := os.Stat(program); err != nil {
			return nil, fmt.Errorf("%w: run make storage-programs", err)
		}
	}
	fuse := []devcluster.Prerequisite{devcluster.Program("fusermount3", "fuse3")}
	if err := devcluster.Require(ctx, fuse, true, os.Stdout); err != nil {
		return nil, err
	}
	rest, err := c.RESTConfig()
	if err != nil {
		return nil, err
	}
	l.kube = kubernetes.NewForConfigOrDie(rest)
	if l.nomad, err = c.NomadClient(); err != nil {
		return nil, err
	}
	// All machines of the cluster reach the address of its bridge. A cluster without Nomad has no bridge.
	address, hasNomad := netip.MustParseAddr("127.0.0.1"), c.NomadTokenFile() != ""
	if hasNomad {
		address = netip.MustParseAddrPort(c.KubeletAddress()).Addr()
	}
	l.Address = netip.AddrPortFrom(address, uint16(c.Ports.Etcd-10000))
	g, starting := errgroup.WithContext(ctx)
	g.Go(func() error { return l.startServer(starting) })
	g.Go(func() error { return l.createClasses(starting) })
	if hasNomad {
		g.Go(func() error { return l.startOnClients(starting) })
	}
	if c.Running(devcluster.Kubelet) {
		g.Go(func() error { return l.startOnKubelet(starting) })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	ctx, l.stop = context.WithCancel(context.WithoutCancel(ctx))
	go l.provision(ctx)
	return l, nil
}

// Close stops the provisioner. Call it after the last pod, and before [devcluster.Cluster.Down], which ends the server.
func (l *Lab) Close() error {
	l.stop()
	errs := []error{l.cluster.Signal(server, syscall.SIGCONT)}
	for i, part := range serverParts {
		// SeaweedFS has no flag for these sockets.
		errs = append(errs, os.RemoveAll(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%d.sock", part, l.port(i)+1)))
	}
	if l.cluster.Running(devcluster.Nomad) && len(l.cluster.Machines()) == 0 { // this machine is the client
		errs = append(errs, os.RemoveAll(filepath.Dir(podmount.Socket(Driver))))
	}
	return errors.Join(errs...)
}

// dir returns a path in a directory that [devcluster.Cluster.Down] deletes.
func (l *Lab) dir(name string) string { return filepath.Join(l.cluster.Dir(), "run", "storage", name) }

var serverParts = []string{"filer", "master", "volume"}

// port returns the HTTP port of one of the serverParts. Its gRPC port is the next one.
func (l *Lab) port(part int) int { return int(l.Address.Port()) + 2*part }

func (l *Lab) startServer(ctx context.Context) error {
	ip := l.Address.Addr().String()
	args := []string{
		"NO_PROXY=*", l.weed, "-logtostderr", "server", "-filer", "-dir=" + l.dir(server), "-ip=" + ip, "-ip.bind=" + ip,
		"-master.telemetry=false", "-master.peers=none", "-master.electionTimeout=1s", "-volume.minFreeSpace=0",
		"-filer.localSocket=run/filer.sock",
	}
	for i, part := range serverParts {
		args = append(args, fmt.Sprintf("-%s.port=%d", part, l.port(i)), fmt.Sprintf("-%s.port.grpc=%d", part, l.port(i)+1))
	}
	if !l.cluster.Running(server) {
		if err := errors.Join(os.MkdirAll(l.dir(server), 0o755), l.cluster.Spawn(server, "env", args...)); err != nil {
			return err
		}
	}
	// Before SeaweedFS 4.21, the first write begins a warm-up, which ends 15 seconds after the start. Until then, other
	// writes wait or fail (github.com/seaweedfs/seaweedfs/pull/9092). So only the second one shows that it is ready.
	write := func(ctx context.Context) error { return l.WriteFile(ctx, "probe", "probe", []byte("probe")) }
	if err := await(ctx, "SeaweedFS stores a file", write); err != nil {
		return err
	}
	return await(ctx, "SeaweedFS has warmed up", write)
}

func await(ctx context.Context, what string, check func(context.Context) error) error {
	if err := testbed.Poll(ctx, 2*time.Minute, func() error { return check(ctx) }); err != nil {
		return fmt.Errorf("wait until %s: %w", what, err)
	}
	return nil
}
