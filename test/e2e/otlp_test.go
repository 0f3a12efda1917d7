package e2e

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	tracev1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// otlpStore receives logs and spans over OTLP/HTTP.
type otlpStore struct {
	*httptest.Server
	mu     sync.Mutex
	logs   logsv1.LogsData
	traces tracev1.TracesData
}

func newOTLPStore(t *testing.T) *otlpStore {
	s := &otlpStore{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := s.add(r); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *otlpStore) add(r *http.Request) (err error) {
	body := r.Body
	if r.Header.Get("Content-Encoding") == "gzip" {
		if body, err = gzip.NewReader(body); err != nil {
			return err
		}
	}
	data, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.URL.Path == "/v1/logs" {
		return proto.UnmarshalOptions{Merge: true}.Unmarshal(data, &s.logs)
	}
	return proto.UnmarshalOptions{Merge: true}.Unmarshal(data, &s.traces)
}

// attributes returns the values of keys, separated by spaces.
func attributes(all []*commonv1.KeyValue, keys ...string) string {
	values := make([]string, len(keys))
	for _, a := range all {
		if i := slices.Index(keys, a.Key); i >= 0 {
			values[i] = a.Value.GetStringValue()
		}
	}
	return strings.Join(values, " ")
}

// trace returns the child spans, the events and the error of each trace of a pod.
func (s *otlpStore) trace(pod string) (text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	children := map[string][]string{}
	for _, r := range s.traces.ResourceSpans {
		for _, span := range r.ScopeSpans[0].Spans {
			children[string(span.ParentSpanId)] = append(children[string(span.ParentSpanId)], span.Name)
			if attributes(span.Attributes, "k8s.pod.name") != pod {
				continue
			}
			var events []string
			for _, e := range span.Events {
				events = append(events, e.Name)
			}
			text += fmt.Sprint(children[string(span.SpanId)], events, span.Status.GetMessage())
		}
	}
	return text
}

// testTraces checks the pods of testMetrics.
func testTraces(t *testing.T, s *otlpStore) {
	for pod, want := range map[string]string{
		"pulled":   "[wait registration placement image start] [seen translated registered placed image ready running]",
		"rejected": "[wait] [seen]UnsupportedByNomad",
		"huge":     "[wait registration placement] [seen translated registered]Deleted",
	} {
		eventually(t, 20*time.Second, "the trace of pod "+pod, func() error {
			if got := s.trace(pod); got != want {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
}

// awaitLines waits until the store has the lines "line=1" to "line=N" of a pod, each once and with all attributes.
func (s *otlpStore) awaitLines(t *testing.T, p *corev1.Pod, n int) {
	t.Helper()
	// The first three come from the path of the file, the others from the API server.
	keys := []string{"k8s.namespace.name", "k8s.pod.name", "k8s.container.name", "k8s.node.name", "service.name"}
	want := p.Namespace + " " + p.Name + " c nomad-vnode-1 shop"
	eventually(t, time.Minute, "the log of pod "+p.Name, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		count := map[string]int{}
		for _, r := range s.logs.ResourceLogs {
			if attributes(r.Resource.Attributes, "k8s.pod.uid") != string(p.UID) {
				continue
			}
			if got := attributes(r.Resource.Attributes, keys...); got != want {
				return fmt.Errorf("got attributes %q, want %q", got, want)
			}
			for _, record := range r.ScopeLogs[0].LogRecords {
				count[strings.TrimSpace(record.Body.GetStringValue())]++
			}
		}
		for i := 1; i <= n; i++ {
			if got := count[fmt.Sprint("line=", i)]; got != 1 {
				return fmt.Errorf("got line %d %d times", i, got)
			}
		}
		return nil
	})
}

// testLogCollector follows docs/operate/logs.md.
func (h *testCluster) testLogCollector(t *testing.T, s *otlpStore, ns string) {
	t.Setenv("OTLP_URL", s.URL)
	t.Setenv("API_URL", fmt.Sprint("https://127.0.0.1:", h.Ports.APIServer))
	page := shell(t, h.Cluster, fmt.Sprintf(
		"sed 's|job run|& -var image=%s -var docker_root=%s/cache/docker -var state_dir=%[2]s/collector|' docs/operate/logs.md",
		serveProgram(t, binDir()+"/otelcol", 0), h.Dir()))
	must(t, os.WriteFile(binDir()+"/logs.md", []byte(page), 0o644))
	must(t, testbed.RunPage(t.Context(), h.Cluster, "bin/logs.md"))
	defer func() {
		if t.Failed() {
			t.Log(shell(t, h.Cluster, "tail "+h.Dir()+"/nomad/alloc/*/alloc/logs/collector.stderr.0"))
		}
	}()

	start := func(p *corev1.Pod) *corev1.Pod {
		p.Labels = map[string]string{"app.kubernetes.io/name": "shop"}
		return create(t, h.kube, ns, p)
	}
	vm, long := start(vmPod("vm")), start(pod("long", "sleep 1d"))
	s.awaitLines(t, start(pod("short", "echo line=1; echo line=2 >&2", restart(corev1.RestartPolicyNever))), 2)

	// write adds 1000 lines, about 35 kB in Docker's file, and waits for all lines.
	written := map[*corev1.Pod]int{}
	write := func(p *corev1.Pod, output string) {
		await(t, h.kube, p, 2*time.Minute, "ready", ready)
		shell(t, h.Cluster, fmt.Sprintf(`kubectl exec -n %s %s -- sh -c '{ echo; seq %d %d | sed s/^/line=/; } >%s'`,
			ns, p.Name, written[p]+1, written[p]+1000, output))
		written[p] += 1000
		s.awaitLines(t, p, written[p])
	}
	file := func(p *corev1.Pod) string { return fmt.Sprintf("/var/log/pods/%s_%s_%s/c/0.log", ns, p.Name, p.UID) }
	for range 4 {
		write(long, "/proc/1/fd/1")
	}
	write(vm, "/dev/ttyS0")
	// The console is too slow for 10 MiB. Fill the file, so that the agent rotates it during the next lines.
	shell(t, h.Cluster, `f=`+file(vm)+`; yes "2026-01-01T00:00:00.000000001Z stdout F $(printf %0959d 0)" |
		head -n $(((10485760 - $(stat -c %s $f)) / 1000 - 10)) >>$f`)
	write(vm, "/dev/ttyS0")
	write(vm, "/dev/ttyS0")                                   // the agent rotates a full log only when more output arrives
	shell(t, h.Cluster, "ls "+file(vm)+".1 "+file(long)+".1") // both logs were rotated

	// After a restart, the collector continues where it has stopped.
	q := &api.QueryOptions{Namespace: "nomad-kubelet-logs"}
	allocs, _, err := h.nomad.Jobs().Allocations("log-collector", false, q)
	must(t, err)
	must(t, h.nomad.Allocations().Restart(&api.Allocation{ID: allocs[0].ID}, "", q))
	write(vm, "/dev/ttyS0")
}
