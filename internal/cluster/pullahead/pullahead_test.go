package pullahead

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestBoundsOfWaitingPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(nil, nil, nil, nil)
		want := func(namespace string, want int) {
			t.Helper()
			got := 0
			for i := range 200 {
				meta := metav1.ObjectMeta{Namespace: namespace, UID: types.UID(fmt.Sprint(namespace, i))}
				if a.Admit(&corev1.Pod{ObjectMeta: meta}) {
					got++
				}
			}
			if got != want {
				t.Errorf("namespace %s: got %d pods, want %d", namespace, got, want)
			}
		}
		for _, namespace := range []string{"a", "b", "c", "d", "a"} {
			want(namespace, 128)
		}
		want("e", 0)
		time.Sleep(time.Minute)
		want("e", 128)
	})
}
