// Package kubelet serves the kubelet API of a virtual node over HTTPS. The API server calls it for kubectl logs, exec,
// attach and port-forward. metrics-server and Prometheus read metrics from it.
//
// A request needs a client certificate signed by the configured CA, or a token that the API server accepts
// (TokenReview). It also needs the permission that a kubelet requires (SubjectAccessReview on nodes/proxy, nodes/pods
// and so on; see pkg/kubelet/server/auth.go). There is no anonymous access.
//
// Messages and status codes are the same as the kubelet's. The server forwards requests for a container to the agent
// on the container's Nomad client.
package kubelet
