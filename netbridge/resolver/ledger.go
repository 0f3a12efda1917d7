package resolver

import (
	"container/heap"
	"container/list"
)

// A ledger knows how many bytes each holder has, and who must give way first. It is not safe for concurrent use. It
// keeps nothing for a holder without charges.
type ledger[K comparable, V any] struct {
	accounts map[K]*account[K, V]
	ranking  ranking[K, V]
	// opened counts the accounts that there have been.
	opened uint64
}

type account[K comparable, V any] struct {
	holder  K
	bytes   int
	charges list.List // of *charge, the least recently used first
	number  uint64
	rank    int
}

// A charge is one thing that a holder has.
type charge[K comparable, V any] struct {
	value   V
	bytes   int
	account *account[K, V]
	place   *list.Element
}

func (l *ledger[K, V]) add(holder K, value V, bytes int) *charge[K, V] {
	a := l.accounts[holder]
	if a == nil {
		if l.accounts == nil {
			l.accounts = map[K]*account[K, V]{}
		}
		l.opened++
		a = &account[K, V]{holder: holder, number: l.opened}
		l.accounts[holder] = a
		heap.Push(&l.ranking, a)
	}
	c := &charge[K, V]{value: value, account: a}
	c.place = a.charges.PushBack(c)
	l.resize(c, bytes)
	return c
}

func (l *ledger[K, V]) resize(c *charge[K, V], bytes int) {
	c.account.bytes += bytes - c.bytes
	c.bytes = bytes
	heap.Fix(&l.ranking, c.account.rank)
}

func (l *ledger[K, V]) remove(c *charge[K, V]) {
	l.resize(c, 0)
	a := c.account
	if a.charges.Remove(c.place); a.charges.Len() == 0 {
		heap.Remove(&l.ranking, a.rank)
		delete(l.accounts, a.holder)
	}
}

// largest returns the account with the most bytes, and the oldest among equals. The ledger must not be empty.
func (l *ledger[K, V]) largest() *account[K, V] { return l.ranking[0] }

// oldest returns the charge that was used least recently.
func (a *account[K, V]) oldest() *charge[K, V] { return a.charges.Front().Value.(*charge[K, V]) }

func (c *charge[K, V]) markUsed() { c.account.charges.MoveToBack(c.place) }

// ranking implements [heap.Interface].
type ranking[K comparable, V any] []*account[K, V]

func (r ranking[K, V]) Len() int { return len(r) }

func (r ranking[K, V]) Less(i, j int) bool {
	return r[i].bytes > r[j].bytes || r[i].bytes == r[j].bytes && r[i].number < r[j].number
}

func (r ranking[K, V]) Swap(i, j int) {
	r[i], r[j] = r[j], r[i]
	r[i].rank, r[j].rank = i, j
}

func (r *ranking[K, V]) Push(x any) {
	a := x.(*account[K, V])
	a.rank = len(*r)
	*r = append(*r, a)
}

func (r *ranking[K, V]) Pop() any {
	last := len(*r) - 1
	a := (*r)[last]
	(*r)[last], *r = nil, (*r)[:last]
	return a
}
