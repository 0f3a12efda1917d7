package kubelet

import (
	"net/http"
	"slices"
	"strings"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// Several Nodes can share one address and port, but the kubelet API has no field for the name of a Node. So the server
// takes the first of these that a request has:
//
//  1. The header that the API server sets for /api/v1/nodes/NAME/proxy.
//  2. The prefix /nodes/NAME in the path. An annotation of the Node makes metrics-server use it.
//  3. The Node of the pod in the path.
//
// Any other request is for [Options.Node]. The caller needs the permission for the Node that the request has selected.

// podRoutes are the routes whose path continues with the namespace and the name of a pod.
var podRoutes = []string{"containerLogs", "exec", "attach", "portForward"}

// handler returns the authenticated routes of all Nodes of the server.
func (s *Server) handler() http.Handler {
	streams := newStreams()
	own := s.auth.wrap(streams.wrap(s.routes()))
	if len(s.o.Others) == 0 {
		return own
	}
	handlers := map[string]http.Handler{s.o.Node: own}
	for _, other := range s.o.Others {
		o, a := s.o, *s.auth
		o.Node, o.Pods, o.List, o.Stats, o.Metrics = other.Node, other.Pods, other.List, other.Stats, other.Metrics
		a.node = other.Node
		handlers[o.Node] = a.wrap(streams.wrap((&Server{o: o}).routes()))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, prefix := s.nodeOf(r)
		if h := handlers[name]; h != nil {
			http.StripPrefix(prefix, h).ServeHTTP(w, r)
			return
		}
		own.ServeHTTP(w, r)
	})
}

// nodeOf returns the Node that a request is for, and the part of the path that names it.
func (s *Server) nodeOf(r *http.Request) (name, prefix string) {
	if rest, ok := strings.CutPrefix(r.Header.Get("X-Forwarded-Uri"), "/api/v1/nodes/"); ok {
		id, _, _ := strings.Cut(rest, "/")
		_, name, _, _ = utilnet.SplitSchemeNamePort(id)
		return name, ""
	}
	switch parts := strings.Split(strings.TrimPrefix(r.URL.Path, "/"), "/"); {
	case len(parts) > 2 && parts[0] == "nodes":
		return parts[1], "/nodes/" + parts[1]
	case len(parts) > 2 && slices.Contains(podRoutes, parts[0]):
		for _, other := range s.o.Others {
			if _, _, err := other.Pods.Find(parts[1], parts[2]); err == nil {
				return other.Node, ""
			}
		}
	}
	return s.o.Node, ""
}
