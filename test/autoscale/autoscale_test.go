package autoscale

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/scalelab"
)

const doctor = `nomad-kubelet doctor --config $CONFIG`

func TestPool(t *testing.T)          { t.Parallel(); up(t, false).test() }
func TestNodePerClient(t *testing.T) { t.Parallel(); up(t, true).test() }

func (l *lab) test() {
	defer func() {
		if l.TB.Failed() {
			l.expect("nomad node status; kubectl get nodes,pv,pvc; kubectl describe pods", "")
		}
	}()
	l.expect(doctor+" >$CONFIG.out; grep clients $CONFIG.out", "adds them on demand")
	l.expect(`sed /tokenFile/d $CONFIG >$CONFIG.admin; `+doctor+".admin | grep nomad-autoscaler", "ok .*reads all jobs")
	l.testOversized()
	l.testSandbox()
	l.testJobs()
	l.testClaim()
}

func (l *lab) testOversized() {
	l.Create(scalelab.Pod(100, scalelab.MemoryMB+1))
	l.expect("kubectl get events --field-selector reason=NoClientWanted", "needs more memory")
	l.hold(0, 8*time.Second)
	l.DeletePods()
}

// testSandbox needs an empty pool. The class selects a label that follows the clients.
func (l *lab) testSandbox() {
	pod := scalelab.Pod(100, 256)
	pod.Spec.RuntimeClassName = new("nomad-sandbox")
	l.Run(pod)
	l.DeletePods()
	l.reach(0)
}

func (l *lab) testJobs() {
	ctx := l.TB.Context()
	l.expect("kubectl create namespace jobs; kubectl label namespace jobs nomad-kubelet.io/run=always", "")
	l.expect("kubectl -n jobs apply -f testdata/job.yaml", "")
	l.expect("kubectl -n jobs get events --field-selector reason=ClientWanted", "(?s)is wanted.*is wanted")
	l.expect("kubectl -n jobs get pods", "(?s)Running.*Running")
	l.reach(2)

	l.Must(l.Kill(ctx, devcluster.NomadKubelet))
	l.Must(l.Spawn(devcluster.NomadKubelet, l.bin+"/nomad-kubelet", "run", "--config", l.ConfigFile()))
	l.hold(2, devcluster.LeaseDuration+6*time.Second)
	l.reach(2)

	// Even empty clients stay while the Autoscaler has no number.
	l.Must(l.Kill(ctx, "prometheus"))
	l.expect("for p in $(kubectl -n jobs get pods -o name); do kubectl -n jobs exec $p -- touch /tmp/end; done", "")
	l.expect("kubectl -n jobs get job work", "2/2")
	l.Await("no client is wanted", func() bool { return l.Gauge("wanted") == 0 })
	l.testPacking()
	l.testDrainBeforeClaim()
	l.Must(l.Stop(ctx, devcluster.NomadKubelet))
	l.startPrometheus()
	l.hold(2, 10*time.Second)
	l.Must(l.Spawn(devcluster.NomadKubelet, l.bin+"/nomad-kubelet", "run", "--config", l.ConfigFile()))
	l.reach(0)
}

// testPacking needs two empty clients.
func (l *lab) testPacking() {
	hosts := func(selector string) string {
		return "kubectl get pods -l '" + selector +
			`' -o jsonpath='{range .items[*]}{.status.hostIP}{"\n"}{end}' | sort -u | grep -c .`
	}
	l.Run(scalelab.Pod(100, 100))
	l.expect("kubectl get nodes -o jsonpath='{..taints[*].key}' | grep -o /empty | wc -l", `^[01]\n`)
	l.Run(scalelab.Pod(100, 100), scalelab.Pod(100, 100))
	l.expect(hosts(""), `^1\n`)
	l.DeletePods()
	if l.nodePerClient {
		// The taint of an empty Node outweighs the spreading.
		for _, name := range strings.Fields(l.expect("kubectl get nodes -o jsonpath={.items[*].metadata.name}", "")) {
			pod := scalelab.Pod(100, 100)
			pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: name}
			l.Run(pod)
		}
		l.expect("kubectl get nodes -o jsonpath='{..taints[*].key}' | grep -o /empty | wc -l", `^0\n`)
	}
	l.expect("kubectl create deployment web --image busybox:1.36 --replicas 4 -- sh -c 'trap exit TERM; sleep 1d & wait'", "")
	l.expect("kubectl rollout status deployment/web --timeout 1m >/dev/null; "+hosts("app=web"), `^2\n`)
	l.expect("kubectl delete deployment web --cascade=foreground", "")
	l.DeletePods()
}

func claimUser() *corev1.Pod {
	pod := scalelab.Pod(100, 500)
	pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
	}}}
	return pod
}

