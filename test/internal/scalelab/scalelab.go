// Package scalelab is a cluster whose Nomad clients come and go, like the machines of a cloud.
package scalelab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// MilliCPU and MemoryMB are the room for pods on one client.
const MilliCPU, MemoryMB = 1500, 1280

// Lab has at most two clients.
type Lab struct {
	*testbed.Cluster
	// Metrics is the HOST:PORT of nomad-kubelet's metrics. It is the first spare port of the slot.
	Metrics string
	// Strays is the number of machines that the cloud counts, but that never join.
	Strays atomic.Int32
	mu     sync.Mutex
}

// Up starts a cluster with both clients. o.Configure sees the virtual node with autoscale.
func Up(tb testing.TB, o devcluster.Options) *Lab {
	slot := testbed.Reserve(tb)
	l, configure := &Lab{Metrics: slot.Address(0)}, o.Configure
	o.Clients, o.ExtraNomadHCL = 2, "client {\n memory_total_mb = 2048\n reserved {\n memory = 512\n }\n}"
	if !o.NodePerClient {
		o.PolicyHCL = deploynomad.Policy + deploynomad.OtherJobsPolicy
	}
	o.Configure = func(c *config.Config) {
		c.HealthAddress, c.VirtualNodes[0].Autoscale = l.Metrics, &config.Autoscale{
			Resources:      config.Limits{"cpu": fmt.Sprint(MilliCPU, "m"), "memory": fmt.Sprint(MemoryMB, "Mi")},
			ScaleDownAfter: &metav1.Duration{Duration: 3 * time.Second},
		}
		if configure != nil {
			configure(c)
		}
	}
	l.Cluster = slot.Up(tb, o)
	return l
}

// Empty removes all clients.
func (l *Lab) Empty() {
	for _, m := range l.Machines() {
		l.Must(discard(l.TB.Context(), m))
	}
	clients, _, err := l.Nomad.Nodes().List(nil)
	l.Must(err)
	for _, c := range clients {
		_, _, err := l.Nomad.Nodes().Purge(c.ID, nil)
		l.Must(err)
	}
	l.Await("the pool is empty", func() bool { return l.Gauge("present") == 0 && l.Gauge("wanted") == 0 })
}

// discard deletes a machine with its disk. It returns as a new client.
func discard(ctx context.Context, m *devcluster.Machine) error {
	return errors.Join(m.Kill(ctx), devcluster.RemoveAll(m.DataDir()))
}

// On returns the names of the machines that run.
func (l *Lab) On() (names []string) {
	for _, m := range l.Machines() {
		if l.Running(m.Name) {
			names = append(names, m.Name)
		}
	}
	return names
}

// ServeHTTP is the API that tools/autoscaler/devclients calls.
func (l *Lab) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var err error
	switch r.Method {
	case http.MethodPost:
		err = errors.New("all machines run")
		if i := slices.IndexFunc(l.Machines(), func(m *devcluster.Machine) bool { return !l.Running(m.Name) }); i >= 0 {
			err = l.Machines()[i].Start(l.TB.Context())
		}
	case http.MethodDelete:
		var m *devcluster.Machine
		if m, err = l.Machine(r.URL.Path[1:]); err == nil {
			err = discard(l.TB.Context(), m)
		}
	}
	if err != nil {
		l.TB.Logf("%s %s: %v", r.Method, r.URL.Path, err)
		w.WriteHeader(http.StatusInternalServerError)
	}
	machines := l.On()
	for i := range l.Strays.Load() {
		machines = append(machines, fmt.Sprint("stray-", i))
	}
	_ = json.NewEncoder(w).Encode(machines)
}

// Gauge returns the number of clients that are, for example, "wanted" or "present". It is -1 if the metric is absent.
func (l *Lab) Gauge(name string) int {
	answer, err := http.Get("http://" + l.Metrics + "/metrics")
	if err != nil {
		return -1
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body)
	found := regexp.MustCompile(`nomad_kubelet_clients_` + name + `\{node="nomad"\} (\d+)`).FindSubmatch(text)
	if found == nil {
		return -1
	}
	n, _ := strconv.Atoi(string(found[1]))
	return n
}

// Pod returns an idle pod with a toleration for the virtual node.
func Pod(milliCPU, memoryMB int64) *corev1.Pod {
	pod := testbed.Pod("")
	pod.Spec.Tolerations = []corev1.Toleration{{Key: config.TaintKey, Value: "nomad", Effect: corev1.TaintEffectNoSchedule}}
	pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{
		corev1.ResourceCPU:    *resource.NewMilliQuantity(milliCPU, resource.DecimalSI),
		corev1.ResourceMemory: *resource.NewQuantity(memoryMB<<20, resource.BinarySI),
	}
	return pod
}

// Create creates a pod, and does not wait for it.
func (l *Lab) Create(pod *corev1.Pod) *corev1.Pod {
	created, err := l.Kube.CoreV1().Pods(testbed.Namespace).Create(l.TB.Context(), pod, metav1.CreateOptions{})
	l.Must(err)
	return created
}

// DeletePods deletes all pods, and waits until they are gone.
func (l *Lab) DeletePods() {
	pods := l.Kube.CoreV1().Pods(testbed.Namespace)
	l.Must(pods.DeleteCollection(l.TB.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}))
	l.Await("the pods are gone", func() bool {
		list, err := pods.List(l.TB.Context(), metav1.ListOptions{})
		return err == nil && len(list.Items) == 0
	})
}
