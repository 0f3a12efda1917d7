package projection

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
)

func numbered(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

func TestMissingObjectsOfANamespaceAreLimited(t *testing.T) {
	r := newFixture(t, cm("present", nil))
	admit := func(pod *corev1.Pod, want bool) {
		t.Helper()
		if err := r.objects.Admit(t.Context(), pod); (err == nil) != want {
			t.Errorf("pod %s: got %v", pod.Name, err)
		}
	}
	if admit(user("huge", numbered("c", maxMissing+1), nil), false); len(r.objects.watched) > 0 {
		t.Errorf("a refused pod has %d watches", len(r.objects.watched))
	}
	r.ready(user("running", []string{"present"}, nil))
	for _, name := range numbered("c", maxMissing-1) { // real watches would only make the test slow
		r.objects.watched[ref{configMap, "", "ns", name}] = &object{stop: func() {}, users: map[types.UID]struct{}{}}
	}
	admit(user("last", []string{"last"}, nil), true)
	admit(user("replica", []string{"last", "present"}, nil), true)
	late := user("late", nil, []string{"late"})
	admit(late, false)
	other := user("other", nil, []string{"late"})
	other.Namespace = "other"
	admit(other, true)
	r.objects.Release("last")
	r.objects.Release("replica")
	admit(late, true)
}

// serialAPI lists one ConfigMap after the other, like a client at its rate limit.
type serialAPI struct {
	*kube
	turn chan struct{}
}

type serialCore struct {
	typedcorev1.CoreV1Interface
	turn chan struct{}
}

type serialMaps struct {
	typedcorev1.ConfigMapInterface
	turn chan struct{}
}

func (s serialAPI) CoreV1() typedcorev1.CoreV1Interface { return serialCore{s.kube.CoreV1(), s.turn} }

func (s serialCore) ConfigMaps(namespace string) typedcorev1.ConfigMapInterface {
	return serialMaps{s.CoreV1Interface.ConfigMaps(namespace), s.turn}
}

func (s serialMaps) List(ctx context.Context, opts metav1.ListOptions) (*corev1.ConfigMapList, error) {
	s.turn <- struct{}{}
	time.Sleep(time.Millisecond)
	<-s.turn
	return s.ConfigMapInterface.List(ctx, opts)
}

func TestReadsOfNamespacesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var api kubernetes.Interface = serialAPI{newKube(), make(chan struct{}, 1)}
		o := NewObjects(api, connect.NodeClients{"": api}, func(types.UID) {})
		o.Watch(t.Context(), user("flood", numbered("c", 6*maxReadsEach), nil))
		synctest.Wait()
		pod := user("web", []string{"c"}, nil)
		pod.Namespace = "shop"
		o.Watch(t.Context(), pod)
		if time.Sleep(4 * maxReadsEach * time.Millisecond); !o.Watch(t.Context(), pod) {
			t.Error("the ConfigMap of another namespace is not read yet")
		}
		time.Sleep(time.Second)
	})
}
