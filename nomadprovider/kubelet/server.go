package kubelet

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

const (
	readHeaderTimeout = 10 * time.Second
	keepAliveIdle     = 90 * time.Second
	maxHeaderBytes    = 64 << 10
	shutdownTimeout   = 2 * time.Second
)

// Pods finds the pods of this virtual node.
type Pods interface {
	// Find returns a pod and the last known state of its allocation. alloc is nil if Nomad has not placed the pod.
	// Find fails if the node has no such pod.
	Find(namespace, name string) (pod *corev1.Pod, alloc *api.Allocation, err error)
}

// Agents forwards requests to the agents on the Nomad clients.
type Agents interface {
	// Log returns the log of a container on a client. Errors of type [agents.Error] have an HTTP status.
	Log(ctx context.Context, client string, r agentapi.LogRequest) (io.ReadCloser, error)
	// Exec serves kubectl exec for the container or VM with the given [agentapi.ContainerName].
	Exec(w http.ResponseWriter, r *http.Request, client, container string)
	// Attach serves kubectl attach for the container or VM with the given [agentapi.ContainerName].
	Attach(w http.ResponseWriter, r *http.Request, client, container string)
	PortForward(w http.ResponseWriter, r *http.Request, p agents.Pod, name string, uid types.UID)
}

// Stats provides the resource usage of the node and its pods.
type Stats interface {
	// Summary returns the content of /stats/summary, optionally with only CPU and memory.
	Summary(ctx context.Context, onlyCPUAndMemory bool) (*statsapi.Summary, error)
}

// Metrics are the sources of /metrics/resource, /metrics/cadvisor and /metrics/probes.
type Metrics struct {
	Resource, CAdvisor, Probes prometheus.Gatherer
}

// Options configure a [Server].
type Options struct {
	// Node is the virtual node's name.
	Node   string
	Config config.Kubelet
	// NodeIP is the address that is published on the Node. The server itself listens at Config.Address.
	NodeIP string
	// Port is the port on which the server listens. It is published on the Node.
	Port int
	// Kube is used for TokenReviews and SubjectAccessReviews.
	Kube kubernetes.Interface
	// AsNode is a Kubernetes API client that authenticates as this node's kubelet. It requests the serving certificate.
	AsNode kubernetes.Interface
	// Certificate is optional. It lets a result of [StartCertificate] outlive the server.
	Certificate Certificate
	Agents      Agents
	Pods        Pods
	// List returns all pods of the node. If List is nil, requests for /pods fail.
	List func() []*corev1.Pod
	// Running returns the allocation's ID for each container of a pod whose process runs. The pod's status can be late,
	// and hides a container during its postStart hook. If Running is nil, only the status counts.
	Running func(*corev1.Pod) map[string]string
	// LogClient, if set, returns the ID of the client that has the logs of a pod whose allocation is gone, or "".
	LogClient func(context.Context, *corev1.Pod) string
	// HostNetwork reports whether all pods use the network of their client.
	HostNetwork bool
	// Stats is optional. Without it, /stats/summary does not exist.
	Stats Stats
	// Metrics is optional. For each of its fields that is nil, the server omits the matching /metrics/... path.
	Metrics Metrics
	// Others are more Nodes for the same port. The server uses only their fields Node, Pods, List, Stats and Metrics.
	Others []Options
	// Direct, if set, gets the connections that agents open to this port.
	Direct *dialback.Listener
	Log    hclog.Logger
}

// Server is the kubelet API on one port.
type Server struct {
	o    Options
	auth *auth
}

// New returns a server. It fails if the serving certificate cannot be loaded or authentication cannot be set up.
func New(o Options) (*Server, error) {
	if o.Pods == nil || o.Agents == nil {
		return nil, errors.New("kubelet API: Pods and Agents are required")
	}
	a, err := newAuth(o.Kube, o.Node, o.Config.ClientCAFile, o.Log)
	if err != nil {
		return nil, fmt.Errorf("kubelet API of node %q: %w", o.Node, err)
	}
	if o.Certificate == nil && !o.Config.ServerTLSBootstrap {
		if o.Certificate, err = servingCertificate(o.Config, o.Node, o.NodeIP); err != nil {
			return nil, fmt.Errorf("kubelet API of node %q: %w", o.Node, err)
		}
	}
	return &Server{o: o, auth: a}, nil
}

// Run listens and serves until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	addr := net.JoinHostPort(s.o.Config.Address, strconv.Itoa(s.o.Port))
	ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("kubelet API of node %q: listen on %s: %w: change kubelet.port", s.o.Node, addr, err)
	}
	return s.Serve(ctx, ln)
}

// Serve serves on ln until ctx ends, then closes ln.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	// There is no read or write timeout, because streams can stay open for a long time.
	srv := &http.Server{
		Handler:           s.handler(),
		ReadHeaderTimeout: readHeaderTimeout,
		IdleTimeout:       keepAliveIdle,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          s.o.Log.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}),
		BaseContext:       func(net.Listener) context.Context { return ctx },
		TLSConfig: &tls.Config{
			MinVersion:     tls.VersionTLS12,
			GetCertificate: s.o.Certificate,
			// Request a client certificate, but do not require one, because callers may use a token. auth.wrap verifies
			// the certificate.
			ClientAuth: tls.RequestClientCert,
		},
	}
	if s.o.Direct != nil {
		s.o.Direct.Share(srv)
	}
	if s.o.Certificate == nil {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var err error
		if srv.TLSConfig.GetCertificate, err = StartCertificate(ctx, s.o); err != nil {
			return fmt.Errorf("kubelet API of node %q: %w", s.o.Node, err)
		}
	}
	go s.auth.ca.Run(ctx, 1)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		<-ctx.Done()
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		if srv.Shutdown(grace) != nil {
			_ = srv.Close()
		}
	}()
	s.o.Log.Info("serving the kubelet API", "node", s.o.Node, "address", ln.Addr().String())
	err := srv.ServeTLS(ln, "", "")
	if ctx.Err() != nil {
		<-stopped
		return nil
	}
	return fmt.Errorf("kubelet API of node %q: serve: %w", s.o.Node, err)
}
