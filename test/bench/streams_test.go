package bench

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var (
	streamRounds = flag.Int("stream-rounds", 3, "number of times to measure each stream and its baseline")
	streamMiB    = flag.Int("stream-mib", 32, "data to send through a call or a connection in MiB")
	streamCalls  = flag.Int("stream-calls", 20, "number of round trips to measure")
)

// Goals for streams, compared with the limit: Nomad's exec API, or the same action on the client.
const (
	streamShare = 0.9                   // of the limit's throughput
	streamAdded = 20 * time.Millisecond // to the limit's median time
)

const streamTimeout = 5 * time.Minute

// streamPod is a pod with one container, and the clients for its streams.
type streamPod struct {
	tc     *testCluster
	rest   *rest.Config
	nomad  *api.Client
	docker *client.Client // on the Nomad client
	marks  marks
	pod    *corev1.Pod
	alloc  *api.Allocation
	task   string
	// agent is the allocation of the agent.
	agent *api.Allocation
}

// startStreamPod runs a pod with one container until the benchmark ends. Requests to Nomad go through the proxy, like
// those of nomad-kubelet.
func (tc *testCluster) startStreamPod(b *testing.B, ns, name, script string) *streamPod {
	b.Helper()
	s := &streamPod{tc: tc, marks: tc.marks(b), task: translate.TaskName("c")}
	var err error
	s.rest, err = tc.RESTConfig()
	must(b, err)
	token, err := os.ReadFile(tc.ManagementTokenFile())
	must(b, err)
	s.nomad, err = api.NewClient(&api.Config{Address: tc.proxy.address, SecretID: strings.TrimSpace(string(token)),
		TLSConfig: &api.TLSConfig{}})
	must(b, err)
	s.docker, err = client.New(client.WithHost(tc.DockerHost()))
	must(b, err)
	b.Cleanup(func() { _ = s.docker.Close() })
	p := pod(name)
	s.marks.mount(p)
	p.Spec.Containers[0].Command = []string{"sh", "-c", "trap 'exit 0' TERM\n" + script}
	ctx, cancel := context.WithTimeout(b.Context(), oneTimeout)
	defer cancel()
	s.pod, err = tc.kube.CoreV1().Pods(ns).Create(ctx, p, metav1.CreateOptions{})
	must(b, err)
	_, err = tc.pods.await(ctx, []*corev1.Pod{s.pod})
	must(b, err)
	s.pod, err = tc.kube.CoreV1().Pods(ns).Get(ctx, name, metav1.GetOptions{})
	must(b, err)
	allocs, _, err := tc.nomad.Jobs().Allocations(translate.JobID(tc.ClusterID(), s.pod.UID), false,
		(&api.QueryOptions{Namespace: tc.profile.Namespace}).WithContext(ctx))
	must(b, err)
	if len(allocs) != 1 {
		b.Fatalf("pod %s has %d allocations", name, len(allocs))
	}
	// Nomad's API client does not find a node with this ID, so it connects to the configured address, which is the
	// proxy.
	s.alloc = &api.Allocation{ID: allocs[0].ID, Namespace: tc.profile.Namespace,
		NodeID: "00000000-0000-0000-0000-000000000000"}
	allocs, _, err = tc.nomad.Jobs().Allocations(agentapi.Job, false, &api.QueryOptions{Namespace: agentapi.Namespace})
	must(b, err)
	s.agent = &api.Allocation{ID: allocs[0].ID, Namespace: agentapi.Namespace, NodeID: s.alloc.NodeID}
	return s
}

// execFunc runs a command in a container. It returns an error if the command fails.
type execFunc func(ctx context.Context, argv []string, in io.Reader, out io.Writer) error

// logFunc follows a container's standard output, starting with the last line, until ctx ends.
type logFunc func(ctx context.Context) (io.ReadCloser, error)

func (s *streamPod) podLog(ctx context.Context) (io.ReadCloser, error) {
	tail := int64(1)
	return s.tc.kube.CoreV1().Pods(s.pod.Namespace).GetLogs(s.pod.Name,
		&corev1.PodLogOptions{Follow: true, TailLines: &tail}).Stream(ctx)
}

