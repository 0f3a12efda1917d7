package hostvolumes

import (
	"context"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"
)

// The race detector fails this test if Run writes to client-go's global scheme.
func TestRunWhileOthersUseTheScheme(t *testing.T) {
	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	reader.Go(func() {
		for t.Context().Err() == nil {
			_, _, _ = scheme.Scheme.ObjectKinds(&corev1.Pod{})
		}
	})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for range 20 {
		Run(ended, Options{Kube: fake.NewClientset(), Log: hclog.NewNullLogger()})
	}
}
