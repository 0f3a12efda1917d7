package e2e

import (
	"context"
	"fmt"
	"net/http/httptrace"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/accelerator"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// nomad-kubelet tests whether a client can run VMs with KVM. The metadata of the client and a label of the Node have
// the result.
func TestAccelerator(t *testing.T) {
	t.Parallel()
	client := onlyClient(t)
	supports := func(accel string) bool {
		ok, err := accelerator.Supports(t.Context(), nomad, "test", "default", client.ID, client.NodePool, accel)
		if err != nil {
			t.Fatal(accel, err)
		}
		return ok
	}
	if !supports(translate.AcceleratorTCG) { // every machine does
		t.Error("got no support of tcg")
	}
	if supports("none-such") {
		t.Error("got support of an accelerator that does not exist")
	}
	// nomad-kubelet can shut down while it registers the job. The job must not stay: see the last check below.
	ctx, shutDown := context.WithCancel(t.Context())
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) {
		time.AfterFunc(time.Millisecond, shutDown)
	}})
	if _, err := accelerator.Supports(ctx, nomad, "canceled", "default", client.ID, client.NodePool, "tcg"); err == nil {
		t.Error("got a result of a canceled test")
	}
	meta, label := translate.AcceleratorTCG, "false"
	if supports(translate.AcceleratorKVM) {
		meta, label = translate.AcceleratorKVM, "true"
	}
	eventually(t, 60*time.Second, "the client and the Node have the result", func() error {
		n, err := kube.CoreV1().Nodes().Get(t.Context(), "nomad", metav1.GetOptions{})
		if err != nil {
			return err
		}
		gotLabel, gotMeta := n.Labels["nomad-kubelet.io/kvm"], onlyClient(t).Meta[translate.AcceleratorMeta]
		if gotLabel != label || gotMeta != meta {
			return fmt.Errorf("got label %q, want %q; got metadata %q, want %q", gotLabel, label, gotMeta, meta)
		}
		return nil
	})
	if r := kvmtest.In(onlyClient(t).Meta); r.Result != meta || r.State == "" || (r.Error == "") != (label == "true") {
		t.Errorf("got the record %+v for %s", r, meta)
	}
	jobs, _, err := nomad.Jobs().List(&api.QueryOptions{Prefix: "nomad-kubelet-"})
	if err != nil || len(jobs) != 0 {
		t.Errorf("got %d jobs of such tests, want all to be deleted (error: %v)", len(jobs), err)
	}
}

// onlyClient returns the Nomad client of the shared cluster.
func onlyClient(t *testing.T) *api.Node {
	t.Helper()
	stubs, _, err := nomad.Nodes().List(nil)
	if err != nil || len(stubs) != 1 {
		t.Fatalf("got %d Nomad clients, want 1 (error: %v)", len(stubs), err)
	}
	n, _, err := nomad.Nodes().Info(stubs[0].ID, nil)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
