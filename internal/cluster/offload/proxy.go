package offload

import (
	"context"
	"errors"
	"fmt"
	"net"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ProxyPath returns the path at which the API server forwards the requests of users to this server. The proxy of a
// Service reaches only pods. So outside of the cluster, it is the port at the address of a virtual node. In both
// cases, the name includes the port, so RBAC can allow that port alone.
func (s *Server) ProxyPath(ctx context.Context) (string, error) {
	if s.behindService.Load() {
		return fmt.Sprintf("/api/v1/namespaces/%s/services/https:%s:webhook/proxy",
			s.config.LeaderElection.Namespace, service), nil
	}
	_, port, err := net.SplitHostPort(s.config.WebhookAddress)
	if err != nil {
		return "", err
	}
	nodes, err := s.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return "", err
	}
	for _, node := range nodes.Items {
		for _, vn := range s.config.VirtualNodes {
			if vn.HasNode(node.Name) {
				return fmt.Sprintf("/api/v1/nodes/https:%s:%s/proxy", node.Name, port), nil
			}
		}
	}
	return "", errors.New("there is no virtual node yet: run nomad-kubelet doctor")
}