// dockerLog does the same as docker logs -f on the client.
func (s *streamPod) dockerLog(ctx context.Context) (io.ReadCloser, error) {
	log, err := s.docker.ContainerLogs(ctx, s.container(),
		client.ContainerLogsOptions{ShowStdout: true, Follow: true, Tail: "1"})
	if err != nil {
		return nil, err
	}
	r, w := io.Pipe()
	go func() {
		_, err := stdcopy.StdCopy(w, io.Discard, log)
		_ = w.CloseWithError(errors.Join(err, log.Close()))
	}()
	return r, nil
}

func (s *streamPod) container() string { return agentapi.ContainerName(s.alloc.ID, s.task) }

// dockerExec does the same as docker exec on the client.
func (s *streamPod) dockerExec(ctx context.Context, argv []string, _ io.Reader, out io.Writer) error {
	made, err := s.docker.ExecCreate(ctx, s.container(),
		client.ExecCreateOptions{Cmd: argv, AttachStdout: true, AttachStderr: true})
	if err != nil {
		return err
	}
	conn, err := s.docker.ExecAttach(ctx, made.ID, client.ExecAttachOptions{})
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := stdcopy.StdCopy(out, io.Discard, conn.Reader); err != nil {
		return err
	}
	end, err := s.docker.ExecInspect(ctx, made.ID, client.ExecInspectOptions{})
	if err == nil && end.ExitCode != 0 {
		err = fmt.Errorf("%q failed with exit code %d", argv, end.ExitCode)
	}
	return err
}

func (s *streamPod) podExec(ctx context.Context, argv []string, in io.Reader, out io.Writer) error {
	req := s.tc.kube.CoreV1().RESTClient().Get().
		Resource("pods").Namespace(s.pod.Namespace).Name(s.pod.Name).SubResource("exec").
		VersionedParams(&corev1.PodExecOptions{Container: "c", Command: argv, Stdin: in != nil, Stdout: true, Stderr: true},
			scheme.ParameterCodec)
	ex, err := remotecommand.NewWebSocketExecutor(s.rest, "GET", req.URL().String())
	if err != nil {
		return err
	}
	return ex.StreamWithContext(ctx, remotecommand.StreamOptions{Stdin: in, Stdout: out, Stderr: io.Discard})
}

// nomadExec runs the command in the task of the agent. That is the transport of all streams.
func (s *streamPod) nomadExec(ctx context.Context, argv []string, in io.Reader, out io.Writer) error {
	if in == nil {
		in = bytes.NewReader(nil)
	}
	argv = slices.Clone(argv)
	argv[len(argv)-1] = strings.ReplaceAll(argv[len(argv)-1], "/marks/", string(s.marks)+"/")
	code, err := s.nomad.Allocations().Exec(ctx, s.agent, agentapi.Task, false, argv, in, out, io.Discard, nil,
		&api.QueryOptions{Namespace: agentapi.Namespace})
	if err == nil && code != 0 {
		err = fmt.Errorf("%q failed with exit code %d", argv, code)
	}
	return err
}

// repeatChecker is a writer that accepts only text, repeated any number of times.
type repeatChecker struct {
	text []byte
	n    int64 // bytes so far
}

// Write implements [io.Writer].
func (r *repeatChecker) Write(p []byte) (int, error) {
	size := int64(len(r.text))
	for rest := p; len(rest) > 0; {
		want := r.text[r.n%size:]
		want = want[:min(len(want), len(rest))]
		if !bytes.Equal(rest[:len(want)], want) {
			at := 0
			for rest[at] == want[at] {
				at++
			}
			return 0, fmt.Errorf("at byte %d (%d times the text and %d bytes): got %.300q, want %.300q",
				r.n+int64(at), r.n/size, r.n%size+int64(at), rest[at:], want[at:])
		}
		rest = rest[len(want):]
		r.n += int64(len(want))
	}
	return len(p), nil
}

// repeatReader is a reader that returns text again and again.
type repeatReader struct {
	text []byte
	n    int64
}

// Read implements [io.Reader].
func (r *repeatReader) Read(p []byte) (int, error) {
	n := copy(p, r.text[r.n%int64(len(r.text)):])
	r.n += int64(n)
	return n, nil
}

