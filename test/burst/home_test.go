package burst

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// moveBehindService moves n real pods home, while a client calls their Service without a pause.
func (s *scene) moveBehindService(n int) (calls, failures int) {
	s.deploy("app", n, 2000/n/2, webServer)
	s.kubectl("expose", "deployment/app", "--port=8080")
	s.awaitReady("app", 0, n)
	url := "http://" + s.kubectl("get", "service/app", "-o=jsonpath={.spec.clusterIP}") + ":8080/passwd"
	s.await("kube-proxy has the Service", func() bool { return proxied(s.ns + "/app") })
	s.await("the Service answers", func() bool { _, err := get(url, "", 5*time.Second); return err == nil })
	ctx, cancel := context.WithCancel(s.Context())
	var caller sync.WaitGroup
	defer caller.Wait()
	defer cancel()
	caller.Go(func() {
		for ; ctx.Err() == nil; calls++ {
			if _, err := get(url, "", 10*time.Second); err != nil {
				failures++
				s.Log(err)
			}
		}
	})
	s.free("filler")
	s.await("all pods are at home", func() bool {
		if got := s.ready("app", virtual) + s.ready("app", home); got < n-1 {
			s.Fatalf("%d of %d pods are ready: more than one pod moves at a time", got, n)
		}
		return s.ready("app", home) == n && len(s.pods("app")) == n
	})
	return // the results are complete after the deferred calls
}

// proxied reports whether kube-proxy has rules for a Service. Before that, calls would leave the machine.
func proxied(service string) bool {
	out, _ := exec.Command("nft", "list", "map", "ip", "kube-proxy", "service-ips").Output()
	return strings.Contains(string(out), service+"/")
}

