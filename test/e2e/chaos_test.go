package e2e

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// TestChaos stops components while pods run. No pod may be lost or run twice, and no outage may restart a container. As
// in production, the Nomad server and the Nomad client are separate agents, and containers keep running without them.
//
// If a Nomad client is killed while containers start or end, Nomad itself loses their networks or exit codes
// (docs/operate/clients.md, "Stop Nomad clients gracefully"). So the test first stops the client gracefully, and kills
// it only when no container starts or ends any more.
//
//test:lane e2e-fleet
func TestChaos(t *testing.T) {
	t.Parallel()
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.CacheDir, o.SplitNomad = false, "", true
		o.Configure = allowDiaries
		// The server can panic when the client is killed. After its start, it would wait five minutes for a heartbeat.
		o.ExtraNomadHCL = "server {\n failover_heartbeat_ttl = \"60s\"\n}"
	})
	h.restartServerAfterPanic(t)
	t.Run("restarts without nomad-kubelet", h.testRestartsWithoutNomadKubelet)
	r := newRand(t)
	for range envNumber(t, "E2E_CHAOS", 1) {
		if !t.Run("round", func(t *testing.T) { h.chaosRound(t, r) }) {
			return // what is left of a failed round would disturb the next one
		}
	}
}

// restartServerAfterPanic does what docs/operate/lost-clients.md expects of systemd. A server of Nomad 1.6.3 can panic
// when an exec session breaks (hashicorp/nomad#19932). For the pods, that is one more outage. Any other crash still
// fails the test.
func (h *testCluster) restartServerAfterPanic(t *testing.T) {
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for handled := 0; t.Context().Err() == nil; pause(t, 250*time.Millisecond) {
			if h.Running(devcluster.Nomad) {
				continue
			}
			log, _ := os.ReadFile(h.LogFile(devcluster.Nomad))
			if n := strings.Count(string(log), "panic: concurrent write to websocket connection"); n > handled {
				handled = n
				logTime(t, "Nomad's server has panicked, and was started again: %v", h.Start(t.Context(), devcluster.Nomad))
			}
		}
	}()
}

// chaosRound creates pods, stops components, and checks the pods.
func (h *testCluster) chaosRound(t *testing.T, r *rand.Rand) {
	ns := namespace(t, h.kube)
	w := watchInvariants(t, h.kube, ns)
	s := createRandomPods(t, h, ns, r, int(envNumber(t, "E2E_PODS", 8)), true)
	steady := createSteadyPods(t, h, ns, r)
	pods := slices.Concat(s.pods, steady.pods)
	h.stopComponents(t, r, 1, devcluster.NomadKubelet, devcluster.Nomad, devcluster.APIServer)
	h.awaitNetworks(t, pods)
	logTime(t, "all pods have a network")
	s.start(t)
	h.stopComponents(t, r, 4, devcluster.NomadKubelet, devcluster.Nomad, devcluster.NomadClient, devcluster.APIServer)
	t.Run("random", func(t *testing.T) { s.verify(t, h, 180*time.Second) })
	t.Run("steady", func(t *testing.T) { steady.verify(t, h, 60*time.Second) })
	h.awaitTaskStates(t, pods)
	logTime(t, "Nomad has saved the state of all tasks")
	t.Run("client killed", func(t *testing.T) { h.killClient(t, steady) })
	// The pods must not have changed.
	t.Run("random again", func(t *testing.T) { s.verify(t, h, 60*time.Second) })
	t.Run("steady again", func(t *testing.T) { steady.verify(t, h, 60*time.Second) })
	w.verify(t)
	for _, p := range pods {
		h.checkAllocation(t, p)
	}
	logTime(t, "deleting the pods")
	for _, p := range pods {
		remove(t, h.kube, p, nil)
	}
	for _, p := range pods {
		awaitGone(t, h.kube, p, 30*time.Second)
		awaitNoJob(t, h.nomad, jobID(h.Cluster, p), 30*time.Second)
	}
}

