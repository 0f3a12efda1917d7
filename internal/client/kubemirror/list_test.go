package kubemirror

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// A part of the objects must never pass for all. The tests of netbridge/policy have mirrors of a real API server.
func TestListIsCutOff(t *testing.T) {
	count := func(answer string) (n int, err error) {
		_, err = decodeList(strings.NewReader(answer), func(*corev1.Pod) error { n++; return nil })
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
