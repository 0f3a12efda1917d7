package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab"
)

// drainDeadline is the deadline of the drains in [fleet.testChaos].
const drainDeadline = 40 * time.Second

// damagedState is in the panic of a Nomad client that has stored an allocation without its job (hashicorp/nomad#19972).
// The test then follows docs/operate/lost-clients.md.
const damagedState = "client.(*Client).hasLocalState"

// chaos is one run of [fleet.testChaos].
type chaos struct {
	fleet
	t     *testing.T
	ns    string
	diary string

	mu sync.Mutex
	// counts says how often each fault and each observation has happened.
	counts map[string]int
	// deadlines has the deadline of each client's latest drain.
	deadlines map[string]time.Time
}

// testChaos breaks clients, servers and nomad-kubelet at random, and drains clients, all at the same time. It checks
// the workloads of fleet_workloads_test.go throughout. E2E_FLEET_SECONDS sets how long new faults begin.
func (f fleet) testChaos(t *testing.T, ns string) {
	c := &chaos{fleet: f, t: t, ns: ns, counts: map[string]int{}, deadlines: map[string]time.Time{}}
	stopLoad, verify := c.startWorkloads()
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(envNumber(t, "E2E_FLEET_SECONDS", 60))*time.Second)
	defer cancel()
	var lanes sync.WaitGroup
	seeds := newRand(t)
	moves, finishMoves := c.moveFaults()
	for _, faults := range [][]fault{c.clientFaults(), c.controlFaults(), {{"drain", c.drain}}, moves} {
		r := rand.New(rand.NewPCG(seeds.Uint64(), 0))
		lanes.Go(func() { c.inject(ctx, r, faults) })
	}
	lanes.Wait()
	lastFault := time.Now()
	stopLoad()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, what := range slices.Sorted(maps.Keys(c.counts)) {
			t.Logf("%7d %s", c.counts[what], what)
		}
		if t.Failed() {
			plugins, _, _ := c.nomad.Jobs().PrefixList(storagelab.PluginJob) // only for the log
			t.Log(c.describeClients(), c.describeJobs(plugins))
		}
	}()
	eventually(t, 2*time.Minute, "all workloads have recovered", c.recoveredWithRoom)
	t.Logf("all workloads have recovered %s after the last fault", time.Since(lastFault).Round(time.Second))
	finishMoves()
	eventually(t, 2*time.Minute, "all workloads have followed their claims", c.recoveredWithRoom)
	verify()
	if got := len(f.namespaces()) > 0; got != *fleetPodNetwork {
		t.Errorf("there are pods without a pause container: got %t, want %t", got, *fleetPodNetwork)
	}
}

// describeClients returns what Nomad's servers know of the clients and their agents.
func (c *chaos) describeClients() (text string) {
	clients, _, clientsErr := c.nomad.Nodes().List(nil)
	agents, _, agentsErr := c.nomad.Jobs().Allocations(agentapi.Job, true, &api.QueryOptions{Namespace: agentapi.Namespace})
	if err := errors.Join(clientsErr, agentsErr); err != nil {
		return err.Error()
	}
	for _, n := range clients {
		text += fmt.Sprintf("\n%s is %s and %s", n.Name, n.Status, n.SchedulingEligibility)
	}
	for _, a := range agents {
		text += fmt.Sprintf("\nthe agent on %s is %s since %s", a.NodeName, a.ClientStatus, timeOfDay(a.ModifyTime))
	}
	return text
}

func (c *chaos) count(what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[what]++
}

// powerCut is the first fault of its lane, so that also the shortest run has one.
const powerCut = "kill a machine"

// fault breaks the component with an index from 0 to 2, calls wait, and repairs the component.
type fault struct {
	name string
	run  func(index int, wait func()) error
}

// inject runs one fault after the other until ctx ends. It runs each fault once before it repeats one.
func (c *chaos) inject(ctx context.Context, r *rand.Rand, faults []fault) {
	seconds := func(most int) time.Duration { return time.Duration(1+r.IntN(most)) * time.Second }
	for {
		order := r.Perm(len(faults))
		if i := slices.IndexFunc(order, func(i int) bool { return faults[i].name == powerCut }); i > 0 {
			order[0], order[i] = order[i], order[0]
		}
		for _, i := range order {
			index, length := r.IntN(3), seconds(30)
			if !timeutil.Sleep(ctx, seconds(50/len(faults))) || c.t.Failed() {
				return
			}
			c.t.Logf("%s: %s (%d) for %s", time.Now().Format(time.TimeOnly), faults[i].name, index+1, length)
			c.count("faults: " + faults[i].name)
			c.apply(faults[i], index, func() { timeutil.Sleep(ctx, length) })
		}
	}
}

