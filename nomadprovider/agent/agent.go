// Package agent implements the agent, which runs on every Nomad client as a system job. It does the work of a kubelet
// on that client. Running containers do not depend on the agent, so the agent can restart at any time.
//
// Requests for copies, mounts and measurements that name no namespace have one share together. The limits of a VM are
// not in its job: they arrive with the pod's files, and apply from the VM's next start. Without them, a VM has only its
// memory limit.
package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/fence"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mounter"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nvidiaruntime"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/pidhold"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/prepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/registrylogin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/lifecycle"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vm"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmimage"
)

// Agent runs on one Nomad client, and handles the requests of nomad-kubelet.
type Agent struct {
	Docker client.APIClient
	Logs   podlogs.Dir
	// Allocations is the directory that contains the directories of all allocations.
	Allocations string
	Version     string
	Log         hclog.Logger

	// writing maps an allocation ID to the *sync.Mutex that serializes writes to the allocation's files.
	writing  sync.Map
	vms      podVMs
	claims   claimMeter
	mounts   mounter.Manager
	runs     *runs
	identity dialback.Identity
	prePulls *prepull.Queue
	// imageChanges grows when the agent has fetched or deleted an image.
	imageChanges atomic.Uint64

	sharesOnce sync.Once
	divided    *shares // see [Agent.shares]
}

// shareImages is the variable in which the agent's job passes the client's meta.nomad_kubelet_share_images.
const shareImages = "SHARE_IMAGES"

// nomadVersion is the variable in which the agent's job passes the version of the Nomad client.
const nomadVersion = "CLIENT_VERSION"

// Run runs the agent until ctx ends. It must run in the Nomad task of the agent.
func Run(ctx context.Context, version string, log hclog.Logger) error {
	docker, err := client.New(client.FromEnv)
	if err != nil {
		return fmt.Errorf("connect to the Docker engine: %w", err)
	}
	defer docker.Close()
	task := os.Getenv("NOMAD_TASK_DIR")
	if task == "" {
		return errors.New("NOMAD_TASK_DIR is not set: run the agent as a Nomad job (deploy/nomad/agent.nomad.hcl)")
	}
	if err := linkProgram(filepath.Join(task, agentapi.Program)); err != nil {
		return err
	}
	if err := errors.Join(podfiles.Prepare(), podruns.System.Prepare()); err != nil {
		return err
	}
	l, err := listen(agentapi.Socket())
	if err != nil {
		return err
	}
	allocations := filepath.Dir(filepath.Dir(os.Getenv("NOMAD_ALLOC_DIR")))
	a := &Agent{
		Docker: docker, Logs: podlogs.System, Version: version, Log: log, Allocations: allocations,
		runs: newRuns(podruns.System, allocations, docker, log),
	}
	if a.runs.Nomad, err = registrylogin.FindNomad(); errors.Is(err, registrylogin.ErrEnded) {
		return fmt.Errorf("read Nomad's configuration: %w; Nomad will restart the agent", err)
	} else if err != nil {
		log.Warn("finding the Nomad client's registry logins and CNI plugins failed", "error", err)
	}
	a.runs.Images.OwnLogins = ownLogins(a.runs.Nomad, log)
	a.runs.Images.Owner, a.runs.Images.Shared = allocations, os.Getenv(shareImages) == "true"
	if a.identity, err = dialback.NewIdentity(); err != nil {
		return err
	}
	if a.vms.images, err = vmimage.Open(filepath.Join(filepath.Dir(a.Allocations), imageCache), vm.CheckDisk); err != nil {
		return err
	}
	a.vms.images.CheckSpace = a.runs.Volumes.Reserve.Check
	a.prePulls = prepull.New(imageStore{a}, filepath.Join(filepath.Dir(allocations), prePullFile), log)
	a.runs.Images.Need, a.runs.Images.Pulled = a.prePulls.Need, func() { a.imageChanges.Add(1) }
	g, ctx := errgroup.WithContext(ctx)
	a.vms.ctx = ctx
	follow, err := a.runs.begin(ctx, lifecycle.Options{
		Node: a, HostAddress: os.Getenv(agentapi.HostAddress), Agent: versions.ProbeUserAgent(),
	})
	if err != nil {
		return err
	}
	g.Go(a.followCores(ctx))
	a.adoptFiles()
	if err := a.startMounts(ctx); err != nil {
		return err
	}
	a.resumeVMs()
	g.Go(func() error { fence.Keep(ctx, log); return nil })
	a.tidyStore(ctx)
	g.Go(func() error { a.removeDiskContainers(ctx); return nil })
	g.Go(func() error { return a.Serve(ctx, l) })
	g.Go(func() error { a.prePulls.Run(ctx); return nil })
	g.Go(func() error { return a.clean(ctx) })
	g.Go(func() error { a.vms.images.Tidy(ctx, a.linkedImages); return nil })
	g.Go(func() error {
		a.runs.Images.Tidy(ctx, func(err error) { log.Warn("updating the record of pulled images failed", "error", err) })
		return nil
	})
	if pidhold.Needed(os.Getenv(nomadVersion)) {
		g.Go(func() error { pidhold.Run(ctx, allocations, log); return nil })
	}
	g.Go(follow)
	return g.Wait()
}

