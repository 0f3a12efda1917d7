package kubelet

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/pprof"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// routeMux is a mux that records its patterns, so that a test can call all routes.
type routeMux struct {
	*http.ServeMux
	patterns []string
}

// HandleFunc adds a route.
func (t *routeMux) HandleFunc(pattern string, handler func(http.ResponseWriter, *http.Request)) {
	t.patterns = append(t.patterns, pattern)
	t.ServeMux.HandleFunc(pattern, handler)
}

func (s *Server) routes() *routeMux {
	mux := &routeMux{ServeMux: http.NewServeMux()}
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok")) })
	mux.HandleFunc("GET /pods", s.pods)
	mux.HandleFunc("GET /pods/", s.pods)
	mux.HandleFunc("GET /runningpods/", s.runningPods)
	mux.HandleFunc("GET /containerLogs/{namespace}/{pod}/{container}", s.containerLogs)
	for _, uid := range []string{"", "/{uid}"} {
		mux.HandleFunc("GET /exec/{namespace}/{pod}"+uid+"/{container}", s.exec)
		mux.HandleFunc("POST /exec/{namespace}/{pod}"+uid+"/{container}", s.exec)
		mux.HandleFunc("GET /attach/{namespace}/{pod}"+uid+"/{container}", s.attach)
		mux.HandleFunc("POST /attach/{namespace}/{pod}"+uid+"/{container}", s.attach)
		mux.HandleFunc("GET /portForward/{namespace}/{pod}"+uid, s.portForward)
		mux.HandleFunc("POST /portForward/{namespace}/{pod}"+uid, s.portForward)
	}
	s.metricsRoutes(mux)
	// All virtual nodes serve the same pprof profiles, because they share one process. The paths are the same as in
	// InstallProfilingHandler of the kubelet (pkg/kubelet/server/server.go).
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	for _, p := range []string{"/run/", "/logs/", "/checkpoint/", "/configz"} {
		mux.HandleFunc(p, func(w http.ResponseWriter, r *http.Request) {
			fail(w, http.StatusNotImplemented, fmt.Errorf("virtual nodes do not support %s", r.URL.Path))
		})
	}
	return mux
}

func (s *Server) pods(w http.ResponseWriter, _ *http.Request) {
	s.writePods(w, func(*corev1.Pod) bool { return true })
}

// runningPods serves the pods that have a running container.
func (s *Server) runningPods(w http.ResponseWriter, _ *http.Request) {
	s.writePods(w, func(p *corev1.Pod) bool {
		for _, c := range p.Status.ContainerStatuses {
			if c.State.Running != nil {
				return true
			}
		}
		return false
	})
}

func (s *Server) writePods(w http.ResponseWriter, keep func(*corev1.Pod) bool) {
	if s.o.List == nil {
		fail(w, http.StatusNotImplemented, errors.New("listing pods is not supported"))
		return
	}
	list := corev1.PodList{TypeMeta: metav1.TypeMeta{Kind: "PodList", APIVersion: "v1"}, Items: []corev1.Pod{}}
	for _, p := range s.o.List() {
		if keep(p) {
			list.Items = append(list.Items, *p)
		}
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(&list); err != nil {
		s.o.Log.Debug("sending the list of pods failed", "error", err)
	}
}

func fail(w http.ResponseWriter, code int, err error) { http.Error(w, err.Error(), code) }

// target is the pod or container of a request.
type target struct {
	pod *corev1.Pod
	// client and allocID are the IDs of the Nomad client and the allocation, or empty if there is no allocation.
	client, allocID string
	container       string
	status          *corev1.ContainerStatus
	// collected is true if Nomad no longer has the allocation in which the pod has run.
	collected bool
	// running is the result of [Options.Running].
	running map[string]string
}

// runs reports whether the container has a process, as far as anybody knows.
func (t *target) runs() bool {
	return t.allocID != "" && (t.running[t.container] != "" || t.status != nil && t.status.State.Running != nil)
}

func newTarget(pod *corev1.Pod, alloc *api.Allocation) *target {
	t := &target{pod: pod}
	if alloc != nil {
		t.client, t.allocID = alloc.NodeID, alloc.ID
	}
	ran := translate.AllocID(&pod.Status)
	t.collected = alloc == nil || ran != "" && ran != alloc.ID
	return t
}

// find returns the requested container. If the lookup fails, find returns the same HTTP status code and error message
// as the kubelet.
func (s *Server) find(r *http.Request) (*target, int, error) {
	t, code, err := s.findPod(r)
	if err != nil {
		return nil, code, err
	}
	if t.container = r.PathValue("container"); !t.locate() {
		return nil, http.StatusNotFound, fmt.Errorf("container %q not found in pod %q", t.container, t.pod.Name)
	}
	return t, 0, nil
}

// findPod returns the requested pod. If that fails, it returns the same HTTP status code and error message as the
// kubelet.
func (s *Server) findPod(r *http.Request) (*target, int, error) {
	ns, name := r.PathValue("namespace"), r.PathValue("pod")
	pod, alloc, err := s.o.Pods.Find(ns, name)
	if err != nil || pod == nil {
		s.o.Log.Debug("request for an unknown pod", "namespace", ns, "pod", name, "error", err)
		return nil, http.StatusNotFound, fmt.Errorf("pod %q does not exist", name)
	}
	if uid := r.PathValue("uid"); uid != "" && string(pod.UID) != uid {
		return nil, http.StatusNotFound, fmt.Errorf("pod %q does not exist", name)
	}
	t := newTarget(pod, alloc)
	if s.o.Running != nil {
		t.running = s.o.Running(pod)
	}
	return t, 0, nil
}

// locate reports whether the pod has a container named t.container, and sets t.status to that container's status. For
// an ephemeral container, it also sets t.allocID to the container's own allocation.
func (t *target) locate() bool {
	found, ephemeral := false, false
	for _, list := range [][]corev1.Container{t.pod.Spec.Containers, t.pod.Spec.InitContainers} {
		for i := range list {
			found = found || list[i].Name == t.container
		}
	}
	for _, c := range t.pod.Spec.EphemeralContainers {
		if c.Name == t.container {
			found, ephemeral = true, true
		}
	}
	st := t.pod.Status
	for _, list := range [][]corev1.ContainerStatus{st.ContainerStatuses, st.InitContainerStatuses,
		st.EphemeralContainerStatuses} {
		for i := range list {
			if list[i].Name == t.container {
				t.status = &list[i]
			}
		}
	}
	if ephemeral {
		// An ephemeral container has its own allocation.
		if t.allocID = t.running[t.container]; t.allocID == "" && t.status != nil {
			t.allocID = translate.ContainerAlloc(t.status.ContainerID)
		}
	}
	return found
}
