package policy

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/clientegress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/packetlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/policylab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

// client is a machine with an enforcer.
type client struct {
	policylab.Lab
	*packetlab.Router
	ns         *netlab.NS
	store      *ipam.Store
	stop       func()
	asEnforcer kubernetes.Interface
	// namespace is that of the current step.
	namespace string
	blocks    int
	reports   atomic.Int64
}

var world = netip.MustParseAddr("192.0.2.7")

const (
	account     = "enforcer"
	denyAll     = `{policyTypes: [Ingress, Egress]}`
	onlyFriends = `{podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}]}]}`
)

func TestEnforcer(t *testing.T) {
	netlab.RequireRoot(t, "nft")
	netlab.Apart(t, func(t *testing.T) {
		c := &client{ns: netlab.Current(t, "client")}
		c.ns.Run("ip link set lo up")
		c.Lab = policylab.New(t, kubetest.Start(t, c.ns, "127.0.0.1", account))
		c.Router = packetlab.NewRouter(t, c.ns)
		var err error
		c.store, err = ipam.Open(t.TempDir())
		c.Must(nil, err)
		c.grantRole()
		c.asEnforcer = c.Client(account)
		c.start()
		defer func() { c.stop() }()
		for _, step := range []struct {
			name string
			test func()
		}{
			{"deleted-pod", c.testDeletedPod}, {"deleted-namespace", c.testDeletedNamespace},
			{"changing-policies", c.testChangingPolicies}, {"reused-address", c.testReusedAddress},
			{"remote-address", c.testRemoteAddress}, {"budget", c.testBudget}, {"repair", c.testRepair}, {"outages", c.testOutages},
			{"heir-restart", c.testHeirRestart}, {"deleted-restart", c.testDeletedRestart},
			{"late-policies", c.testLatePolicies}, {"etcd-restore", c.testEtcdRestore},
		} {
			if !t.Run(step.name, func(t *testing.T) {
				c.T, c.namespace = t, step.name
				c.Namespace(step.name)
				step.test()
			}) {
				t.Fatal(c.ns.Run("nft list ruleset"))
			}
		}
	})
}

// grantRole omits the Services, as an earlier release did.
func (c *client) grantRole() {
	name, rbac := metav1.ObjectMeta{Name: account}, c.Kube.RbacV1()
	c.Must(rbac.ClusterRoles().Create(c.T.Context(), &rbacv1.ClusterRole{ObjectMeta: name, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{"*"}, Resources: []string{"pods", "namespaces", "networkpolicies"}, Verbs: []string{"list", "watch"}},
		{APIGroups: []string{""}, Resources: []string{"events"}, Verbs: []string{"create"}},
	}}, metav1.CreateOptions{}))
	c.Must(rbac.ClusterRoleBindings().Create(c.T.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: name, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: account},
		Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Name: account, Namespace: kubetest.Accounts}},
	}, metav1.CreateOptions{}))
}

