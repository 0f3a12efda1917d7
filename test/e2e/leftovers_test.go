package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// lossyNomad is a proxy for Nomad with the faults of a failing server. It fails the registration of each pod whose name
// starts with "late", and drops chosen events.
type lossyNomad struct {
	proxy *httputil.ReverseProxy
	// jobs has each submitted job by its ID.
	jobs sync.Map
	// dropped has functions that select lines of the event stream.
	dropped sync.Map
	// stalled has the paths whose next request gets no answer. For a job, that is its purge.
	stalled sync.Map
}

func (n *lossyNomad) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/v1/jobs" && r.Method != http.MethodGet {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		var request api.JobRegisterRequest
		if json.Unmarshal(body, &request) == nil {
			n.jobs.Store(*request.Job.ID, request.Job)
			if strings.Contains(*request.Job.Name, "/late") {
				http.Error(w, "leadership lost while committing log", http.StatusInternalServerError)
				return
			}
		}
	}
	if r.Method != http.MethodGet && r.URL.Query().Get("purge") != "false" {
		if _, stall := n.stalled.LoadAndDelete(r.URL.Path); stall {
			_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the caller has left
			<-r.Context().Done()
			return
		}
	}
	r.Header.Set("Accept-Encoding", "identity")
	n.proxy.ServeHTTP(w, r)
}

func (n *lossyNomad) filterEvents(r *http.Response) error {
	if r.Request.URL.Path != "/v1/event/stream" {
		return nil
	}
	events := r.Body
	var out *io.PipeWriter
	r.Body, out = io.Pipe()
	go func() {
		defer events.Close()
		defer out.Close()
		lines := bufio.NewScanner(events)
		for lines.Buffer(nil, 16<<20); lines.Scan(); {
			keep := true
			for _, drop := range n.dropped.Range {
				keep = keep && !drop.(func(string) bool)(lines.Text())
			}
			if keep {
				fmt.Fprintln(out, lines.Text())
			}
		}
	}()
	return nil
}

// drop drops the events of a pod whose topic starts with the given text.
func (n *lossyNomad) drop(p *corev1.Pod, topic api.Topic) {
	n.dropped.Store(p.UID, func(line string) bool {
		return strings.Contains(line, string(p.UID)) && strings.Contains(line, `"Topic":"`+string(topic))
	})
}

// The job of a deleted pod goes, although Nomad loses events and requests, or commits a failed registration.
//
//test:lane e2e-clusters
func TestNoJobOutlivesItsPod(t *testing.T) {
	t.Parallel()
	target := &url.URL{Scheme: "http"}
	lossy := &lossyNomad{proxy: httputil.NewSingleHostReverseProxy(target)}
	lossy.proxy.ModifyResponse = lossy.filterEvents
	server := httptest.NewServer(lossy)
	t.Cleanup(server.Close)
	f := fleet{newTestCluster(t, func(o *devcluster.Options) {
		target.Host = fmt.Sprint("127.0.0.1:", devcluster.LayoutOf(o.PortBase).Ports.NomadHTTP)
		o.Configure = func(c *config.Config) { c.Nomad.Address = server.URL }
	})}
	ns, force := namespace(t, f.kube), new(int64(0))
	submitted := func(p *corev1.Pod) (job *api.Job) {
		eventually(t, time.Minute, "the job of "+p.Name+" is submitted", func() error {
			stored, _ := lossy.jobs.Load(jobID(f.Cluster, p))
			if job, _ = stored.(*api.Job); job == nil {
				return errors.New("it is not")
			}
			return nil
		})
		return job
	}

	stalled := f.run(t, ns, pod("stalled", "", mock))
	lossy.stalled.Store("/v1/client/allocation/"+translate.AllocID(&stalled.Status)+"/signal", true)
	lossy.stalled.Store("/v1/job/"+jobID(f.Cluster, stalled), true)
	remove(t, f.kube, stalled, force)

	// So many jobs without a pod would get the delay for orphans.
	var late []*api.Job
	for _, name := range []string{"late-1", "late-2", "late-3", "late-4", "late-silent"} {
		p := create(t, f.kube, ns, pod(name, "", mock))
		late = append(late, submitted(p))
		if name == "late-silent" {
			lossy.drop(p, "")
		}
		remove(t, f.kube, p, force)
	}
	purged := f.run(t, ns, pod("purge-undone", "", mock))
	remove(t, f.kube, purged, force)
	awaitNoJob(t, f.nomad, jobID(f.Cluster, purged), time.Minute)

	topics := map[*corev1.Pod]api.Topic{}
	for name, topic := range map[string]api.Topic{"no-end": api.TopicAllocation, "no-stop": api.TopicJob, "silent": ""} {
		topics[f.run(t, ns, pod(name, "", mock))] = topic
	}
	for p, topic := range topics {
		lossy.drop(p, topic)
		remove(t, f.kube, p, force)
	}
	var commits sync.WaitGroup
	for _, job := range append(late, submitted(purged)) {
		commits.Go(func() {
			if _, _, err := f.nomad.Jobs().Register(job, nil); err != nil {
				t.Error(err)
			}
		})
	}
	commits.Wait()
	f.awaitEmpty(t, strictly(time.Minute))
}
