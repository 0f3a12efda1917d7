package connect

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// ClusterID returns the ID of a Kubernetes cluster: the first 8 characters of the UID of its kube-system namespace.
// A cluster that is recreated at the same address gets another ID. ClusterID retries for a minute.
func ClusterID(ctx context.Context, kube kubernetes.Interface, log hclog.Logger) (string, error) {
	const timeout, retryInterval = time.Minute, 3 * time.Second
	deadline := time.Now().Add(timeout)
	for {
		id, err := clusterID(ctx, kube)
		if err == nil || ctx.Err() != nil || time.Now().After(deadline) {
			return id, err
		}
		log.Warn("reading the cluster ID failed, retrying", "error", err)
		timeutil.Sleep(ctx, retryInterval)
	}
}

func clusterID(ctx context.Context, kube kubernetes.Interface) (string, error) {
	ns, err := kube.CoreV1().Namespaces().Get(ctx, "kube-system", metav1.GetOptions{})
	if err != nil {
		return "", fmt.Errorf("read namespace kube-system, whose UID identifies the cluster "+
			"(or set cluster in the configuration): %w", err)
	}
	return string(ns.UID)[:8], nil
}
