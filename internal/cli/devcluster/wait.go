package devcluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// poll calls the check function repeatedly until it succeeds. If ctx ends first, poll returns the last error.
// A check that was cut off says little, so the error of the one before it comes first.
//
// The pause grows with the time that has passed, because on a slow machine the checks delay what they wait for.
func poll(ctx context.Context, every time.Duration, check func(context.Context) error) error {
	var before error
	for start := time.Now(); ; {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil && before != nil && before.Error() != err.Error() {
			return errors.Join(before, err)
		}
		before = err
		select {
		case <-ctx.Done():
			return err
		case <-time.After(max(every, time.Since(start)/30)):
		}
	}
}

// ready waits until a component's check succeeds or its process ends. The error
// includes the end of the log.
func (c *Cluster) ready(ctx context.Context, name string, ch *child, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	ended := make(chan struct{})
	if ch != nil {
		go func() {
			select {
			case <-ch.done:
				close(ended)
				cancel()
			case <-ctx.Done():
			}
		}()
	}
	err := poll(ctx, 100*time.Millisecond, check)
	if err == nil {
		return nil
	}
	reason := fmt.Sprintf("%s is not ready after %v: %v", name, c.opts.Timeout, err)
	select {
	case <-ended:
		reason = fmt.Sprintf("%s exited during its start: %v", name, ch.err)
	default:
		if cause := context.Cause(ctx); cause == context.Canceled {
			reason = fmt.Sprintf("canceled while waiting for %s: %v", name, err)
		}
	}
	return fmt.Errorf("%s\n  log: %s\n%s", reason, c.LogFile(name), indent(c.tail(name, 12)))
}

func indent(s string) string {
	return "    " + strings.ReplaceAll(s, "\n", "\n    ")
}

// loopback is the client for health endpoints on loopback. It does not verify
// certificates, because some components have self-signed ones.
var loopback = &http.Client{
	Timeout:   3 * time.Second,
	Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true},
}

// httpOK returns a readiness check that passes if the URL responds with status 200.
func httpOK(url string) func(context.Context) error { return httpContains(url, "") }

// httpContains returns a readiness check. The check passes if the URL responds with status 200 and the given text.
func httpContains(url, text string) func(context.Context) error {
	return httpCheck(loopback, url, text)
}

// httpCheck is [httpContains] with another client.
func httpCheck(client *http.Client, url, text string) func(context.Context) error {
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
		if resp.StatusCode != http.StatusOK || !strings.Contains(string(body), text) {
			return fmt.Errorf("%s: %s: %s", url, resp.Status, strings.TrimSpace(string(body)))
		}
		return nil
	}
}
