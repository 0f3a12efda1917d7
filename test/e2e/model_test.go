package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// containerPlan has the exit codes of a container's runs. After these, it runs without end.
type containerPlan struct {
	name      string
	exitCodes []int
}

// randomPod is a random pod, and its state as the kubelet's rules predict it. It is a model of pkg/kubelet/kuberuntime
// (computePodActions) and kubelet_pods.go (getPhase).
type randomPod struct {
	policy corev1.RestartPolicy
	// waits makes the containers wait for [randomPods.start].
	waits      bool
	inits      []containerPlan
	mains      []containerPlan
	phase      corev1.PodPhase
	containers map[string]outcome
}

// outcome is the predicted last state of a container. runs is 0 if it never starts.
type outcome struct {
	running bool
	code    int
	runs    int
}

func randomPolicy(r *rand.Rand) corev1.RestartPolicy {
	return []corev1.RestartPolicy{
		corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever,
	}[r.IntN(3)]
}

// newRandomPod returns a pod whose containers restart at most twice. The kubelet's back-off would delay a third restart
// by 20 s.
func newRandomPod(r *rand.Rand) randomPod {
	p := randomPod{policy: randomPolicy(r), containers: map[string]outcome{}}
	codes := func(most int) (out []int) {
		for range r.IntN(most + 1) {
			out = append(out, []int{0, 1, 42}[r.IntN(3)])
		}
		return out
	}
	for i := range r.IntN(3) {
		// An init container succeeds in its first or second run.
		c := codes(1)
		if len(c) == 0 || c[0] != 0 {
			c = append(c, 0)
		}
		p.inits = append(p.inits, containerPlan{fmt.Sprintf("i%d", i), c})
	}
	for i := range 1 + r.IntN(3) {
		p.mains = append(p.mains, containerPlan{fmt.Sprintf("m%d", i), codes(2)})
	}
	p.predict()
	return p
}

// run returns the outcome of a container. restarts reports whether it restarts after an exit code.
func (c containerPlan) run(restarts func(code int) bool) outcome {
	for i, code := range c.exitCodes {
		if !restarts(code) {
			return outcome{code: code, runs: i + 1}
		}
	}
	return outcome{running: true, runs: len(c.exitCodes) + 1}
}

func (p *randomPod) predict() {
	for _, c := range p.inits {
		// For init containers, Always means OnFailure.
		o := c.run(func(code int) bool { return code != 0 && p.policy != corev1.RestartPolicyNever })
		p.containers[c.name] = o
		if o.code != 0 {
			p.phase = corev1.PodFailed
			return
		}
	}
	running, failed := false, false
	for _, c := range p.mains {
		o := c.run(func(code int) bool {
			return p.policy == corev1.RestartPolicyAlways || p.policy == corev1.RestartPolicyOnFailure && code != 0
		})
		p.containers[c.name] = o
		running, failed = running || o.running, failed || o.code != 0
	}
	switch {
	case running:
		p.phase = corev1.PodRunning
	case failed:
		p.phase = corev1.PodFailed
	default:
		p.phase = corev1.PodSucceeded
	}
}

// script returns a shell script that counts its runs in the diary, and then exits as planned.
func (c containerPlan) script(waits bool) string {
	var cases strings.Builder
	for i, code := range c.exitCodes {
		fmt.Fprintf(&cases, "%d) sleep 0.3; exit %d;; ", i, code)
	}
	wait := ""
	if waits {
		wait = untilLetGo
	}
	return wait + fmt.Sprintf(
		`f=/diary/%s; n=$(cat $f 2>/dev/null || echo 0); echo $((n+1)) > $f; case $n in %s*) %s;; esac`,
		c.name, cases.String(), idle)
}

func (p *randomPod) pod(name string, mount option) *corev1.Pod {
	return pod(name, "", restart(p.policy), func(out *corev1.Pod) {
		out.Spec.Containers = nil
		for _, c := range p.inits {
			out.Spec.InitContainers = append(out.Spec.InitContainers, container(c.name, c.script(p.waits)))
		}
		for _, c := range p.mains {
			out.Spec.Containers = append(out.Spec.Containers, container(c.name, c.script(p.waits)))
		}
	}, mount)
}

func (p *randomPod) plans() []containerPlan { return slices.Concat(p.inits, p.mains) }

func (p *randomPod) String() string {
	return fmt.Sprintf("%s init %v main %v waits %v", p.policy, p.inits, p.mains, p.waits)
}

