// Package perpod has the memory of the steps of the pods controller.
package perpod

import (
	"maps"
	"sync"

	"k8s.io/apimachinery/pkg/types"
)

// Map is what one step of a pass remembers about each pod. A restart of nomad-kubelet loses it. That is harmless:
// the step repeats some work, or reports a less precise message.
type Map[T any] struct {
	mu   sync.Mutex
	pods map[types.UID]T
}

// Get returns a pod's value, or zero.
func (m *Map[T]) Get(uid types.UID) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.pods[uid]
}

// Update changes a pod's value under the lock, and returns the result.
func (m *Map[T]) Update(uid types.UID, change func(*T)) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pods == nil {
		m.pods = map[types.UID]T{}
	}
	value := m.pods[uid]
	change(&value)
	m.pods[uid] = value
	return value
}

// Swap sets a pod's value, and returns the previous one.
func (m *Map[T]) Swap(uid types.UID, value T) (old T) {
	m.Update(uid, func(v *T) { old, *v = *v, value })
	return old
}

// Forget deletes a pod's value.
func (m *Map[T]) Forget(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.pods, uid)
}

// Len returns the number of pods.
func (m *Map[T]) Len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.pods)
}

// With returns a copy of a map with one more value. A stored map never changes, because it is read without the lock.
func With[V any](m map[string]V, key string, value V) map[string]V {
	out := make(map[string]V, len(m)+1)
	maps.Copy(out, m)
	out[key] = value
	return out
}
