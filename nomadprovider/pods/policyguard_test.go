package pods

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/cnipolicy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// onlyInCache is a status for [fixture.policyAPI]: the policy has been deleted, and the server's cache lags.
const onlyInCache = -1

// policyAPI gives the guard an API server with a policy of Calico for all pods. The result has the status of its list.
// TestUnenforcedPolicies in test/e2e has a real one.
func (r *fixture) policyAPI() *atomic.Int64 {
	code := new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		const api = "crd.projectcalico.org/v1"
		switch req.URL.Path {
		case "/apis":
			fmt.Fprintf(w, `{"groups": [{"name": "crd.projectcalico.org", "versions": [{"groupVersion": %q, "version": "v1"}]}]}`, api)
		case "/apis/" + api:
			fmt.Fprint(w, `{"resources": [{"name": "globalnetworkpolicies", "kind": "GlobalNetworkPolicy"}]}`)
		case "/apis/" + api + "/globalnetworkpolicies":
			if code.Load() == onlyInCache {
				if req.FormValue("resourceVersion") != "0" {
					fmt.Fprint(w, "{}")
					return
				}
			} else {
				w.WriteHeader(int(code.Load()))
			}
			fmt.Fprint(w, `{"items": [{"metadata": {"name": "deny-all"}}]}`)
		default:
			fmt.Fprint(w, "{}")
		}
	}))
	r.t.Cleanup(server.Close)
	client := kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL, QPS: -1}).Discovery().RESTClient()
	g := r.starter.policies
	g.forNew, g.forRunning, g.nodes = cnipolicy.New(client), cnipolicy.New(client), []config.VirtualNode{{Name: "n"}}
	return code
}

func TestUnreadablePoliciesHoldANewPodBack(t *testing.T) {
	for code, fix := range map[int64]string{http.StatusForbidden: "upgrade the Helm chart", http.StatusBadGateway: "repair"} {
		r := newFixture(t)
		r.policyAPI().Store(code)
		pod := r.pod(nil)
		_, err := r.starter.start(t.Context(), r.unregistered(pod))
		if status := r.read(pod).Status; err == nil || status.Phase != "Pending" ||
			!strings.Contains(status.ContainerStatuses[0].State.Waiting.Message, fix) {
			t.Errorf("%d: got the error %v, and %+v", code, err, status)
		}
	}
}

func TestLaterPolicyEndsOnlyPodsOfThisRelease(t *testing.T) {
	const current = `{"driver": "docker", "network": "cni/netbridge"}`
	for _, c := range []struct {
		record string
		code   int64
		ends   bool
	}{
		{current, http.StatusOK, true}, {current, http.StatusBadGateway, false}, {current, onlyInCache, false},
		{dockerRecord, http.StatusOK, false},
	} {
		r := newFixture(t)
		r.policyAPI().Store(c.code)
		pod := r.pod(func(p *corev1.Pod) { p.Status.Phase = corev1.PodRunning })
		e := entry("running", tasks{"web": running(0, epoch)})
		e.Job.Admission = c.record
		r.jobs.Registered(pod.UID, e.Job)
		for range 2 {
			if err := r.starter.policies.sweep(t.Context()); (err != nil) != (c.code == http.StatusBadGateway) {
				t.Errorf("%+v: got the error %v", c, err)
			}
		}
		if why := r.newPass(pod, e, true).Disruption(); strings.Contains(why.Message, "deny-all") != c.ends {
			t.Errorf("%+v: got %+v", c, why)
		}
		if c.record == dockerRecord {
			r.wantEvent("Warning NetworkPolicyNotEnforced The next pod will not start. GlobalNetworkPolicy deny-all")
		}
		r.wantNoEvent()
	}
}

// Nomad would start such a job as soon as a client has room.
func TestLaterPolicyWithdrawsAWaitingJob(t *testing.T) {
	for _, record := range []string{`{"driver": "docker", "network": "bridge"}`, dockerRecord} {
		r := newFixture(t)
		r.policyAPI().Store(http.StatusOK)
		pod, e := r.pod(nil), allocs.Entry{Job: podJob(), Unplaced: "no room"}
		e.Job.Admission = record
		r.jobs.Registered(pod.UID, e.Job)
		r.must(0, r.starter.policies.sweep(t.Context()))
		r.must(0, r.placer.withdrawIfRoom(t.Context(), r.newPass(pod, e, true)))
		if !hasWithdrawal(r.read(pod)) {
			t.Errorf("%s: the job stays", record)
		}
	}
}

// The author of a pod can set the label of bursting.
func TestBurstLabelCountsOnlyWherePodsBurst(t *testing.T) {
	all, others := metav1.LabelSelector{}, metav1.LabelSelector{MatchLabels: map[string]string{"bursts": "yes"}}
	for name, c := range map[string]struct {
		namespaces, pods metav1.LabelSelector
		runs             bool
	}{"selected": {all, all, true}, "other namespaces": {others, all, false}, "other pods": {all, others, false}} {
		r := newFixture(t)
		r.policyAPI().Store(http.StatusOK)
		r.starter.policies.nodes[0].Burst = &config.Burst{
			NamespaceSelector: &c.namespaces, PodSelector: c.pods, IgnoreNetworkPolicies: true,
		}
		pod := r.pod(func(p *corev1.Pod) { p.Labels = map[string]string{caches.BurstLabel: caches.BurstAllowed} })
		if runs, _, err := r.starter.admitPolicies(t.Context(), r.unregistered(pod)); runs != c.runs || err != nil {
			t.Errorf("%s: the pod runs: %t, with the error %v", name, runs, err)
		}
	}
}
