// Package fixednode is a proxy between kube-proxy on a Nomad client and the API server.
//
// kube-proxy needs the name of the virtual node for internalTrafficPolicy: Local. But it exits when the address of its
// Node changes, or the Node is deleted (pkg/proxy/node.go). So the proxy shows it a Node that never changes, and
// forwards all other requests. The proxy has no credentials: each request has the token of kube-proxy.
//
// It also shows kube-proxy where the imported instances on its own client really listen; see shortcuts.
package fixednode

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/atomicwriter"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/cert"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// address is the address of the Node. kube-proxy opens NodePorts only there, and no machine has it (RFC 5737).
const address = "192.0.2.1"

// version is the resource version of the Node.
const version = "1"

type proxy struct {
	api  *rest.Config
	node string
}

// Handler returns the proxy for the Node with this name. It ignores the credentials in api.
func Handler(api *rest.Config, node string) (http.Handler, error) {
	p := proxy{rest.AnonymousClientConfig(api), node}
	server, err := url.Parse(api.Host)
	if err != nil {
		return nil, err
	}
	transport, err := rest.TransportFor(p.api)
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/v1/nodes", p.serveNode)
	mux.HandleFunc("GET /api/v1/nodes/{name}", p.serveNode)
	forward := httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(server) }, Transport: transport, FlushInterval: -1,
	}
	mux.Handle("GET /apis/discovery.k8s.io/v1/endpointslices", newShortcuts(assume.CNICache).around(forward))
	mux.Handle("/", &forward)
	return mux, nil
}

func (p proxy) serveNode(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch query := r.URL.Query(); {
	case query.Has("sendInitialEvents"):
		http.Error(w, "list the Node first", http.StatusBadRequest)
		return
	case query.Has("watch"):
		seconds, _ := strconv.Atoi(query.Get("timeoutSeconds"))
		_ = http.NewResponseController(w).Flush() // if the caller is gone, its context ends the wait
		select {
		case <-r.Context().Done():
		case <-time.After(max(time.Minute, time.Duration(seconds)*time.Second)):
		}
		return
	}
	labels, err := p.labels(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	node := corev1.Node{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: p.node, Labels: labels, ResourceVersion: version},
		Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}},
	}
	var answer any = node
	if r.PathValue("name") == "" {
		answer = corev1.NodeList{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "NodeList"},
			ListMeta: metav1.ListMeta{ResourceVersion: version}, Items: []corev1.Node{node},
		}
	}
	_ = json.NewEncoder(w).Encode(answer)
}

// labels returns the labels of the real Node, if it exists. kube-proxy prefers endpoints in the zone of its Node.
func (p proxy) labels(r *http.Request) (map[string]string, error) {
	caller := rest.CopyConfig(p.api)
	caller.BearerToken = strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	kube, err := kubernetes.NewForConfig(caller)
	if err != nil {
		return nil, err
	}
	node, err := kube.CoreV1().Nodes().Get(r.Context(), p.node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return node.Labels, err
}

// Serve serves h with TLS until ctx ends. It creates a certificate for 127.0.0.1, unless the files have one. So a
// running kube-proxy still trusts the proxy after a restart.
func Serve(ctx context.Context, h http.Handler, listen, certFile, keyFile string) error {
	if _, err := tls.LoadX509KeyPair(certFile, keyFile); err != nil {
		const lifetime = 100 * 365 * 24 * time.Hour // the files end with the allocation
		public, key, err := cert.GenerateSelfSignedCertKeyWithOptions(
			cert.SelfSignedCertKeyOptions{Host: "127.0.0.1", MaxAge: lifetime})
		if err == nil {
			err = errors.Join(os.WriteFile(keyFile, key, 0o600), atomicwriter.WriteFile(certFile, public, 0o644))
		}
		if err != nil {
			return err
		}
	}
	srv := &http.Server{Addr: listen, Handler: h, ReadHeaderTimeout: 10 * time.Second}
	context.AfterFunc(ctx, func() { _ = srv.Close() })
	if err := srv.ListenAndServeTLS(certFile, keyFile); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