// testDrainBeforeClaim needs two empty clients. It drains the one that a claim has chosen, as the Autoscaler does if it
// has found that client empty just before.
func (l *lab) testDrainBeforeClaim() {
	l.expect("kubectl apply -f testdata/claim.yaml", "")
	pod, chosen := l.Create(claimUser()), ""
	l.Await("an idle job is placed", func() bool {
		list, _, err := l.Nomad.Allocations().List(
			&api.QueryOptions{Namespace: api.AllNamespacesNamespace, Filter: `JobID contains "-keep-"`})
		if l.Must(err); len(list) > 0 {
			chosen = list[0].NodeID
		}
		return chosen != ""
	})
	_, err := l.Nomad.Nodes().UpdateDrain(chosen, &api.DrainSpec{IgnoreSystemJobs: true}, false, nil)
	l.Must(err)
	l.expect("kubectl get pod "+pod.Name, "Running")
	if volume := l.expect("kubectl get pv -o jsonpath={..volumeAttributes}", "client"); strings.Contains(volume, chosen) {
		l.TB.Errorf("the claim is on the drained client: %s", volume)
	}
	l.DeletePods()
	l.expect("kubectl delete pvc data; nomad node drain -disable -yes "+chosen, "")
	l.Await("the idle jobs have ended", func() bool { return l.Gauge("wanted") == 0 })
}

func (l *lab) testClaim() {
	// This pod bursts, and fills the first client. So the claim must go to a second one.
	filler := scalelab.Pod(100, 1000)
	filler.Spec.Tolerations = nil
	l.Run(filler)
	// A size that the pod never gets must not use up the limits.
	l.expect("kubectl patch pod "+filler.Name+` --subresource resize --type json \
		-p '[{"op": "replace", "path": "/spec/containers/0/resources/requests/cpu", "value": "100"}]'`, "")
	l.expect("kubectl get pod "+filler.Name+" -o jsonpath='{.status.conditions}'", "Infeasible")
	l.expect("kubectl apply -f testdata/claim.yaml", "")
	use := func(script, want string) {
		pod := claimUser()
		l.Run(pod)
		l.expect("kubectl exec "+pod.Name+" -- sh -c '"+script+"'", want)
		l.DeletePods()
	}
	use("echo precious >/data/file", "")
	l.reach(1)
	l.testMove()

	// A drain ends the idle job. Until that is back, the Autoscaler must have no reason to choose a client.
	client := l.expect("nomad node status -quiet", `^\S+\n$`)
	l.Run(scalelab.Pod(100, 1000), scalelab.Pod(100, 1000))
	l.expect("timeout 30 nomad node drain -enable -yes "+client, "Drain complete")
	l.DeletePods()
	l.expect(doctor+" | grep shrink", "is ineligible")
	l.hold(2, 15*time.Second)
	l.expect("nomad node eligibility -enable "+client, "")
	use("cat /data/file", "precious") // arrives before the agent
	l.reach(1)
	l.expect(doctor+" | grep -A1 'kept by\\|room for'", "(?s)ok +kept by +claim default/data.*move.*ok +room.*1280Mi")

	// From here on, the Autoscaler wants no client. Only the state in Nomad protects the data.
	l.expect(`sed -i '/clients_wanted/s/"max(/"0 * max(/' `+l.Dir()+"/policies/scaling.hcl", "")
	l.Must(l.Stop(l.TB.Context(), "autoscaler")) // a reload keeps the old query
	l.startAutoscaler()
	attempts := "$(grep -c 'skipped node with non-terminal' " + l.LogFile("autoscaler") + ")"
	l.expect("before="+attempts+"; sleep 3; test "+attempts+" -gt $before", "")
	l.hold(1, 6*time.Second)

	// A retained volume keeps its client without a claim.
	const policy = `kubectl patch $(kubectl get pv -o name) -p '{"spec": {"persistentVolumeReclaimPolicy": "%s"}}'`
	l.expect(fmt.Sprintf(policy, "Retain")+"; kubectl delete pvc data", "")
	l.expect(doctor+" | grep 'kept by'", "ok +kept by +PersistentVolume")
	l.hold(1, 6*time.Second)
	l.expect(fmt.Sprintf(policy, "Delete"), "")
	l.reach(0)
}

// testMove frees the only client, which has an unused claim, as doctor advises.
func (l *lab) testMove() {
	old := l.On()[0]
	l.Run(scalelab.Pod(100, 1000), scalelab.Pod(100, 1000))
	l.reach(2)
	l.expect("nomad-kubelet volume move --apply --from "+old, "Done")
	l.DeletePods()
	if l.reach(1); l.On()[0] == old {
		l.TB.Fatalf("the Autoscaler has kept %s, and removed the client with the data", old)
	}
}