// stopComponents stops components for a random time and starts them again, until there were enough outages. Usually it
// stops one component at a time, sometimes two. It stops each component once before it stops one again.
func (h *testCluster) stopComponents(t *testing.T, r *rand.Rand, outages int, components ...string) {
	t.Helper()
	var next []string
	for outages > 0 {
		if len(next) == 0 {
			next = slices.Clone(components)
			r.Shuffle(len(next), func(i, j int) { next[i], next[j] = next[j], next[i] })
		}
		n := 1
		if r.IntN(4) == 0 {
			n = min(2, outages, len(next))
		}
		if r.IntN(2) == 0 {
			logTime(t, "killing nomad-kubelet's agent")
			if err := h.KillAgent(); err != nil {
				t.Log(err) // Nomad is about to restart it
			}
		}
		var g errgroup.Group
		for _, name := range next[:n] {
			downtime := randomDuration(r, 2*time.Second)
			logTime(t, "stopping %s for %s", name, downtime)
			if name == devcluster.NomadClient {
				h.stopGracefully(t, name)
			} else {
				h.kill(t, name)
			}
			g.Go(func() error {
				pause(t, downtime)
				return h.Start(t.Context(), name)
			})
		}
		if err := g.Wait(); err != nil {
			t.Fatal(err)
		}
		next, outages = next[n:], outages-n
		pause(t, randomDuration(r, 2*time.Second))
	}
}

