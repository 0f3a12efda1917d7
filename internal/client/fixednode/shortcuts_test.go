package fixednode

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"strings"
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
)

func sliceJSON(allocation, address string, port int) string {
	return fmt.Sprintf(`{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
		"metadata": {"uid": "%[2]s%[3]s%[4]d", "annotations": {%[1]q: %[2]q}},
		"endpoints": [{"addresses": [%[3]q]}], "ports": [{"port": %[4]d, "protocol": "TCP"}]}`,
		nomadimport.AllocationAnnotation, allocation, address, port)
}

// The acceptance test has the real cache and kube-proxy. This one adds an allocation whose address changes.
func TestShortcuts(t *testing.T) {
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	cache := t.TempDir()
	must(os.Mkdir(cache+"/results", 0o700))
	attach := func(address string) {
		const network = `{"cniVersion": "0.4.0", "name": "nomad",
			"plugins": [{"type": "portmap", "capabilities": {"portMappings": true}}]}`
		must(os.WriteFile(cache+"/results/nomad-a-b-eth0", fmt.Appendf(nil, `{"kind": "cniCacheV1", "containerId": "a-b",
			"ifName": "eth0", "networkName": "nomad", "config": %q,
			"capabilityArgs": {"portMappings": [{"HostPort": 20000, "ContainerPort": 80, "Protocol": "tcp"}]},
			"result": {"cniVersion": "0.4.0", "ips": [{"version": "4", "address": "%s/20"}]}}`,
			base64.StdEncoding.EncodeToString([]byte(network)), address), 0o600))
	}
	mapped := sliceJSON("a-b", "127.0.0.1", 20000)
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.Header.Get("Accept"))
		if !r.URL.Query().Has("watch") {
			fmt.Fprintf(w, `{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSliceList", "items": [%s, %s, %s, %s]}`, mapped,
				sliceJSON("a-b", "127.0.0.1", 1), sliceJSON("a", "127.0.0.1", 20000), sliceJSON("a-b", "203.0.113.9", 20000))
			return
		}
		fmt.Fprintf(w, `{"type": "MODIFIED", "object": %s}`, mapped)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	defer api.Close()
	proxy := httptest.NewServer(newShortcuts(cache).around(httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", api.Listener.Addr().String()
	}}))
	defer proxy.Close()
	client := kubernetes.NewForConfigOrDie(&rest.Config{Host: proxy.URL}).DiscoveryV1().EndpointSlices("")
	expect := func(want string, items ...discoveryv1.EndpointSlice) {
		var got []string
		for _, s := range items {
			got = append(got, fmt.Sprint(s.Endpoints[0].Addresses[0], ":", *s.Ports[0].Port))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	attach("172.26.64.2")
	watch, err := client.Watch(t.Context(), metav1.ListOptions{})
	must(err)
	defer watch.Stop()
	expect("172.26.64.2:80", *(<-watch.ResultChan()).Object.(*discoveryv1.EndpointSlice))
	attach("172.26.64.3")
	if event := <-watch.ResultChan(); !apierrors.IsResourceExpired(apierrors.FromObject(event.Object)) {
		t.Errorf("got %v, want the end of the watch", event)
	}
	list, err := client.List(t.Context(), metav1.ListOptions{})
	must(err)
	expect("172.26.64.3:80 127.0.0.1:1 127.0.0.1:20000 203.0.113.9:20000", list.Items...)
}

// kube-proxy would remove the endpoints that such a list lacks.
func TestCutListIsAnError(t *testing.T) {
	for _, list := range []string{`{"items":[{},{}],"metadata":{}}`, `{"items":null}`, `{"items":[]}`} {
		for n := range len(list) + 1 {
			var out strings.Builder
			err := newShortcuts("").copyList(&out, json.NewDecoder(io.LimitReader(strings.NewReader(list), int64(n))))
			if whole := n == len(list); whole != (err == nil) || whole != json.Valid([]byte(out.String())) {
				t.Errorf("%s: got %s and error %v", list[:n], &out, err)
			}
		}
	}
}
