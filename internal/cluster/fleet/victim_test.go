package fleet

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

func TestVictim(t *testing.T) {
	const mi, short, other = 1 << 20, 1, 2
	pod := func(name string, priority int32, used, growth int64, claims ...Claim) Consumer {
		return Consumer{
			Pod:        &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{Priority: &priority}},
			Containers: []agentapi.DiskUsage{{Pod: map[uint64]agentapi.Amount{short: {Bytes: used}, other: {Bytes: 1 << 40}}}},
			Growth:     growth, Claims: claims,
		}
	}
	claim := func(used, growth int64) Claim {
		return Claim{ClaimUsage: agentapi.ClaimUsage{Amount: agentapi.Amount{Bytes: used}}, Size: 10 * mi, Growth: growth}
	}
	small, large, deep := pod("small", -1, 5*mi, 0), pod("large", 0, 200*mi, 0), pod("deep", 9, 0, 0)
	deep.Containers[0].TimedOut = true
	s := Shortage{FileSystem: agentapi.FileSystem{Device: short}, Threshold: 100 * mi}
	for name, c := range map[string]struct {
		pods []Consumer
		want string
	}{
		"cannot help":           {[]Consumer{small, pod("a", 0, 90*mi, 4096)}, ""},
		"enough together":       {[]Consumer{small, pod("a", 0, 95*mi, 0)}, "a"},
		"not needed":            {[]Consumer{small, large}, "large"},
		"priority":              {[]Consumer{large, pod("a", 1, 900*mi, 0)}, "large"},
		"makes it worse":        {[]Consumer{small, pod("a", 0, 3*mi, 2*mi)}, "a"},
		"claim overflows":       {[]Consumer{large, pod("a", 9, 0, 0, claim(11*mi, 4096))}, "a"},
		"claim rests":           {[]Consumer{small, pod("a", 0, 0, 0, claim(900*mi, 0))}, ""},
		"claim within its size": {[]Consumer{small, pod("a", 0, 0, 0, claim(10*mi, 9*mi))}, ""},
		"faster than the claim": {[]Consumer{pod("a", 0, 0, 0, claim(11*mi, mi)), pod("b", 0, 200*mi, 50*mi)}, "b"},
		"critical":              {[]Consumer{small, pod("a", CriticalPriority, 900*mi, mi, claim(11*mi, mi))}, ""},
		"cannot be measured":    {[]Consumer{large, deep}, "deep"},
	} {
		var got string
		if victim, ok := s.Victim(c.pods); ok {
			got = victim.Pod.Name
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	files := claim(0, 1)
	files.Inodes, s.OfInodes = files.Size/bytesPerInode+1, true
	if _, ok := s.Victim([]Consumer{pod("a", 0, 0, 0, files)}); !ok {
		t.Error("a claim can use up the inodes with empty files")
	}
}