func (c *client) start() {
	e := &Enforcer{
		Kube: c.asEnforcer, Nomad: c.Nomad.Client, Store: c.store, Bridge: packetlab.Bridge,
		Changed: make(chan string, 1), Log: hclog.New(&hclog.LoggerOptions{Level: hclog.Debug}),
		Report: func(error) { c.reports.Add(1) },
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.Must(nil, nftwatch.Tables(ctx, e.Log, func(string) { e.wake() }, policyrules.Table))
	var running sync.WaitGroup
	running.Go(func() { e.Log.Info("stopped", "error", e.Run(ctx)) })
	c.stop = func() { cancel(); running.Wait() }
}

type pod struct {
	*corev1.Pod
	owner   ipam.Owner
	address netip.Addr
}

func (c *client) freeAddress() netip.Addr {
	c.blocks++
	return netip.AddrFrom4([4]byte{10, 1, 0, byte(4*c.blocks + 2)})
}

// assign does what the CNI plugin does. It isolates first, because the test already sends from the address.
func (c *client) assign(job string, address netip.Addr) ipam.Owner {
	owner := ipam.Owner{Container: c.Allocate(job, new(clientegress.Constraint()))}
	c.Must(nil, policyrules.Isolate(packetlab.Bridge, address))
	_, _, err := c.store.Add(owner, []netip.Prefix{netip.PrefixFrom(address, 30).Masked()})
	c.Must(nil, err)
	return owner
}

// run starts a sandbox. It does not wait for its status to be let in.
func (c *client) run(app string, address netip.Addr) pod {
	p := pod{Pod: c.Pod(c.namespace, app), address: address}
	p.owner = c.assign(policylab.JobID(p.Pod), address)
	c.Await("the admission of "+p.Name, func() bool { return policyrules.Read()[address] != policyrules.Isolated })
	c.Publish(p.Pod, corev1.PodRunning, address.String())
	return p
}

func (c *client) remove(p *corev1.Pod) {
	c.Must(nil, c.Kube.CoreV1().Pods(p.Namespace).Delete(c.T.Context(), p.Name, *metav1.NewDeleteOptions(0)))
}

func (c *client) removePolicy(name string) {
	c.Must(nil, c.Kube.NetworkingV1().NetworkPolicies(c.namespace).Delete(c.T.Context(), name, metav1.DeleteOptions{}))
}

func (c *client) awaitMode(address netip.Addr, want policyrules.Mode) {
	c.T.Helper()
	c.Await(fmt.Sprintf("the mode %q of %s", want, address), func() bool { return policyrules.Read()[address] == want })
}

func datagram(from, to netip.Addr, port uint16) packetlab.Packet {
	return packetlab.Packet{From: netip.AddrPortFrom(from, 1), To: netip.AddrPortFrom(to, port), Protocol: unix.IPPROTO_UDP}
}

func (c *client) reaches(from, to netip.Addr) bool { return c.Passes(datagram(from, to, 80)) }

func (c *client) awaitVerdict(from, to netip.Addr, want bool) {
	c.T.Helper()
	c.Await(fmt.Sprint("the verdict ", want, " from ", from, " to ", to), func() bool { return c.reaches(from, to) == want })
}

// throughout sends until the result is called. Each datagram must have the verdict.
func (c *client) throughout(from, to netip.Addr, want bool) (end func()) {
	var ended atomic.Bool
	var sending sync.WaitGroup
	verdicts := map[bool]int{}
	sending.Go(func() {
		for last := false; !last; verdicts[c.reaches(from, to)]++ {
			if last = ended.Load(); verdicts[want]%100 == 0 {
				time.Sleep(time.Millisecond) // for the other tests on the machine
			}
		}
	})
	return func() {
		c.T.Helper()
		ended.Store(true)
		if sending.Wait(); verdicts[!want] > 0 {
			c.T.Errorf("from %s to %s: got the verdicts %v, want only %t", from, to, verdicts, want)
		}
	}
}

// A pod's object can go, or finish, while its containers still run.
func (c *client) testDeletedPod() {
	c.Policy(c.namespace, "deny", denyAll)
	c.awaitMode(c.run("first", c.freeAddress()).address, policyrules.Checked)
	for i := range 6 {
		address := c.freeAddress()
		end := c.throughout(address, world, false)
		p := c.run("caged", address)
		if i%2 == 0 {
			c.remove(p.Pod)
		} else {
			c.Publish(p.Pod, corev1.PodFailed, address.String())
		}
		c.awaitMode(address, policyrules.Isolated)
		end()
	}
}

func (c *client) testDeletedNamespace() {
	c.Policy(c.namespace, "deny", denyAll)
	caged := c.run("caged", c.freeAddress())
	c.awaitMode(caged.address, policyrules.Checked)
	defer c.throughout(caged.address, world, false)()
	c.Must(nil, c.Kube.CoreV1().Namespaces().Delete(c.T.Context(), c.namespace, metav1.DeleteOptions{}))
	// Kubernetes waits five seconds before it deletes the content. Here, later events show what the enforcer has seen.
	c.namespace = "later"
	c.Namespace(c.namespace)
	c.Policy(c.namespace, "own", `{ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: later}}}]}]}`)
	witness := c.run("witness", c.freeAddress()).address
	c.awaitMode(witness, policyrules.Checked)
	c.awaitVerdict(witness, witness, true)
	c.Must(nil, c.Kube.NetworkingV1().NetworkPolicies(caged.Namespace).Delete(c.T.Context(), "deny", metav1.DeleteOptions{}))
	c.removePolicy("own")
	c.awaitMode(witness, policyrules.Open)
	c.restart()
}

// Each change replaces the pod's chains.
func (c *client) testChangingPolicies() {
	c.Policy(c.namespace, "deny", denyAll)
	p := c.run("caged", c.freeAddress())
	c.awaitMode(p.address, policyrules.Checked)
	defer c.throughout(p.address, world, false)()
	for port := uint16(81); port < 100; port++ {
		c.Policy(c.namespace, fmt.Sprint("p", port), fmt.Sprintf(`{egress: [{ports: [{port: %d, protocol: UDP}]}]}`, port))
		c.Await("the policy", func() bool { return c.Passes(datagram(p.address, world, port)) })
	}
}

// database returns a pod that only the other one reaches.
func (c *client) database() (db netip.Addr, friend pod) {
	c.Policy(c.namespace, "db", onlyFriends)
	db, friend = c.run("db", c.freeAddress()).address, c.run("friend", c.freeAddress())
	c.awaitVerdict(world, db, false)
	c.awaitVerdict(friend.address, db, true)
	return db, friend
}

// The new owner gets neither the rules nor the connections of the old one, whatever is down.
func (c *client) testReusedAddress() {
	db, friend := c.database()
	reply := datagram(friend.address, db, 80)
	reply.From, reply.To = reply.To, reply.From
	c.Passes(reply) // establishes the connection
	c.stop()
	c.Must(nil, c.store.Release(friend.owner))
	job := c.assign("ordinary", friend.address)
	defer c.throughout(friend.address, db, false)()
	c.Freeze()
	c.start()
	c.awaitVerdict(friend.address, world, true)
	reports := c.reports.Load()
	c.Thaw()
	c.Await("the API server", func() bool { return c.reports.Load() > reports })

	c.Must(nil, c.store.Release(job))
	c.awaitMode(friend.address, policyrules.Isolated)
	c.assign(policylab.JobID(c.Pod(c.namespace, "stranger")), friend.address)
	if c.run("later", c.freeAddress()); c.reaches(friend.address, world) {
		c.T.Error("a pod connects while the status of another one has its address")
	}
	c.remove(friend.Pod)
	c.awaitVerdict(friend.address, world, true)
}

func (c *client) testRemoteAddress() {
	db, _ := c.database()
	remote := netip.MustParseAddr("10.2.0.9")
	for i, app := range []string{"friend", "stranger", "friend"} {
		p := c.Pod(c.namespace, app)
		p.Status.StartTime = new(metav1.NewTime(time.Now().Add(time.Duration(i) * time.Minute)))
		c.Publish(p, corev1.PodRunning, remote.String())
		c.awaitVerdict(remote, db, app == "friend")
	}
}

func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc >> 20)
}