// logTime logs a message with the current time, so that it can be compared with the logs of the components.
func logTime(t *testing.T, format string, args ...any) {
	t.Helper()
	t.Log(time.Now().UTC().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// stopGracefully stops a component with SIGTERM. [devcluster.Cluster.Stop] would kill it after a time limit.
func (h *testCluster) stopGracefully(t *testing.T, name string) {
	t.Helper()
	if err := h.Signal(name, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	eventually(t, 60*time.Second, name+" has stopped", func() error {
		if h.Running(name) {
			return errors.New("still running")
		}
		return nil
	})
}

// awaitNetworks waits until Nomad has created the network of each pod. A pod fails if the Nomad client stops before.
func (h *testCluster) awaitNetworks(t *testing.T, pods []*corev1.Pod) {
	t.Helper()
	for _, p := range pods {
		eventually(t, 120*time.Second, "pod "+p.Name+" has a network", func() error {
			a, err := h.allocation(p)
			if err == nil && a.NetworkStatus == nil {
				err = errors.New("allocation " + a.ID + " has no network")
			}
			return err
		})
	}
}

// awaitTaskStates waits until Nomad has saved the state of each task that has ended. Until then, the last event of the
// task is its end, but its state is not "dead".
func (h *testCluster) awaitTaskStates(t *testing.T, pods []*corev1.Pod) {
	t.Helper()
	for _, p := range pods {
		eventually(t, 30*time.Second, "Nomad has saved the task states of pod "+p.Name, func() error {
			a, err := h.allocation(p)
			if err != nil {
				return err
			}
			for name, task := range a.TaskStates {
				n := len(task.Events)
				if n > 0 && task.Events[n-1].Type == api.TaskTerminated && task.State != "dead" {
					return fmt.Errorf("task %s has ended, but its state is %s", name, task.State)
				}
			}
			return nil
		})
	}
}

// allocation returns the allocation of a pod. It returns an error if there is not exactly one.
func (h *testCluster) allocation(p *corev1.Pod) (*api.Allocation, error) {
	stubs, _, err := h.nomad.Jobs().Allocations(jobID(h.Cluster, p), true, nil)
	if err != nil {
		return nil, err
	}
	if len(stubs) != 1 {
		return nil, fmt.Errorf("got %d allocations, want 1", len(stubs))
	}
	a, _, err := h.nomad.Allocations().Info(stubs[0].ID, nil)
	return a, err
}

// killClient kills the Nomad client, and restarts it when the Nomad servers have missed its heartbeats. Meanwhile its
// pods are not ready, and do not get changes of their ConfigMaps.
func (h *testCluster) killClient(t *testing.T, s *steadyPods) {
	t.Helper()
	p := s.pods[0]
	// The new nomad-kubelet gets no report from the client's agent. It must still notice that the client is down.
	h.kill(t, devcluster.NomadKubelet)
	h.kill(t, devcluster.NomadClient)
	h.start(t, devcluster.NomadKubelet)
	await(t, h.kube, p, 90*time.Second, "reported as disconnected", func(p *corev1.Pod) bool {
		return conditionOf(p, corev1.PodReady).Reason == "NomadClientDisconnected"
	})
	s.updateConfigMap(t, h)
	h.start(t, devcluster.NomadClient)
	await(t, h.kube, p, 60*time.Second, "ready", ready)
}

// randomDuration returns a duration below limit, in one of five cases below 5*limit. Some outages must be longer than
// the Lease of nomad-kubelet, because a new process becomes leader only when the Lease has expired.
func randomDuration(r *rand.Rand, limit time.Duration) time.Duration {
	if r.IntN(5) == 0 {
		limit *= 5
	}
	return time.Duration(r.Int64N(int64(limit)))
}

// pause waits, unless the test ends before.
func pause(t *testing.T, d time.Duration) {
	select {
	case <-time.After(d):
	case <-t.Context().Done():
	}
}

// checkAllocation checks that the pod has exactly one allocation, and that its status has the ID of this allocation.
func (h *testCluster) checkAllocation(t *testing.T, p *corev1.Pod) {
	t.Helper()
	a, err := h.allocation(p)
	if err != nil {
		t.Errorf("pod %s: %v", p.Name, err)
		return
	}
	got, err := h.kube.CoreV1().Pods(p.Namespace).Get(t.Context(), p.Name, metav1.GetOptions{})
	if err != nil || got.UID != p.UID {
		t.Errorf("pod %s: got UID %s, want %s (error: %v)", p.Name, got.UID, p.UID, err)
		return
	}
	if id := translate.AllocID(&got.Status); id != a.ID {
		t.Errorf("pod %s: the status has allocation %q, Nomad has %s", p.Name, id, a.ID)
	}
}

// steadyPods are pods of several kinds. Their main containers never end, and must not restart.
type steadyPods struct {
	pods []*corev1.Pod
	dirs []string
	// want is what the containers write to their diary, as [sortedWords], by kind of pod.
	want map[string]string
}

// steadyKinds has an option for each kind of pod. The pods have the names of their kinds.
var steadyKinds = map[string]option{
	"sidecar": func(p *corev1.Pod) {
		side := container("side", steadyScript("side"))
		side.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
		p.Spec.InitContainers = []corev1.Container{container("init", "echo init >> /diary/log"), side}
	},
	// One failure would restart the container, but a probe that an outage prevents has not failed.
	"probes": func(p *corev1.Pod) {
		c := &p.Spec.Containers[0]
		probe := everySecond(execProbe("true"))
		c.StartupProbe, c.LivenessProbe, c.ReadinessProbe = probe, probe, probe
	},
	"web": func(p *corev1.Pod) {
		c := &p.Spec.Containers[0]
		c.Command[2] = "mkdir /www; echo ok > /www/ok; httpd -p 8080 -h /www; " + c.Command[2]
		get := corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/ok", Port: intstr.FromInt32(8080)}}
		c.LivenessProbe, c.ReadinessProbe = everySecond(get), everySecond(get)
		c.LivenessProbe.InitialDelaySeconds = 5
	},
	"config": func(p *corev1.Pod) {
		p.Spec.Volumes = append(p.Spec.Volumes, configMapVolume("conf"))
		c := &p.Spec.Containers[0]
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "conf", MountPath: "/conf"})
		// The container writes the value to the diary when it starts, and after each change.
		c.Command[2] = `echo c >> /diary/log; trap 'exit 0' TERM; while :; do v=$(cat /conf/v); ` +
			`[ "$v" = "$had" ] || echo "$v" >> /diary/log; had=$v; sleep 0.2; done`
	},
	"log": func(p *corev1.Pod) {
		p.Spec.Containers[0].Command[2] = "echo c >> /diary/log; trap 'exit 0' TERM; " +
			"i=0; while :; do echo $i; i=$((i+1)); sleep 0.1; done"
	},
	"hook": func(p *corev1.Pod) {
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: execHook("echo post >> /diary/log; sleep 1")}
	},
}

