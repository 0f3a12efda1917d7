package slips

import (
	"regexp"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/deploy/kubernetes"
)

func TestEachTypoInThePrefix(t *testing.T) {
	const domain = "nomad-kubelet.io"
	for i := range len(domain) {
		before, letter, after := domain[:i], domain[i:i+1], domain[i+1:]
		typos := []string{before + after, before + "x" + after, before + "x" + letter + after, before + letter + "x" + after}
		if after != "" {
			typos = append(typos, before+after[:1]+letter+after[1:])
		}
		for _, typo := range typos {
			found := In("Service", &metav1.ObjectMeta{Annotations: map[string]string{typo + "/consul-port": "a"}}, nil)
			if len(found) != 1 || found[0].Fix != "write nomad-kubelet.io/consul-port" {
				t.Errorf("%s: got %v", typo, found)
			}
		}
	}
}

func TestPolicyHasTheSamePrefixes(t *testing.T) {
	for _, prefix := range []*regexp.Regexp{ourPrefix, nearPrefix, halfPrefix} {
		if !strings.Contains(kubernetes.Names, `"`+prefix.String()+`"`) {
			t.Errorf("names.yaml lacks %s", prefix)
		}
	}
}
