package pods

import (
	"testing"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/clock"
)

func TestUrgentPodsTakeTurnsWithOthers(t *testing.T) {
	q := newQueue(clock.RealClock{}, func(uid types.UID) bool { return uid < "a" })
	defer q.ShutDown()
	for _, uid := range "abcdXY" {
		q.Add(types.UID(uid))
	}
	var got types.UID
	for q.Len() > 0 {
		uid, _ := q.Get()
		got += uid
	}
	if got != "XaYbcd" {
		t.Errorf("got the order %s", got)
	}
}