func (c *client) testBudget() {
	db, friend := c.database()
	c.namespace = "greedy"
	c.Namespace(c.namespace)
	p, before := c.run("p", c.freeAddress()), liveHeap()
	const count = 4
	for i := range count { // each takes 4 MiB
		c.Must(c.Kube.NetworkingV1().NetworkPolicies(c.namespace).Create(c.T.Context(), &networkingv1.NetworkPolicy{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("p", i)},
			Spec:       networkingv1.NetworkPolicySpec{Egress: make([]networkingv1.NetworkPolicyEgressRule, 55000)},
		}, metav1.CreateOptions{}))
	}
	c.awaitMode(p.address, policyrules.Isolated)
	for _, object := range []string{p.Name, c.namespace} {
		c.Await("an event for "+object, func() bool {
			events, err := c.Kube.CoreV1().Events(c.namespace).List(c.T.Context(),
				metav1.ListOptions{FieldSelector: "reason=" + budgetReason + ",involvedObject.name=" + object})
			return err == nil && len(events.Items) > 0 && strings.Contains(events.Items[0].Message, "more than 8 MiB")
		})
	}
	c.Policy("budget", "world", `{ingress: [{from: [{ipBlock: {cidr: 192.0.2.0/24}}]}]}`)
	if c.awaitVerdict(world, db, true); !c.reaches(friend.address, db) {
		c.T.Error("another namespace has lost its connections")
	}
	c.Await("the release of the memory", func() bool { return liveHeap()-before < 8 })
	for i := 1; i < count; i++ {
		c.removePolicy(fmt.Sprint("p", i))
	}
	c.awaitMode(p.address, policyrules.Checked)
	c.removePolicy("p0")
	c.awaitMode(p.address, policyrules.Open)
}

func (c *client) testRepair() {
	db, friend := c.database()
	_, rest, _ := strings.Cut(c.ns.Run("nft list map ip netbridge-policies pods_ingress"), db.String()+" : goto ")
	for _, damage := range []string{
		"flush ruleset", "flush table ip netbridge-policies", "flush map ip netbridge-policies pods_ingress",
		"insert rule ip netbridge-policies forwarded accept", "flush chain ip netbridge-policies " + rest[:len("ingress_")+24],
	} {
		c.ns.Run("nft " + damage)
		c.awaitVerdict(world, db, false)
		c.awaitVerdict(friend.address, db, true)
	}
}

func (c *client) testOutages() {
	db, friend := c.database()
	defer c.throughout(friend.address, db, true)()
	defer c.throughout(world, db, false)()
	c.stop()
	late := c.freeAddress()
	if c.assign(policylab.JobID(c.Pod(c.namespace, "friend")), late); c.reaches(late, world) {
		c.T.Error("a new pod connects without the agent")
	}
	c.Must(nil, os.Remove(c.store.Dir()+"/jobs.json")) // as in an upgrade
	c.Nomad.Pause()
	c.start()
	c.Policy(c.namespace, "friend", `{podSelector: {matchLabels: {app: friend}}}`)
	c.awaitVerdict(world, friend.address, false)
	c.Nomad.Resume()
	c.awaitVerdict(late, db, true)
}
