package kubelet

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/util/flushwriter"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// parseLogOptions parses the query like the kubelet (getContainerLogs in pkg/kubelet/server/server.go).
func parseLogOptions(q url.Values) (corev1.PodLogOptions, error) {
	var o corev1.PodLogOptions
	var errs []error
	flag := func(key string, into *bool) {
		if v := q.Get(key); v != "" {
			b, err := strconv.ParseBool(v)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %q must be true or false", key, v))
			}
			*into = b
		}
	}
	number := func(key string, minimum int64, into **int64) {
		if v := q.Get(key); v != "" {
			n, err := strconv.ParseInt(v, 10, 64)
			if err != nil || n < minimum {
				errs = append(errs, fmt.Errorf("%s: %q must be an integer of at least %d", key, v, minimum))
			}
			*into = &n
		}
	}
	flag("follow", &o.Follow)
	flag("previous", &o.Previous)
	flag("timestamps", &o.Timestamps)
	if q.Get("tail") != "all" {
		number("tail", 0, &o.TailLines)
	}
	number("tailLines", 0, &o.TailLines)
	number("limitBytes", 1, &o.LimitBytes)
	number("sinceSeconds", 1, &o.SinceSeconds)
	if v := q.Get("sinceTime"); v != "" {
		t, err := time.Parse(time.RFC3339, v)
		if err != nil {
			errs = append(errs, fmt.Errorf("sinceTime: %q must be an RFC 3339 time", v))
		}
		o.SinceTime = &metav1.Time{Time: t}
	}
	switch v := q.Get("stream"); v {
	case "":
	case corev1.LogStreamAll, corev1.LogStreamStdout, corev1.LogStreamStderr:
		o.Stream = &v
	default:
		errs = append(errs, fmt.Errorf("stream: %q must be All, Stdout or Stderr", v))
	}
	return o, errors.Join(errs...)
}

// containerLogs serves kubectl logs.
func (s *Server) containerLogs(w http.ResponseWriter, r *http.Request) {
	o, err := parseLogOptions(r.URL.Query())
	if err != nil {
		fail(w, http.StatusUnprocessableEntity, err)
		return
	}
	t, code, err := s.find(r)
	if err != nil {
		fail(w, code, err)
		return
	}
	if err := s.logsAvailable(t, &o); err != nil {
		fail(w, http.StatusBadRequest, err)
		return
	}
	s.sendLog(w, r, t, o)
}

// sendLog copies the log from the agent on the pod's client to the response.
func (s *Server) sendLog(w http.ResponseWriter, r *http.Request, t *target, o corev1.PodLogOptions) {
	if t.collected && s.o.LogClient != nil {
		t.client = cmp.Or(s.o.LogClient(r.Context(), t.pod), t.client)
	}
	if t.client == "" {
		failMissingLog(w, fmt.Errorf("no connected Nomad client has the logs of pod %q: its client is down or gone, or "+
			"had the agent of an earlier release", t.pod.Name))
		return
	}
	log, err := s.o.Agents.Log(r.Context(), t.client, agentapi.LogRequest{
		Name: runtimespec.LogName(t.pod.Namespace, t.pod.Name, string(t.pod.UID), t.container),
		// If the container waits for a restart, --previous must show the log of its last run, as on a kubelet. For the
		// agent, that is still the current log.
		Previous: o.Previous && (t.status == nil || t.status.State.Waiting == nil || t.runs()),
		Options:  o,
	})
	if err != nil {
		code := http.StatusInternalServerError
		var answer *agents.Error
		if errors.As(err, &answer) {
			code = answer.Status
		}
		if err = fmt.Errorf("container %q in pod %q: %w", t.container, t.pod.Name, err); code == http.StatusNotFound {
			failMissingLog(w, err)
		} else {
			fail(w, code, err)
		}
		return
	}
	defer log.Close()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(http.StatusOK)
	out := &lineWriter{Writer: flushwriter.Wrap(w)}
	_, err = out.Write(nil) // kubectl logs -f waits for the response headers
	if err == nil {
		_, err = io.Copy(out, log)
	}
	if err == nil {
		return
	}
	if r.Context().Err() == nil {
		s.o.Log.Warn("sending a log failed", "namespace", t.pod.Namespace, "pod", t.pod.Name, "container", t.container,
			"error", err)
	}
	// The API server hides the abort from kubectl, so the text must show it.
	notice := string(lognotice.Aborted) + "\n"
	if o.Timestamps {
		notice = time.Now().UTC().Format(lognotice.TimeLayout) + notice
	}
	if out.inLine {
		notice = "\n" + notice
	}
	_, _ = io.WriteString(out, notice) // fails if the reader has gone
	panic(http.ErrAbortHandler)
}

// failMissingLog does not answer with 404, whose text the API server replaces by one that says that the pod is missing
// (k8s.io/apiserver/pkg/registry/generic/rest/response_checker.go).
func failMissingLog(w http.ResponseWriter, err error) {
	fail(w, http.StatusBadRequest, fmt.Errorf(`%w. See "Logs are missing" in docs/operate/troubleshooting.md`, err))
}

// lineWriter notes whether its text ends within a line.
type lineWriter struct {
	io.Writer
	inLine bool
}

func (w *lineWriter) Write(p []byte) (int, error) {
	if len(p) > 0 {
		w.inLine = p[len(p)-1] != '\n'
	}
	return w.Writer.Write(p)
}

// logsAvailable returns an error if the container has no logs. The error messages are the same as the kubelet's
// (validateContainerLogStatus in pkg/kubelet/kubelet_pods.go).
func (s *Server) logsAvailable(t *target, o *corev1.PodLogOptions) error {
	name, pod := t.container, t.pod.Name
	if o.Previous && (t.status == nil || t.status.LastTerminationState.Terminated == nil) {
		return fmt.Errorf("previous terminated container %q in pod %q not found", name, pod)
	}
	if t.runs() {
		return nil
	}
	if t.allocID == "" && t.status != nil {
		// Nomad may have removed the job of a finished pod. Take the allocation ID from the container status, so that
		// the check below does not report "waiting to start".
		for _, ended := range []*corev1.ContainerStateTerminated{
			t.status.State.Terminated, t.status.LastTerminationState.Terminated,
		} {
			if ended != nil {
				t.allocID = cmp.Or(t.allocID, translate.ContainerAlloc(ended.ContainerID))
			}
		}
	}
	if t.status == nil || t.allocID == "" {
		return fmt.Errorf("container %q in pod %q is waiting to start: %s", name, pod, waitingReason(t.status))
	}
	st := t.status.State
	if st.Terminated != nil || t.status.LastTerminationState.Terminated != nil {
		return nil
	}
	switch reason := waitingReason(t.status); reason {
	case "ErrImagePull":
		return fmt.Errorf("container %q in pod %q is waiting to start: image can't be pulled", name, pod)
	case "ImagePullBackOff":
		return fmt.Errorf("container %q in pod %q is waiting to start: trying and failing to pull image", name, pod)
	default:
		return fmt.Errorf("container %q in pod %q is waiting to start: %s", name, pod, reason)
	}
}

func waitingReason(st *corev1.ContainerStatus) string {
	if st != nil && st.State.Waiting != nil && st.State.Waiting.Reason != "" {
		return st.State.Waiting.Reason
	}
	return "ContainerCreating"
}
