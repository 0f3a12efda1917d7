// Package approver approves the serving certificates of the virtual nodes.
//
// It runs with its own service account. If nomad-kubelet approved its own requests, it could get a certificate for any
// name, such as that of the API server: an admission policy cannot read the names in a request.
package approver

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/go-hclog"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

const (
	// name is the label and the service account of nomad-kubelet's pods.
	name = "nomad-kubelet"
	// resync is the pause before a failed approval is repeated.
	resync = 10 * time.Second
)

// Approver approves each request of a virtual node that has only the node's name and the addresses of nomad-kubelet's
// pods. It leaves all other requests to other approvers.
type Approver struct {
	Kube kubernetes.Interface
	// Namespace has the pods of nomad-kubelet.
	Namespace string
	// Nodes are the names of the virtual nodes.
	Nodes  []string
	Signer string
	Log    hclog.Logger
}

// Run approves requests until ctx ends.
func (a *Approver) Run(ctx context.Context) error {
	requestFactory := informers.NewSharedInformerFactoryWithOptions(a.Kube, resync,
		informers.WithTweakListOptions(func(o *metav1.ListOptions) {
			o.FieldSelector = fields.OneTermEqualSelector("spec.signerName", a.Signer).String()
		}))
	podFactory := informers.NewSharedInformerFactoryWithOptions(a.Kube, 0, informers.WithNamespace(a.Namespace),
		informers.WithTweakListOptions(func(o *metav1.ListOptions) { o.LabelSelector = "app.kubernetes.io/name=" + name }))
	requests, pods := requestFactory.Certificates().V1().CertificateSigningRequests(), podFactory.Core().V1().Pods()
	changed := make(chan struct{}, 1)
	notify := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	// A request can arrive before the status of its pod has the address, so pods also start a pass.
	handler := cache.ResourceEventHandlerFuncs{AddFunc: notify, UpdateFunc: func(_, o any) { notify(o) }}
	for _, informer := range []cache.SharedIndexInformer{requests.Informer(), pods.Informer()} {
		if _, err := informer.AddEventHandler(handler); err != nil {
			return err
		}
	}
	requestFactory.Start(ctx.Done())
	podFactory.Start(ctx.Done())
	var refused map[types.UID]bool
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
		allRequests, _ := requests.Lister().List(labels.Everything()) // listers do not fail
		allPods, _ := pods.Lister().List(labels.Everything())
		refused = a.pass(ctx, allRequests, allPods, refused)
	}
}

// pass approves the valid requests, and returns the invalid ones. It logs those that are not in `known`.
func (a *Approver) pass(ctx context.Context, requests []*certificatesv1.CertificateSigningRequest, pods []*corev1.Pod,
	known map[types.UID]bool) map[types.UID]bool {
	refused := map[types.UID]bool{}
	for _, request := range requests {
		if len(request.Status.Conditions) > 0 {
			continue
		}
		switch err := a.check(request, pods); {
		case err == nil:
			a.approve(ctx, request.DeepCopy())
		case !errors.Is(err, errOtherUser):
			if refused[request.UID] = true; !known[request.UID] {
				a.Log.Info("leaving a request pending", "request", request.Name, "reason", err)
			}
		}
	}
	return refused
}

func (a *Approver) approve(ctx context.Context, request *certificatesv1.CertificateSigningRequest) {
	request.Status.Conditions = []certificatesv1.CertificateSigningRequestCondition{{
		Type: certificatesv1.CertificateApproved, Status: corev1.ConditionTrue, Reason: "VirtualNode",
		Message: "The request has only the name of a virtual node and the address of a pod of nomad-kubelet.",
	}}
	_, err := a.Kube.CertificatesV1().CertificateSigningRequests().
		UpdateApproval(ctx, request.Name, request, metav1.UpdateOptions{})
	if err != nil {
		a.Log.Warn("approving a request failed, retrying", "request", request.Name, "error", err)
		return
	}
	a.Log.Info("approved a request", "request", request.Name, "user", request.Spec.Username)
}
