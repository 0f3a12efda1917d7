package policy

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policycompile"
)

const (
	budgetReason = "NetworkPolicyBudgetExceeded"
	// eventInterval is shorter than the life of an event.
	eventInterval = 10 * time.Minute
)

// budgetEvents tells users why their pods are isolated.
type budgetEvents struct {
	kube kubernetes.Interface
	log  hclog.Logger
	// told has the objects with an event in the period.
	told   map[corev1.ObjectReference]bool
	period time.Time
}

// report creates an event for each refused namespace, and for each of its local pods. It does not wait for them.
func (b *budgetEvents) report(ctx context.Context, refused map[string]error, owners map[netip.Addr]*policycompile.Pod,
	local []netip.Addr) {
	if period := time.Now().Truncate(eventInterval); !period.Equal(b.period) {
		b.period, b.told = period, map[corev1.ObjectReference]bool{}
	}
	var events []*corev1.Event
	add := func(id string, object corev1.ObjectReference) {
		if why, now := refused[object.Namespace], metav1.Now(); why != nil && !b.told[object] {
			b.told[object] = true
			events = append(events, &corev1.Event{
				// All clients choose the same name, so that a namespace gets one event.
				ObjectMeta:     metav1.ObjectMeta{Namespace: object.Namespace, Name: fmt.Sprintf("%s.budget.%d", id, b.period.Unix())},
				InvolvedObject: object, Type: corev1.EventTypeWarning, Reason: budgetReason,
				Message: fmt.Sprintf("Pods of namespace %s get no new connections on Nomad, because %v", object.Namespace, why),
				Source:  corev1.EventSource{Component: "netbridge"}, FirstTimestamp: now, LastTimestamp: now, Count: 1,
			})
		}
	}
	for name := range refused {
		add(name, corev1.ObjectReference{APIVersion: "v1", Kind: "Namespace", Namespace: name, Name: name})
	}
	for _, address := range local {
		p := owners[address]
		add(string(p.UID), corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID})
	}
	if events != nil {
		go b.create(ctx, events)
	}
}

func (b *budgetEvents) create(ctx context.Context, events []*corev1.Event) {
	ctx, cancel := context.WithTimeout(ctx, eventInterval)
	defer cancel()
	for _, event := range events {
		if event.InvolvedObject.UID == "" {
			b.log.Warn(event.Message)
		}
		_, err := b.kube.CoreV1().Events(event.Namespace).Create(ctx, event, metav1.CreateOptions{})
		if err != nil && !apierrors.IsAlreadyExists(err) {
			b.log.Warn("creating an event failed", "namespace", event.Namespace, "error", err)
		}
	}
}
