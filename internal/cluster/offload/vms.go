package offload

import (
	"context"
	"errors"
	"fmt"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
)

// reviewVM lets `kubectl nomad vm` find out before it creates anything whether a virtual node would run its pod. The
// API server sends only dry runs, of any namespace. Of its objects, the answer has only the name of a policy that
// keeps the pod from running.
func (s *Server) reviewVM(ctx context.Context, r *admissionv1.AdmissionRequest) (verdict, error) {
	pod, err := decode[corev1.Pod](r.Object.Raw)
	if err != nil {
		return verdict{}, err
	}
	pod.Namespace = r.Namespace
	var reasons error
	policies := s.cniPolicies.Since(time.Now())
	for _, n := range s.config.VirtualNodes {
		err := s.translate(ctx, pod, n)
		if err == nil {
			// After an error, the pod waits on its node, and says why.
			if found, _ := policies.Unenforced(ctx, pod, n.Network); found != nil {
				err = errors.New(found.Message(&n))
			}
		}
		if err == nil {
			return verdict{}, nil
		}
		reasons = errors.Join(reasons, fmt.Errorf("virtual node %s cannot run the pod: %w", n.Name, err))
	}
	return verdict{}, reasons
}