// numberedLines returns different lines of the same length.
func numberedLines(lines, length int) []byte {
	var b bytes.Buffer
	for i := range lines {
		fmt.Fprintf(&b, "%0*d\n", length-1, i)
	}
	return b.Bytes()
}

// rate returns the throughput in MB/s.
func rate(bytes int64, took time.Duration) float64 { return float64(bytes) / 1e6 / took.Seconds() }

// rates are the throughputs and average CPU times of two sides: nomad-kubelet and the limit.
type rates struct {
	MBs [2][]float64 `json:"MBs"`
	CPU [2]cpuTimes  `json:"cpu"`
}

// alternate measures both sides alternately. measure returns how long one side took to transfer the given number of
// bytes.
func (tc *testCluster) alternate(b *testing.B, bytes int64, measure func(side int) (time.Duration, error)) (out rates) {
	b.Helper()
	out.CPU = [2]cpuTimes{{}, {}}
	for range *streamRounds {
		for i := range 2 {
			before, err := tc.cpu()
			must(b, err)
			took, err := measure(i)
			if err != nil {
				b.Fatalf("%s: %v", [2]string{"nomad-kubelet", "the limit"}[i], err)
			}
			after, err := tc.cpu()
			must(b, err)
			out.MBs[i] = append(out.MBs[i], rate(bytes, took))
			for name, s := range diff(before, after) {
				out.CPU[i][name] += s / float64(*streamRounds)
			}
		}
	}
	return out
}

// reportRates reports the throughput. Its goal is for the ratio of the medians.
func reportRates(b *testing.B, figure, limit string, r rates) {
	b.Helper()
	got, baseline := figures.Median(r.MBs[0]), figures.Median(r.MBs[1])
	share := got / baseline
	b.ReportMetric(share, "of-limit")
	report.Goal(b, figure, fmt.Sprintf("%.1f MB/s, %.2f of the limit", got, share),
		fmt.Sprintf("%s: %.1f MB/s; CPU seconds: %s; %s: %s", limit, baseline, r.CPU[0], limit, r.CPU[1]),
		fmt.Sprintf("at least %.1f of the limit", streamShare), share >= streamShare)
	report.Detail(figure, r)
}

// reportTimes reports times. Their goal is for the ratio of the medians.
func reportTimes(b *testing.B, figure, limit string, most float64, got, baseline []time.Duration) {
	b.Helper()
	times := float64(figures.Median(got)) / float64(figures.Median(baseline))
	b.ReportMetric(times, "of-limit")
	report.Goal(b, figure, fmt.Sprintf("%s, %.2f times the limit", fineSpread(got), times),
		limit+": "+fineSpread(baseline),
		fmt.Sprintf("at most %g times the limit", most), times <= most)
	report.Detail(figure+" [ms]", [2][]int64{msList(got), msList(baseline)})
}

// reportAdded reports times. Their goal is for the difference of the medians.
func reportAdded(b *testing.B, figure, limit string, got, baseline []time.Duration) {
	b.Helper()
	added := figures.Median(got) - figures.Median(baseline)
	b.ReportMetric(float64(added.Microseconds())/1000, "ms-added")
	report.Goal(b, figure, fineSpread(got), fmt.Sprintf("%s: %s; difference of the medians %.1f ms", limit,
		fineSpread(baseline), float64(added.Microseconds())/1000),
		"at most "+ms(streamAdded)+" more", added <= streamAdded)
	report.Detail(figure+" [ms]", [2][]int64{msList(got), msList(baseline)})
}

// fineSpread is like spread, but with a resolution of 0.1 ms.
func fineSpread(list []time.Duration) string {
	f := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	return fmt.Sprintf("median %.1f ms, p95 %.1f ms", f(figures.Median(list)), f(figures.Quantile(list, 0.95)))
}

func TestRepeatChecker(t *testing.T) {
	text := numberedLines(10, 8)
	if len(text) != 80 || string(text[72:]) != "0000009\n" {
		t.Errorf("got lines %q", text)
	}
	r := &repeatChecker{text: text}
	if n, err := io.CopyN(r, &repeatReader{text: text}, 250); n != 250 || err != nil {
		t.Errorf("got %d bytes, error %v, want 250 bytes", n, err)
	}
	if _, err := r.Write([]byte("x")); err == nil {
		t.Error("got no error for a wrong byte")
	}
}
