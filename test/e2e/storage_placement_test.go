package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/feasible"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A volume on another client would keep its pod from ever starting.
//
//test:lane e2e-storage
func TestStorageFollowsConstraints(t *testing.T) {
	s := newStorage(t)
	w := s.writers(t)
	defer s.describeIfFailed(t, w.ns)
	start := func(name, claim string, where option) *corev1.Pod {
		return create(t, kube, w.ns, pod(name, obedient, mountClaim(claim), where))
	}
	notOn := func(client string) option {
		return func(p *corev1.Pod) {
			metav1.SetMetaDataAnnotation(&p.ObjectMeta, translate.AnnotationConstraints,
				fmt.Sprintf(`[{attribute: "${node.unique.id}", operator: "!=", value: %q}]`, s.clientID(t, client)))
		}
	}
	expect := func(p *corev1.Pod, client string) {
		t.Helper()
		if p = w.ready(p); clientOf(p) != client {
			t.Errorf("pod %s runs on %s, want %s", p.Name, clientOf(p), client)
		}
	}

	w.localClaim("waiting", corev1.ReadWriteOnce)
	start("mistyped", "waiting", onClient("nowhere"))
	claim, err := kube.CoreV1().PersistentVolumeClaims(w.ns).Get(t.Context(), "waiting", metav1.GetOptions{})
	must(t, err)
	awaitEventWith(t, kube, &corev1.Pod{ObjectMeta: claim.ObjectMeta}, "ProvisioningFailed", "= nowhere")

	// Whatever earlier tests have left, the number of volumes does not give the order 2, 2, 1, 1.
	for i, c := range []struct {
		where option
		want  string
	}{{onClient("client-2"), "client-2"}, {notOn("client-1"), "client-2"}, {notOn("client-2"), "client-1"}} {
		name := fmt.Sprint("data-", i)
		w.localClaim(name, corev1.ReadWriteOnce)
		expect(start(name, name, c.where), c.want)
	}
	// The pod that fits nowhere does not keep another one from the claim.
	expect(start("corrected", "waiting", onClient("client-1")), "client-1")

	// This constraint would take a gigabyte of Nomad's memory. Its pod gets the error, in spite of the new claim.
	w.localClaim("costly", corev1.ReadWriteOnce)
	costly := start("costly", "costly", func(p *corev1.Pod) {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, translate.AnnotationConstraints, fmt.Sprintf(
			`[{attribute: "${node.unique.id}", operator: regexp, value: "%s!"}]`, strings.Repeat(".{0,999}", 1500)))
	})
	awaitEventWith(t, kube, costly, "UnsupportedByNomad", "20,000 parts of regular expressions")
}

// Only an answer of Nomad may send a claim back to kube-scheduler.
//
//test:lane e2e-storage
func TestStorageDryRunErrors(t *testing.T) {
	s := newStorage(t)
	job := api.NewBatchJob("dry-run", "dry-run", "", 50).AddDatacenter("*").
		Constrain(api.NewConstraint("${node.unique.name}", "=", "client-2")).
		AddTaskGroup(api.NewTaskGroup(translate.GroupName, 1).AddTask(api.NewTask("c", translate.DriverDocker)))
	offered := []string{s.clientID(t, "client-1")}
	eventually(t, 30*time.Second, "only a client that is not offered suits the job", func() error {
		_, err := feasible.ForJob(t.Context(), nomad, job, offered)
		if !errors.Is(err, feasible.ErrNone) || !strings.Contains(err.Error(), "are not available") {
			return fmt.Errorf("got the error %v", err) // client-2 may still be starting
		}
		return nil
	})
	job.Region = new("nowhere")
	if got, err := feasible.ForJob(t.Context(), nomad, job, offered); err == nil || errors.Is(err, feasible.ErrNone) {
		t.Errorf("a failed dry run gives the clients %v and the error %v", got, err)
	}
}
