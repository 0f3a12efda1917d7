package policy

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kubemirror"
)

const (
	// contactPatience is how long the API server can fail without a report. It restarts in less time.
	contactPatience = 30 * time.Second
	// contactInterval is the pause between two checks, and contactTimeout limits one.
	contactInterval, contactTimeout = 5 * time.Second, 10 * time.Second
)

// contact knows whether news of the API server arrive. The watches cannot tell: behind a firewall that drops packets,
// they look like those of a quiet cluster.
type contact struct {
	// check returns why no news arrive.
	check func(context.Context) error
	// reconnect is called when a lost API server answers after a silence. Any earlier, it would add to the load of one
	// that is only slow.
	reconnect func()
	// outage is nil if the latest check has passed.
	outage atomic.Pointer[outage]
}

type outage struct {
	since time.Time
	cause error
}

// errSilent is the cause if a check has timed out.
var errSilent = errors.New("it does not answer")

// run checks the contact until ctx ends. It calls changed when an outage has ended.
func (c *contact) run(ctx context.Context, changed func()) {
	for timeutil.Sleep(ctx, contactInterval) {
		began := time.Now()
		limited, cancel := context.WithTimeout(ctx, contactTimeout)
		err := c.check(limited)
		if err != nil && limited.Err() != nil {
			err = errSilent
		} else if errors.Is(c.lost(), errSilent) {
			c.reconnect()
		}
		cancel()
		switch was := c.outage.Load(); {
		case err != nil && was == nil:
			c.outage.Store(&outage{began, err})
		case err != nil:
			c.outage.Store(&outage{was.since, err})
		case was != nil:
			c.outage.Store(nil)
			changed()
		}
	}
}

// lost returns an error with [kubemirror.ErrStale] if all checks have failed for contactPatience.
func (c *contact) lost() error {
	if o := c.outage.Load(); o != nil && time.Since(o.since) >= contactPatience {
		return fmt.Errorf("%w: %w", kubemirror.ErrStale, o.cause)
	}
	return nil
}

// ping makes a request that needs the same right as the watch of policies. The API server answers it from its cache,
// with an empty list.
func ping(ctx context.Context, kube kubernetes.Interface) error {
	return kube.NetworkingV1().RESTClient().Get().Namespace(metav1.NamespaceDefault).Resource("networkpolicies").
		Param("resourceVersion", "0").Param("fieldSelector", "metadata.name=-").MaxRetries(0).Do(ctx).Error()
}
