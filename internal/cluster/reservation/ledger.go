package reservation

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"
)

// Ledger has the reservations that one leader knows. The zero value is empty. It is safe for concurrent use.
type Ledger struct {
	// Changed, if set, is called when a waiting pod may get another verdict. Set it before the first use.
	Changed func()
	// Foreign, if set, returns the pods of other clusters that use volumes now. Set it before the first use.
	Foreign func() []Holder
	// Exists, if set, reports whether Kubernetes has a pod. Set it before the first use.
	Exists func(types.UID) bool
	// Inherited has the reservations that this process knew before Nomad lost its state.
	Inherited []Holder

	mu       sync.Mutex
	complete bool
	holders  map[types.UID]Holder
	blocks   []*block
}

type block struct {
	claim        types.NamespacedName
	reason       string
	admitReaders bool
}

// change calls f under the lock, and then Changed if f returns true.
func (l *Ledger) change(f func() bool) {
	locked := func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return f()
	}
	if locked() && l.Changed != nil {
		l.Changed()
	}
}

// Load adds the reservations from before this leader. Until then, all pods wait.
func (l *Ledger) Load(holders []Holder) {
	l.change(func() bool {
		for _, h := range holders {
			l.putLocked(h)
		}
		l.complete = true
		return true
	})
}

// Complete reports whether [Ledger.Load] was called.
func (l *Ledger) Complete() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.complete
}

func (l *Ledger) putLocked(h Holder) (moved bool) {
	if l.holders == nil {
		l.holders = map[types.UID]Holder{}
	}
	old, had := l.holders[h.UID]
	l.holders[h.UID] = h
	return had && old.Client != h.Client
}

// Check returns what [Ledger.Reserve] would answer now.
func (l *Ledger) Check(h Holder) Verdict {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.checkLocked(h)
}

func (l *Ledger) checkLocked(h Holder) Verdict {
	if !l.complete {
		return Verdict{Wait: true, Reason: "nomad-kubelet has not read the reservations of volumes yet"}
	}
	if own := l.holders[h.UID]; own.Allocation != "" {
		return Verdict{Wait: true, Other: own, Reason: "the pod's claims are in use by its previous allocation"}
	}
	for _, b := range l.blocks {
		if user, ok := userOf(h, b.claim); ok && !(user.ReadOnly && b.admitReaders) {
			return Verdict{Wait: true, Reason: b.reason}
		}
	}
	return judge(h, l.othersLocked(h))
}

// othersLocked returns the holders that a pod must reckon with.
func (l *Ledger) othersLocked(h Holder) (others []Holder) {
	if l.Foreign != nil {
		others = slices.DeleteFunc(l.Foreign(), func(other Holder) bool { return !concerns(h, other) })
	}
	for other := range maps.Values(l.holders) {
		// The question is expensive, so ask it only if the answer can matter.
		if other.abandoned = other.Allocation != "" && l.Exists != nil; !concerns(h, other) {
			continue
		}
		other.abandoned = other.abandoned && !l.Exists(other.UID)
		others = append(others, other)
	}
	slices.SortFunc(others, func(a, b Holder) int { return cmp.Compare(a.UID, b.UID) }) // for a stable reason
	return others
}

// Reserve gives a pod all its volumes, on the client of the verdict. If the pod must wait, nothing changes. A
// reservation with an allocation cannot be replaced.
func (l *Ledger) Reserve(h Holder) (v Verdict) {
	l.change(func() bool {
		v = l.checkLocked(h)
		h.Client = v.Client
		return !v.Wait && l.putLocked(h)
	})
	return v
}

// Adopt records a pod that already runs, even if it breaks a rule.
func (l *Ledger) Adopt(h Holder) { l.change(func() bool { return l.putLocked(h) }) }

// Learn records a reservation that its client has reported, unless the ledger has a client and an allocation for the
// pod. It calls first before others can see the new reservation.
func (l *Ledger) Learn(h Holder, first func()) (learned bool) {
	l.change(func() bool {
		if known := l.holders[h.UID]; known.Allocation != "" && known.Client != "" {
			return false
		}
		first()
		learned = true
		return l.putLocked(h)
	})
	return learned
}

// Bequest returns the value for [Ledger.Inherited] of the next ledger.
func (l *Ledger) Bequest() []Holder {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.complete {
		return l.Inherited
	}
	return slices.DeleteFunc(slices.Collect(maps.Values(l.holders)), func(h Holder) bool { return h.Allocation == "" })
}

// Get returns the reservation of a pod.
func (l *Ledger) Get(pod types.UID) (h Holder, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h, ok = l.holders[pod]
	return h, ok
}

// Cancel removes the reservation of a pod, unless the pod was allowed to start.
func (l *Ledger) Cancel(pod types.UID) { l.Release(pod, "") }

// Release removes the reservation of an allocation that can no longer use its volumes.
func (l *Ledger) Release(pod types.UID, allocation string) {
	l.change(func() bool {
		h, ok := l.holders[pod]
		if ok = ok && h.Allocation == allocation; ok {
			delete(l.holders, pod)
		}
		return ok
	})
}

// Block keeps further pods off a claim until unblock is called. They wait with the reason. A new leader has no blocks.
func (l *Ledger) Block(claim types.NamespacedName, reason string, admitReaders bool) (unblock func()) {
	b := &block{claim, reason, admitReaders}
	l.change(func() bool { l.blocks = append(l.blocks, b); return false })
	return func() {
		l.change(func() bool {
			l.blocks = slices.DeleteFunc(l.blocks, func(other *block) bool { return other == b })
			return true
		})
	}
}

// User is a pod that may use a claim. Its Pod object may be gone.
type User struct {
	UID      types.UID
	Pod      types.NamespacedName
	Client   string
	ReadOnly bool
}

func userOf(h Holder, claim types.NamespacedName) (user User, ok bool) {
	user = User{UID: h.UID, Pod: h.Pod(), Client: h.Client, ReadOnly: true}
	for _, u := range h.Uses {
		if h.Namespace == claim.Namespace && u.Claim == claim.Name {
			user.ReadOnly, ok = user.ReadOnly && u.ReadOnly, true
		}
	}
	return user, ok
}

// Users returns the pods that have reserved a claim, sorted by name. complete is false before [Ledger.Load].
func (l *Ledger) Users(claim types.NamespacedName) (users []User, complete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.holders {
		if user, ok := userOf(h, claim); ok {
			users = append(users, user)
		}
	}
	slices.SortFunc(users, func(a, b User) int { return cmp.Compare(a.Pod.Name, b.Pod.Name) })
	return users, l.complete
}
