package e2e

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"
)

// dialers returns the two protocols with which clients request a port-forward: websocket, and the older SPDY.
func dialers(t *testing.T, p *corev1.Pod) (overWebsocket, overSPDY httpstream.Dialer) {
	t.Helper()
	url := kube.CoreV1().RESTClient().Post().Resource("pods").Namespace(p.Namespace).Name(p.Name).
		SubResource("portforward").URL()
	ws, err := portforward.NewSPDYOverWebsocketDialerForStreaming(url, restCfg)
	if err != nil {
		t.Fatal(err)
	}
	transport, upgrader, err := spdy.RoundTripperFor(restCfg)
	if err != nil {
		t.Fatal(err)
	}
	return ws, spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, "POST", url)
}

// awaitPage waits until the HTTP server in the pod responds.
func awaitPage(t *testing.T, p *corev1.Pod, port int, path string) {
	t.Helper()
	url := fmt.Sprintf("http://127.0.0.1:%d%s", port, path)
	eventually(t, 20*time.Second, "the HTTP server responds", func() error {
		if _, msg, code := execIn(t, p, "c", nil, "wget", "-q", "-O", "/dev/null", url); code != 0 {
			return errors.New(msg)
		}
		return nil
	})
}

// forwardWith forwards a local port to a port of the pod until the test ends, and returns its URL.
func forwardWith(t *testing.T, dialer httpstream.Dialer, port int) (url string) {
	t.Helper()
	done, stop, isReady := make(chan error, 1), make(chan struct{}), make(chan struct{})
	f, err := portforward.NewOnAddressesForStreaming(dialer, []string{"127.0.0.1"}, []string{fmt.Sprintf("0:%d", port)},
		stop, isReady, io.Discard, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	go func() { done <- f.ForwardPorts() }()
	select {
	case <-isReady:
	case err := <-done:
		t.Fatal("port-forward:", err)
	}
	t.Cleanup(func() {
		close(stop)
		<-done
	})
	ports, err := f.GetPorts()
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("http://127.0.0.1:%d", ports[0].Local)
}

// forwardTo is [forwardWith] over SPDY.
func forwardTo(t *testing.T, p *corev1.Pod, port int) (url string) {
	t.Helper()
	_, overSPDY := dialers(t, p)
	return forwardWith(t, overSPDY, port)
}