// steadyScript writes a name to the diary, and does not end.
func steadyScript(name string) string {
	return fmt.Sprintf("echo %s >> /diary/log; %s", name, idle)
}

func createSteadyPods(t *testing.T, h *testCluster, ns string, r *rand.Rand) *steadyPods {
	t.Helper()
	_, err := h.kube.CoreV1().ConfigMaps(ns).Create(t.Context(), steadyConfig("one"), metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s := &steadyPods{want: map[string]string{
		"sidecar": "c init side", "probes": "c", "web": "c", "config": "c one", "log": "c", "hook": "c post",
	}}
	for _, kind := range slices.Sorted(maps.Keys(steadyKinds)) {
		dir, mount := diary(t)
		p := pod(kind, steadyScript("c"), restart(randomPolicy(r)), steadyKinds[kind], mount)
		s.pods, s.dirs = append(s.pods, create(t, h.kube, ns, p)), append(s.dirs, dir)
	}
	return s
}

// steadyConfig returns the ConfigMap of the pod "config".
func steadyConfig(v string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "conf"}, Data: map[string]string{"v": v}}
}

// updateConfigMap changes the ConfigMap of the pod "config". The pod must have written the first value to its diary
// before.
func (s *steadyPods) updateConfigMap(t *testing.T, h *testCluster) {
	t.Helper()
	configMaps := h.kube.CoreV1().ConfigMaps(s.pods[0].Namespace)
	if _, err := configMaps.Update(t.Context(), steadyConfig("two"), metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	s.want["config"] = "c one two"
}

func (s *steadyPods) verify(t *testing.T, h *testCluster, limit time.Duration) {
	t.Helper()
	for i, p := range s.pods {
		t.Run(p.Name, func(t *testing.T) {
			got := await(t, h.kube, p, limit, "ready", ready)
			for _, st := range containerStatuses(got) {
				if st.RestartCount != 0 || st.LastTerminationState.Terminated != nil {
					t.Errorf("container %s has restarted:\n%s", st.Name, describe(got))
				}
			}
			if p.Name == "log" {
				// After its restart, nomad-kubelet serves logs only when it has become the leader.
				got := ""
				eventually(t, limit, "the log is readable", func() error {
					data, err := h.kube.CoreV1().Pods(p.Namespace).GetLogs(p.Name, &corev1.PodLogOptions{}).DoRaw(t.Context())
					got = string(data)
					return err
				})
				if want := numbers(strings.Count(got, "\n")); got == "" || got != want {
					t.Errorf("the log has %d bytes, want %d bytes with the numbers of its lines", len(got), len(want))
				}
			}
			want := s.want[p.Name]
			eventually(t, limit, fmt.Sprintf("the diary has %q", want), func() error {
				data, err := os.ReadFile(filepath.Join(s.dirs[i], "log"))
				if got := sortedWords(string(data), "post"); err == nil && got != want {
					err = fmt.Errorf("got %q", got)
				}
				return err
			})
		})
	}
}

// sortedWords returns the words of a text in sorted order. The word hook appears only once, because hooks run at least
// once.
func sortedWords(text, hook string) string {
	all := slices.Sorted(slices.Values(strings.Fields(text)))
	for i := len(all) - 1; i > 0; i-- {
		if all[i] == hook && all[i-1] == hook {
			all = slices.Delete(all, i, i+1)
		}
	}
	return strings.Join(all, " ")
}
