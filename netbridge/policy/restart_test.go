package policy

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/policylab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

func (c *client) restart() {
	c.stop()
	reports := c.reports.Load()
	c.start()
	c.Await("a reconcile", func() bool { return c.reports.Load() > reports })
}

func within(d time.Duration, done func() bool) bool {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if done() {
			return true
		}
	}
	return false
}

func (c *client) testHeirRestart() {
	db, friend := c.database()
	c.Must(nil, c.store.Release(friend.owner))
	c.awaitMode(friend.address, policyrules.Isolated)
	c.assign("ordinary", friend.address)
	if c.awaitVerdict(friend.address, world, true); c.reaches(friend.address, db) {
		c.T.Fatal("open before the restart")
	}
	c.Nomad.Pause()
	defer c.Nomad.Resume()
	if c.restart(); c.reaches(friend.address, db) {
		c.T.Error("an ordinary job has the rights of the last pod with its address")
	}
}

func (c *client) testDeletedRestart() {
	p := c.run("p", c.freeAddress())
	c.Nomad.Pause()
	defer c.Nomad.Resume()
	c.restart()
	c.remove(p.Pod)
	c.awaitVerdict(p.address, world, false)
}

// lateWatch ends the watch of policies with a context, and then refuses it, like an overloaded API server.
type lateWatch struct {
	http.RoundTripper
	ctx     context.Context
	refused *atomic.Bool
}

func (l lateWatch) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.URL.Path, "networkpolicies") {
		return l.RoundTripper.RoundTrip(r)
	} else if l.ctx.Err() == nil {
		return l.RoundTripper.RoundTrip(r.WithContext(l.ctx))
	}
	l.refused.Store(true)
	return &http.Response{StatusCode: http.StatusTooManyRequests, Body: http.NoBody, Request: r}, nil
}

func (c *client) testLatePolicies() {
	var refused atomic.Bool
	config, err := clientcmd.BuildConfigFromFlags("", c.Kubeconfig(account))
	c.Must(nil, err)
	ctx, overload := context.WithCancel(c.T.Context())
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return lateWatch{next, ctx, &refused} })
	defer c.runWith(kubernetes.NewForConfigOrDie(config))()
	overload()
	c.Await("the refusal", refused.Load)
	c.Policy(c.namespace, "deny", denyAll)
	address := c.freeAddress()
	c.assign(policylab.JobID(c.Pod(c.namespace, "caged")), address)
	if within(2*time.Second, func() bool { return c.reaches(address, world) }) {
		c.T.Error("a sandbox gets out, although its deny-all is older than it")
	}
}

func (c *client) testEtcdRestore() {
	p := c.run("p", c.freeAddress())
	backup := c.Save()
	for i := range 100 {
		c.Policy(c.namespace, fmt.Sprint("p", i), `{egress: [{}]}`)
	}
	c.awaitMode(p.address, policyrules.Checked)
	// A starting API server forbids other accounts for a moment. That alone could cause a new list.
	defer c.runWith(c.Client(kubetest.Admin))()
	c.Restore(backup)
	c.Policy(c.namespace, "deny", denyAll)
	c.awaitVerdict(p.address, world, false)
}

// runWith gives the enforcer another client until the result is called.
func (c *client) runWith(kube kubernetes.Interface) func() {
	own := c.asEnforcer
	c.asEnforcer = kube
	c.restart()
	return func() { c.asEnforcer = own; c.restart() }
}