// apply runs one fault.
func (c *chaos) apply(f fault, index int, wait func()) {
	err := f.run(index, wait)
	if err != nil && strings.Contains(err.Error(), damagedState) {
		c.count("repairs of a Nomad client that crashed at its start")
		err = c.repair(c.t.Context(), c.Machines()[index])
	}
	if err != nil {
		c.t.Errorf("%s: %v", f.name, err)
	}
}

// outage returns a fault that stops a component, and starts it again.
func (c *chaos) outage(name string, stop func(context.Context, string) error, component func(int) string) fault {
	return fault{name, func(i int, wait func()) error {
		err := stop(c.t.Context(), component(i))
		wait()
		return errors.Join(err, c.Start(c.t.Context(), component(i)))
	}}
}

func (c *chaos) clientFaults() []fault {
	machines := c.Machines()
	whole := func(name string, stop func(*devcluster.Machine, context.Context) error) fault {
		return fault{name, func(i int, wait func()) error {
			err := stop(machines[i], c.t.Context())
			wait()
			return errors.Join(err, machines[i].Start(c.t.Context()))
		}}
	}
	docker := func(i int) string { return machines[i].Docker() }
	nomad := func(i int) string { return machines[i].Nomad() }
	return []fault{
		whole(powerCut, (*devcluster.Machine).Kill), whole("shut down a machine", (*devcluster.Machine).Stop),
		whole("cut off a machine", (*devcluster.Machine).Cut),
		c.outage("stop Docker", c.Stop, docker), c.outage("kill Docker", c.Kill, docker),
		c.outage("stop a Nomad client", c.Stop, nomad), c.outage("kill a Nomad client", c.Kill, nomad),
	}
}

func (c *chaos) controlFaults() []fault {
	server := func(i int) string { return c.Servers()[i] }
	provider := func(int) string { return devcluster.NomadKubelet }
	return []fault{
		c.outage("kill a server", c.Kill, server), c.outage("stop a server", c.Stop, server),
		c.outage("kill nomad-kubelet", c.Kill, provider), c.outage("stop nomad-kubelet", c.Stop, provider),
		// The connections of a frozen server stay open, and get no answers.
		{"freeze a server", func(i int, wait func()) error {
			err := c.Signal(server(i), syscall.SIGSTOP)
			wait()
			return errors.Join(err, c.Signal(server(i), syscall.SIGCONT))
		}},
	}
}

// drain drains a client, and then ends or cancels the drain.
func (c *chaos) drain(i int, wait func()) error {
	name := c.Machines()[i].Name
	update := func(spec *api.DrainSpec) (err error) {
		for range 60 { // the server can be down, or have no leader
			var nodes []*api.NodeListStub
			if nodes, _, err = c.nomad.Nodes().List(&api.QueryOptions{Filter: fmt.Sprintf("Name == %q", name)}); err == nil {
				if len(nodes) == 0 { // fleet.repair has purged the client, which returns without a drain
					c.count("drains of a purged client")
					break
				}
				if _, err = c.nomad.Nodes().UpdateDrain(nodes[0].ID, spec, spec == nil, nil); err == nil {
					break
				}
			}
			time.Sleep(time.Second)
		}
		return err
	}
	c.mu.Lock()
	c.deadlines[name] = time.Now().Add(drainDeadline)
	c.mu.Unlock()
	err := update(&api.DrainSpec{Deadline: drainDeadline})
	wait()
	wait()
	return errors.Join(err, update(nil))
}

// balance starts a load balancer for some addresses, and returns its URL. It sends each connection to a random server
// that accepts it.
func balance(t *testing.T, servers ...string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	forward := func(in net.Conn) {
		defer in.Close()
		for _, i := range rand.Perm(len(servers)) {
			if out, err := net.Dial("tcp", servers[i]); err == nil {
				go func() { _, _ = io.Copy(out, in); _ = out.Close() }()
				_, _ = io.Copy(in, out)
				return
			}
		}
	}
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			go forward(in)
		}
	}()
	return "http://" + l.Addr().String()
}
