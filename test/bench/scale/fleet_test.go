package scale

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/prometheus/procfs"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/simclient"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// firstLayout is a RuntimeClass whose pods keep their Secrets in Nomad Variables.
const firstLayout = "first-layout"

// fleet is a cluster with a Node for each simulated client.
type fleet struct {
	*testbed.Cluster
	clients, created int
	health           string
	// nomadRequests counts the requests of nomad-kubelet.
	nomadRequests atomic.Int64
	// events counts the bytes of its event streams.
	events byteCounter
	// holdList, if set, delays Nomad's list of allocations until it is closed.
	holdList atomic.Pointer[chan struct{}]
	// listEdges counts the beginnings and ends of the lists of all jobs. It is odd during one.
	listEdges atomic.Int64
	proxy     *httptest.Server
}

type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(p []byte) (int, error) { c.Add(int64(len(p))); return len(p), nil }

func newFleet(tb testing.TB, clients int) *fleet {
	running, stop := context.WithCancel(context.Background())
	tb.Cleanup(stop) // after the cluster, which waits for its allocations
	proxy := httptest.NewUnstartedServer(nil)
	tb.Cleanup(proxy.Close)
	slot := testbed.Reserve(tb)
	f := &fleet{clients: clients, health: slot.Address(0), proxy: proxy}
	nomad := &url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", slot.Ports.NomadHTTP)}
	forward := httputil.NewSingleHostReverseProxy(nomad)
	forward.Transport, forward.ErrorLog = &http.Transport{MaxIdleConnsPerHost: 64}, log.New(io.Discard, "", 0)
	forward.ModifyResponse = func(r *http.Response) error {
		if r.Request.URL.Path == "/v1/event/stream" {
			r.Body = struct {
				io.Reader
				io.Closer
			}{io.TeeReader(r.Body, &f.events), r.Body}
		}
		return nil
	}
	proxy.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f.nomadRequests.Add(1)
		defer f.watchList(r)()
		if hold := f.holdList.Load(); hold != nil && r.URL.Path == "/v1/allocations" {
			<-*hold
		}
		forward.ServeHTTP(w, r)
	})
	proxy.Start()
	f.Cluster = slot.Up(tb, devcluster.Options{
		NoDocker: true, NoTaints: true, NodePerClient: true, NoNomadKubelet: true,
		Configure: func(c *config.Config) {
			c.HealthAddress, c.Nomad.Address, c.LeaderElection = f.health, proxy.URL, config.LeaderElection{}
			vn := &c.VirtualNodes[0]
			vn.Datacenters, vn.MaxClients = []string{simclient.Datacenter}, clients
			vn.Runtimes = map[string]translate.Runtime{
				firstLayout: {Driver: translate.DriverDocker, Config: map[string]any{"force_pull": false}},
			}
		},
	})
	tb.Cleanup(func() { f.Must(f.Kill(context.Background(), devcluster.Nomad)) }) // no job needs a stop
	for i := range clients {
		go func() {
			err := simclient.Run(running, fmt.Sprint("127.0.0.1:", f.Ports.NomadRPC), fmt.Sprint("client-", i))
			if tb.Context().Err() == nil {
				fmt.Fprintln(os.Stderr, "a simulated client has failed:", err)
			}
		}()
	}
	job, err := f.Nomad.Jobs().ParseHCL(deploynomad.Agent, false)
	f.Must(err)
	_, err = f.Nomad.Namespaces().Register(&api.Namespace{Name: agentapi.Namespace}, nil)
	f.Must(err)
	_, _, err = f.Nomad.Jobs().Register(job, nil)
	f.Must(err)
	f.Must(f.Start(tb.Context(), devcluster.NomadKubelet))
	f.Await("all clients have a Node and an agent", func() bool {
		nodes, err := f.Kube.CoreV1().Nodes().List(tb.Context(), metav1.ListOptions{})
		return err == nil && len(nodes.Items) == clients && int(f.metric("nomad_kubelet_agents_direct")) == clients
	})
	return f
}

// pod returns a pod with a service account token. The Nodes take turns.
func (f *fleet) pod() *corev1.Pod {
	f.created++
	return testbed.Pod(fmt.Sprint("nomad-vnode-", 1+f.created%f.clients))
}

// grow starts pods, 50 at a time, until the fleet has had n.
func (f *fleet) grow(n int) {
	for f.created < n {
		var batch []*corev1.Pod
		for range min(50, n-f.created) {
			batch = append(batch, f.pod())
		}
		f.Run(batch...)
	}
}

// get calls a health endpoint of nomad-kubelet. The status is 0 if there is no answer.
func (f *fleet) get(path string) (status int, body string) {
	response, err := http.Get("http://" + f.health + path)
	if err != nil {
		return 0, ""
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	f.Must(err)
	return response.StatusCode, string(text)
}

// metric returns the sum of the series of one of nomad-kubelet's metrics.
func (f *fleet) metric(name string) (sum float64) {
	_, body := f.get("/metrics")
	for line := range strings.Lines(body) {
		if words := strings.Fields(line); words[0] == name || strings.HasPrefix(line, name+"{") {
			value, err := strconv.ParseFloat(words[len(words)-1], 64)
			f.Must(err)
			sum += value
		}
	}
	return sum
}

// liveHeap returns the bytes that nomad-kubelet uses after a garbage collection.
func (f *fleet) liveHeap() (bytes float64) {
	var profile []byte
	for range 2 { // the second one also empties the pools
		var err error
		profile, err = f.Kube.RESTClient().Get().AbsPath("/api/v1/nodes/nomad-vnode-1/proxy/debug/pprof/heap").
			Param("gc", "1").Param("debug", "1").DoRaw(f.TB.Context())
		f.Must(err)
	}
	_, rest, _ := strings.Cut(string(profile), "# HeapAlloc = ")
	_, err := fmt.Sscan(rest, &bytes)
	f.Must(err)
	return bytes
}

// stat returns the CPU time and memory of a component.
func (f *fleet) stat(component string) procfs.ProcStat {
	p, err := procfs.NewProc(f.PID(component))
	f.Must(err)
	stat, err := p.Stat()
	f.Must(err)
	return stat
}

// takeover describes the start of a leader. The times begin with its process.
type takeover struct {
	firstPod, caughtUp time.Duration
	// requests counts those to Nomad and Kubernetes.
	requests int
	// eventBytes is what Nomad has sent as events.
	eventBytes int64
	// cpu has the CPU seconds of the [components] until the first pod.
	cpu [3]float64
}

// newLeader replaces nomad-kubelet, and starts a pod.
func (f *fleet) newLeader() (t takeover) {
	f.Must(f.Stop(f.TB.Context(), devcluster.NomadKubelet))
	begin := time.Now()
	f.nomadRequests.Store(0)
	f.events.Store(0)
	for i, name := range components {
		if name != devcluster.NomadKubelet {
			t.cpu[i] = -f.stat(name).CPUTime()
		}
	}
	f.Must(f.Start(f.TB.Context(), devcluster.NomadKubelet))
	f.Run(f.pod())
	t.firstPod = time.Since(begin)
	for i, name := range components {
		t.cpu[i] += f.stat(name).CPUTime()
	}
	f.Await("the leader has caught up", func() bool {
		return f.metric("nomad_kubelet_caches_synced") == 1 && f.metric("nomad_kubelet_pods_to_catch_up") == 0
	})
	t.caughtUp, t.eventBytes = time.Since(begin), f.events.Load()
	t.requests = int(f.nomadRequests.Load()) + int(f.metric("rest_client_requests_total"))
	return t
}
