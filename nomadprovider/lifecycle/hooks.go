package lifecycle

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

// hook runs a lifecycle hook.
func (c *container) hook(ctx context.Context, h *corev1.LifecycleHandler) error {
	switch {
	case h.Exec != nil:
		code, _, err := c.Node.Exec(ctx, c.name, h.Exec.Command, 0)
		if err == nil && code != 0 {
			err = fmt.Errorf("the command ended with exit code %d", code)
		}
		return err
	case h.Sleep != nil:
		timeutil.Sleep(ctx, time.Duration(h.Sleep.Seconds)*time.Second)
		return ctx.Err()
	case h.HTTPGet != nil:
		return c.get(ctx, h.HTTPGet)
	}
	return errors.New("unsupported hook: it must be exec, httpGet or sleep")
}

// maxHookBody is the maximum number of bytes that an httpGet hook reads from the response. The hook reads and discards
// them, so that the server can finish its response.
const maxHookBody = 10 << 10

// get sends the request of an httpGet hook. Like the kubelet (pkg/kubelet/lifecycle/handlers.go), it does not verify
// certificates and accepts any status.
func (c *container) get(ctx context.Context, g *corev1.HTTPGetAction) error {
	network, err := c.network()
	if err != nil {
		return err
	}
	req, err := network.Request(ctx, g)
	if err != nil {
		return err
	}
	client := &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true, DialContext: network.Dial,
		MaxResponseHeaderBytes: limits.ResponseBytes,
	}}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, maxHookBody))
	return err
}
