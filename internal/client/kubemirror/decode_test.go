package kubemirror

import (
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
)

// A part of the objects must never pass for all. The tests of netbridge/policy have mirrors of a real API server.
func TestListIsCutOff(t *testing.T) {
	count := func(answer string) (n int, err error) {
		_, err = decodeList(strings.NewReader(answer), func(*object) error { n++; return nil })
		return n, err
	}
	const answer = `{"kind":"PodList","metadata":{"resourceVersion":"7"},"items":[{"metadata":{"name":"a"}},{}]}`
	for n := range len(answer) + 1 {
		pods, err := count(answer[:n])
		if whole := n == len(answer); (err == nil) != whole || whole && pods != 2 {
			t.Errorf("%s: got %d pods and error %v", answer[:n], pods, err)
		}
	}
	if pods, err := count(`{"items":null}`); err != nil || pods > 0 {
		t.Errorf("null: got %d pods and error %v", pods, err)
	}
}

// The API server accepts this policy. Decoded, it takes 70 MiB.
func TestHugeObjectIsNotDecoded(t *testing.T) {
	m := &Mirror[networkingv1.NetworkPolicy, int]{Budget: 1 << 20, Changed: func() {}, spaces: map[string]*space[int]{}}
	m.Trim = func(*networkingv1.NetworkPolicy) (*int, int) { return new(int), 0 }
	list := `{"items":[{"metadata":{"namespace":"a"},"spec":{"egress":[{}` + strings.Repeat(",{}", 750_000) + `]}}]}`
	_, err := decodeList(strings.NewReader(list), func(o *object) error {
		it, err := m.trim(o)
		m.apply(o, it)
		return err
	})
	if got := m.Snapshot(); err != nil || len(got.Exceeded) != 1 {
		t.Errorf("got %v and error %v, want a namespace above its budget", got, err)
	}
}