// linkProgram creates a symbolic link to this executable. To connect to the agent, nomad-kubelet runs the executable
// through this link (see [agentapi.Command]).
func linkProgram(path string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Symlink(self, path)
}

// listen opens a Unix socket that only root can use.
func listen(path string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return net.Listen("unix", path)
}

// Serve accepts connections on l and serves a yamux session on each, until ctx ends. It closes l.
func (a *Agent) Serve(ctx context.Context, l net.Listener) error {
	srv := &http.Server{
		Handler: a.handler(), ReadHeaderTimeout: time.Minute,
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	defer context.AfterFunc(ctx, func() { _ = errors.Join(l.Close(), srv.Close()) })()
	a.Log.Info("agent started", "address", l.Addr().String(), "version", a.Version)
	for {
		conn, err := l.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		go a.serveSession(srv, conn)
	}
}

func (a *Agent) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+agentapi.VersionPath, func(w http.ResponseWriter, _ *http.Request) {
		// Ignore the error: it only means that the caller has disconnected.
		_ = json.NewEncoder(w).Encode(agentapi.Version{
			Protocol: agentversion.Current, Version: a.Version, Key: a.identity.Public,
		})
	})
	mux.HandleFunc("GET "+readiness.Path, a.serveReadiness)
	mux.HandleFunc("GET "+readiness.GPUPath, nvidiaruntime.Handler())
	mux.HandleFunc("GET "+kvmtest.OutputPath, kvmTestOutput(a.Allocations))
	mux.HandleFunc("POST "+agentapi.DialPath, a.serveDial)
	mux.HandleFunc("POST "+agentapi.LogsPath, a.serveLog)
	mux.HandleFunc("POST "+keptlogs.Path, serveKeptLogs(a.Logs, a.Allocations))
	mux.HandleFunc("PUT "+agentapi.VolumesPath, a.writeVolumes)
	mux.HandleFunc("PUT "+agentapi.StoragePath, a.serveStorage)
	mux.HandleFunc("DELETE "+agentapi.StoragePath, a.serveStorage)
	mux.HandleFunc("PUT "+agentapi.SizedPath, a.serveStorage)
	transfers := a.newTransfers()
	mux.Handle("POST "+volumeapi.AgentPath, transfers)
	mux.HandleFunc("PATCH "+agentapi.SizedPath, unlessCopied(transfers, a.serveStorage))
	mux.HandleFunc("DELETE "+agentapi.SizedPath, a.serveStorage)
	mux.HandleFunc("PUT "+agentapi.MountsPath, a.serveMount)
	mux.HandleFunc("DELETE "+agentapi.MountsPath, a.serveUnmount)
	mux.HandleFunc("GET "+agentapi.DriversPath, a.serveDrivers)
	mux.HandleFunc("POST "+agentapi.UsagePath, a.serveUsage)
	mux.HandleFunc("GET "+agentapi.DisksPath, a.serveDisks)
	mux.HandleFunc("PUT "+agentapi.ReservePath, a.serveReserve)
	mux.HandleFunc("POST "+agentapi.ClaimsPath, a.serveClaimUsage)
	mux.HandleFunc("POST "+agentapi.RemoveImagesPath, a.serveRemoveImages)
	mux.HandleFunc("GET "+imageapi.ListPath, a.serveInventory)
	mux.HandleFunc("POST "+imageapi.WishPath, a.serveWish)
	mux.HandleFunc("GET "+agentapi.RunsPath, a.runs.serveRuns)
	mux.HandleFunc("POST "+agentapi.DonePath, a.runs.serveDone)
	mux.HandleFunc("PUT "+agentapi.ExitPath, a.runs.serveExit)
	mux.HandleFunc("POST "+agentapi.StopPath, a.vms.noteEnd(a.Log, a.runs.serveStop))
	mux.HandleFunc("POST "+agentapi.StrayPath, a.runs.serveStray)
	mux.HandleFunc("PUT "+agentapi.DeadlinePath, a.runs.serveDeadline)
	mux.HandleFunc("PUT "+heldclaims.Path, a.runs.serveReservation)
	mux.HandleFunc("GET "+agentapi.ErrorsPath, a.serveErrors)
	mux.HandleFunc("POST "+agentapi.KillPath, a.serveKill)
	mux.HandleFunc(agentapi.ExecPath, a.asSession(a.serveExec)) // GET for a websocket, POST for SPDY
	mux.HandleFunc(agentapi.AttachPath, a.asSession(a.serveAttach))
	mux.HandleFunc(agentapi.PortForwardPath, a.asSession(a.servePortForward))
	return mux
}

// Pipe connects to the agent's Unix socket. It copies the reader to the socket and the socket to the writer, until
// either side closes the connection.
func Pipe(socket string, in io.Reader, out io.Writer) error {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	ended := make(chan error, 2)
	go func() { _, err := io.Copy(conn, in); ended <- err }()
	go func() { _, err := io.Copy(out, conn); ended <- err }()
	return <-ended
}