// checkStatus returns an error if the status of the pod differs from the prediction.
func (p *randomPod) checkStatus(pod *corev1.Pod) error {
	var all []error
	add := func(format string, args ...any) { all = append(all, fmt.Errorf(format, args...)) }
	if pod.Status.Phase != p.phase {
		add("phase %s, want %s", pod.Status.Phase, p.phase)
	}
	for _, c := range p.plans() {
		want, ok := p.containers[c.name]
		if !ok {
			continue // it never starts
		}
		st := status(pod, c.name)
		switch t := st.State.Terminated; {
		case want.running != (st.State.Running != nil):
			add("container %s: running %v, want %v", c.name, !want.running, want.running)
		case !want.running && (t == nil || int(t.ExitCode) != want.code):
			add("container %s: state %s, want exit code %d", c.name, st.State.String(), want.code)
		}
		if int(st.RestartCount) != want.runs-1 {
			add("container %s: restartCount %d, want %d", c.name, st.RestartCount, want.runs-1)
		}
	}
	return errors.Join(all...)
}

// checkRuns returns an error if the runs in the diary differ from the prediction.
func (p *randomPod) checkRuns(dir string) error {
	var all []error
	for _, c := range p.plans() {
		got := 0
		// Without a file, the container has not started. The file is empty while the container writes it.
		if data, err := os.ReadFile(filepath.Join(dir, c.name)); err == nil {
			if got, err = strconv.Atoi(strings.TrimSpace(string(data))); err != nil {
				all = append(all, err)
			}
		}
		if want := p.containers[c.name].runs; got != want {
			all = append(all, fmt.Errorf("container %s: %d runs, want %d", c.name, got, want))
		}
	}
	return errors.Join(all...)
}

// verify waits until the status of the pod is as predicted, and then checks how often the containers really ran.
func (p *randomPod) verify(t *testing.T, h *testCluster, pod *corev1.Pod, dir string, limit time.Duration) {
	t.Helper()
	var diff error
	defer func() {
		if diff != nil {
			t.Errorf("pod %s (%s) differs from the prediction:\n%v\nin its diary:\n%v",
				pod.Name, p, diff, p.checkRuns(dir))
		}
	}()
	await(t, h.kube, pod, limit, "as predicted", func(got *corev1.Pod) bool {
		diff = p.checkStatus(got)
		return diff == nil
	})
	// On a busy machine, a container that runs may not have written to the diary yet.
	eventually(t, 30*time.Second, fmt.Sprintf("the containers of pod %s (%s) ran as often as predicted", pod.Name, p),
		func() error { return p.checkRuns(dir) })
}

// randomPods are random pods that run at the same time.
type randomPods struct {
	models []randomPod
	pods   []*corev1.Pod
	dirs   []string
}

// createRandomPods creates n pods. With wait, every second pod waits for [randomPods.start].
func createRandomPods(t *testing.T, h *testCluster, ns string, r *rand.Rand, n int, wait bool) *randomPods {
	t.Helper()
	s := &randomPods{}
	for i := range n {
		p := newRandomPod(r)
		p.waits = wait && i%2 == 1
		dir, mount := diary(t)
		s.models, s.dirs = append(s.models, p), append(s.dirs, dir)
		s.pods = append(s.pods, create(t, h.kube, ns, p.pod(fmt.Sprintf("random-%d", i), mount)))
	}
	return s
}

// start starts the containers that wait.
func (s *randomPods) start(t *testing.T) {
	t.Helper()
	for _, dir := range s.dirs {
		letGo(t, dir)
	}
}

// verify compares all pods with their predictions. limit applies to all pods together.
func (s *randomPods) verify(t *testing.T, h *testCluster, limit time.Duration) {
	t.Helper()
	end := time.Now().Add(limit)
	for i := range s.models {
		left := max(time.Until(end), 10*time.Second)
		t.Run(s.pods[i].Name, func(t *testing.T) { s.models[i].verify(t, h, s.pods[i], s.dirs[i], left) })
	}
}

// newRand returns random numbers from a fixed seed, so that a failure can be repeated. E2E_SEED selects another seed.
func newRand(t *testing.T) *rand.Rand {
	t.Helper()
	n := envNumber(t, "E2E_SEED", 20261125)
	t.Logf("seed %d", n)
	return rand.New(rand.NewPCG(n, 0))
}

// envNumber returns the number in an environment variable, or the default if it is not set.
func envNumber(t *testing.T, name string, byDefault uint64) uint64 {
	t.Helper()
	s := os.Getenv(name)
	if s == "" {
		return byDefault
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		t.Fatal(name+":", err)
	}
	return n
}

// Random pods with random exit codes get the state that a model of the kubelet's rules predicts, and their containers
// run as often as predicted.
func TestRandomPods(t *testing.T) {
	t.Parallel()
	h := &testCluster{Cluster: cluster, kube: kube, nomad: nomad}
	ns := namespace(t, kube)
	w := watchInvariants(t, kube, ns)
	createRandomPods(t, h, ns, newRand(t), 14, false).verify(t, h, 300*time.Second)
	w.verify(t)
}