// get calls a URL on a new connection. host is the Host header, or "".
func get(url, host string, timeout time.Duration) (string, error) {
	req, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	req.Host = host
	resp, err := (&http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return string(body), err
}

func TestHomeBehindService(t *testing.T) {
	s := fullScene(t)
	if calls, failures := s.moveBehindService(4); calls == 0 || failures > 0 {
		t.Errorf("%d of %d calls failed", failures, calls)
	}
	s.wantEvictions(4)
}

// All kinds of pods burst, but only the pods of the StatefulSet move back.
//
//test:lane test-burst-short
func TestNeverMoved(t *testing.T) {
	s := fullScene(t)
	s.pod("bare", 50)
	s.deploy("single", 1, 50)
	s.deploy("claim", 2, 50, s.claim("data", "nomad-host-volume"))
	s.deploy("karpenter", 2, 50, `metadata: {annotations: {karpenter.sh/do-not-disrupt: "true"}}`)
	s.deploy("unsafe", 2, 50, `metadata: {annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict: "false"}}`)
	s.apply("batch/v1", "Job", "job",
		fmt.Sprintf("spec: {parallelism: 2, template: %s}", s.template("job", 50, "spec: {restartPolicy: Never}")))
	s.workload("StatefulSet", "set", 2, 50)
	s.awaitReady("", 1, 12)
	s.free("filler")
	s.awaitReady("set", 2, 0)
	s.wantEvictions(2)
	s.awaitReady("", 2, 10)
}

// Pods move home although they never become ready on Nomad, because only the real node has their image.
func TestImageOnlyAtHome(t *testing.T) {
	const image = "localhost:1/only-at-home:1"
	s := fullScene(t)
	busybox, err := devcluster.StaticBusybox()
	s.must(err)
	s.loadImage(image, "/sleep", map[string]string{"/sleep": busybox})
	s.must(cluster.RemoveImage(t.Context(), image))
	const change = `spec: {runtimeClassName: null, containers: [{name: c, args: [1h], image: "` + image + `"}]}`
	s.deploy("app", 2, 100, change)
	s.workload("StatefulSet", "set", 2, 100, change)
	s.awaitEvent("set", "Failed", "Failed to pull image")
	s.awaitEvent("app", "Failed", "Failed to pull image")
	s.free("filler")
	s.awaitReady("", 4, 0)
}

// Another pod preempts the placeholder during the settle time. Then its node is cordoned. No pod moves.
func TestCapacityTakenDuringSettle(t *testing.T) {
	const long = 8 * time.Second
	s := fullScene(t)
	s.configure(func(n *config.VirtualNode) { n.Burst.Home.Settle.Duration = long })
	s.deploy("app", 2, 100)
	s.awaitReady("app", 0, 2)
	s.free("filler")
	s.awaitPlaceholder(home)
	s.fill("filler", 2000)
	s.awaitPlaceholder("")
	s.free("filler")
	s.awaitPlaceholder(home)
	defer s.kubectl("uncordon", home)
	s.kubectl("cordon", home)
	s.awaitPlaceholder("")
	s.wantEvictions(0)
}

// A stuck rollout has already taken one pod, so no other one moves.
func TestRollout(t *testing.T) {
	s := fullScene(t)
	s.deploy("app", 4, 100)
	s.awaitReady("app", 0, 4)
	s.deploy("app", 4, 100, "spec: {schedulerName: none}")
	s.awaitReady("app", 0, 3)
	s.free("filler")
	s.awaitPlaceholder(home)
	s.wantEvictions(0)
}

// Another pod takes the capacity just after the eviction. The replacement bursts, and the workload pauses.
func TestCapacityTakenAfterEviction(t *testing.T) {
	s := fullScene(t)
	s.deploy("app", 3, 100)
	s.awaitReady("app", 0, 3)
	resume := s.suspend(devcluster.ControllerManager)
	s.free("filler")
	s.wantEvictions(1) // no second pod moves while the first has no replacement
	s.fill("filler", 2000)
	resume()
	s.awaitEvent("app", "HomeBackOff", "1h")
	s.awaitReady("app", 0, 3)
	s.free("filler")
	s.wantEvictions(1)
}

// A placeholder cannot model a hard spread constraint. That costs one eviction, and doctor reports the workload.
func TestHardSpread(t *testing.T) {
	const spread = `spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname,
  whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: %s}}, nodeTaintsPolicy: %s}]}`
	s := newScene(t)
	s.deploy("app", 2, 100, fmt.Sprintf(spread, "app", "Ignore"))
	s.deploy("honor", 2, 100, fmt.Sprintf(spread, "honor", "Honor"))
	s.awaitEvent("app", "HomeBackOff", "")
	s.awaitReady("app", 1, 1)
	s.awaitReady("honor", 2, 0)
	s.wantEvictions(1)
	out, err := exec.Command(binDir+"/nomad-kubelet", "doctor", "--config", cluster.ConfigFile()).CombinedOutput()
	if err != nil || !strings.Contains(string(out), s.ns+"/app-") || strings.Contains(string(out), s.ns+"/honor") {
		t.Errorf("doctor: got error %v, want a warning only for app:\n%s", err, out)
	}
}

// A workload without a disruption budget stays. After a minute, it leaves the capacity to another workload.
func TestDisruptionBudget(t *testing.T) {
	s := newScene(t)
	s.fill("filler", 1900)
	s.fill("small", 100)
	s.kubectl("create", "pdb", "guarded", "--selector=app=guarded", "--min-available=2")
	s.deploy("guarded", 2, 100)
	s.deploy("other", 2, 100, `metadata: {annotations: {karpenter.sh/do-not-disrupt: "true"}}`)
	s.awaitReady("", 2, 4)
	s.free("small")
	s.awaitEvent("guarded", "HomeBlocked", "disruption budget")
	s.kubectl("annotate", "pods", "-l=app=other", "karpenter.sh/do-not-disrupt-")
	s.awaitReady("other", 1, 1)
	s.wantEvictions(1)
	if n := s.events("guarded", "HomeBlocked", ""); n < 2 || s.ready("guarded", virtual) != 2 {
		t.Errorf("got %d attempts and %d guarded pods on Nomad, want retries and 2 pods", n, s.ready("guarded", virtual))
	}
}

// nomad-kubelet is killed between all steps of the way to Nomad and back.
//
//test:lane test-burst-short
func TestKilledAtEachStep(t *testing.T) {
	s := newScene(t)
	s.fill("filler", 1800)
	s.fill("small", 200)
	defer s.restoreManifests()
	s.kubectl("patch", "clusterrole", "nomad-kubelet-burst", "--type=json", `-p=[{"op": "remove", "path": "/rules/0"}]`)
	s.deploy("app", 2, 100)
	s.await("both pods are unschedulable", func() bool { return s.events("app", "FailedScheduling", "") >= 2 })
	s.crash() // during the wait
	s.awaitEvent("app", "FailedBurst", "forbidden")
	s.kill() // between the dry run and the patch
	s.restoreManifests()
	resume := s.suspend(devcluster.Scheduler)
	s.start()
	s.awaitEvent("app", "BurstAllowed", "")
	s.kill() // after the patch, and until the binding
	resume()
	s.awaitEvent("app", "Scheduled", "to nomad")
	s.start()
	s.awaitPlaceholder("")
	s.crash() // while the jobs start, and the placeholder is pending
	s.awaitReady("app", 0, 2)
	s.free("small")
	s.awaitPlaceholder(home)
	s.crash() // during the settle time
	for moved := 1; moved <= 2; moved++ {
		s.await("a pod is evicted", func() bool { return s.ready("app", virtual) == 2-moved })
		s.kill() // after the eviction
		s.awaitReady("app", moved, 2-moved)
		s.start()
	}
	s.await("only two pods are left", func() bool { return len(s.pods("app")) == 2 && len(placeholders()) == 0 })
	s.wantCreated(4)
}

// wantCreated checks how many pods the Deployment "app" has created.
func (s *scene) wantCreated(n int) {
	s.Helper()
	if got := s.events("app", "SuccessfulCreate", ""); got != n {
		s.Errorf("%d pods were created, want %d", got, n)
	}
}

func TestTwoLeaders(t *testing.T) {
	s := fullScene(t)
	file := filepath.Join(t.TempDir(), "config.yaml")
	s.writeConfig(file, func(c *config.Config) { c.Kubelet.Address = "127.0.0.1" })
	second := exec.Command(binDir+"/nomad-kubelet", "run", "--config", file)
	s.must(second.Start())
	defer func() {
		s.must(second.Process.Kill())
		if err := second.Wait(); second.ProcessState.Exited() {
			t.Errorf("the second leader ended too early: %v", err)
		}
	}()
	s.deploy("app", 3, 100)
	s.awaitReady("app", 0, 3)
	s.awaitPlaceholder("")
	if n := s.events("app", "BurstAllowed", ""); n != 3 {
		t.Errorf("got %d patches, want 3", n)
	}
	s.free("filler")
	s.awaitReady("app", 3, 0)
	s.wantCreated(6)
}
