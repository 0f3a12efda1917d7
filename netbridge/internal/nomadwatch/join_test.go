package nomadwatch

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// The ID is from Nomad 1.6.3.
func TestCheckIDOfNomad(t *testing.T) {
	got := assume.CheckID("a1668305-55f7-fd99-741c-000fa1b3daf8", "g", assume.CheckSettings{
		Name: "alive", Type: "http", PortLabel: "a", OnUpdate: "require_healthy", AddressMode: "host",
		Interval: time.Second, Timeout: 2 * time.Second, Protocol: "http", Path: "/ok", Method: "GET",
	})
	if want := "3ef3e36814255033c4a97adfb5216121"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// declare returns a block with checks, which are given as names and paths.
func declare(task, name, port string, checks ...string) *block {
	b := &block{Name: name, PortLabel: port, TaskName: task, group: "g", task: task}
	for c := range slices.Chunk(checks, 2) {
		b.Checks = append(b.Checks, assume.CheckSettings{TaskName: task, Name: c[0], Path: c[1]})
	}
	return b
}

func (b *block) tagged(tag string, canary ...string) *block {
	b.Tags, b.CanaryTags = []string{tag}, canary
	return b
}

func report(task, service, name, path string, h Health) result {
	id := assume.CheckID("a", "g", assume.CheckSettings{TaskName: task, Name: name, Path: path})
	return result{id: id, task: task, service: service, check: name, time: 2, health: h}
}

func (r result) stale() result { r.time--; return r }

func (r result) withID(id string) result { r.id = id; return r }

// register returns a registration of the service web.
func register(owner, port string, tags ...string) *api.ServiceRegistration {
	return &api.ServiceRegistration{
		ID: "_nomad-task-a-" + owner + "-web-" + port, AllocID: "a", ServiceName: "web", Tags: tags,
	}
}

func TestEachInstanceHasItsOwnChecks(t *testing.T) {
	const unnamed, job = `service: "web" check`, "${NOMAD_JOB_NAME}"
	type registrations = []*api.ServiceRegistration
	one := registrations{register("group-g", "p")}
	two := append(one, register("group-g", "q"))
	up, down := verdict{health: Healthy}, verdict{health: Unhealthy}
	for name, c := range map[string]struct {
		blocks        []*block
		results       []result
		registrations registrations
		want          []verdict
	}{
		"two ports": {
			[]*block{declare("", "web", "p", "x", "/"), declare("", "web", "q", "y", "/")},
			[]result{report("", "web", "x", "/", Healthy), report("", "web", "y", "/", Unhealthy)},
			two, []verdict{up, down},
		},
		"a block without checks": {
			[]*block{declare("", "web", "p"), declare("", "web", "q", "y", "/")},
			[]result{report("", "web", "y", "/", Unhealthy)},
			two, []verdict{up, down},
		},
		"the group and two tasks, with one port": {
			[]*block{
				declare("", "web", "p", "x", "/"),
				declare("s", "web", "p", "x", "/"),
				declare("t", "web", "p", "x", "/"),
			},
			[]result{
				report("", "web", "x", "/", Unknown),
				report("s", "web", "x", "/", Healthy),
				report("t", "web", "x", "/", Unhealthy),
			},
			append(one, register("s", "p"), register("t", "p")), []verdict{{health: Unknown}, up, down},
		},
		"default names": {
			[]*block{declare("", "web", "p", unnamed, "/p"), declare("", "web", "q", unnamed, "/q")},
			[]result{report("", "web", unnamed, "/p", Healthy), report("", "web", unnamed, "/q", Unhealthy)},
			two, []verdict{up, down},
		},
		"default names, and unknown IDs": {
			[]*block{declare("", "web", "p", unnamed, "/p"), declare("", "web", "q", unnamed, "/q")},
			[]result{
				report("", "web", unnamed, "", Healthy).withID("1"),
				report("", "web", unnamed, "", Unhealthy).withID("2"),
			},
			two, []verdict{{Unhealthy, Mixed}, {Unhealthy, Mixed}},
		},
		"default names in one block, with variables in the paths": {
			[]*block{declare("", "web", "p", unnamed, "/${A}", unnamed, "/${B}")},
			[]result{report("", "web", unnamed, "/a", Healthy), report("", "web", unnamed, "/b", Unhealthy).stale()},
			one, []verdict{down},
		},
		"equal checks of one service": {
			[]*block{declare("", "web", "p", unnamed, "/"), declare("", "web", "q", unnamed, "/")},
			[]result{report("", "web", unnamed, "/", Healthy)},
			two, []verdict{{Healthy, Mixed}, {Healthy, Mixed}},
		},
		"an equal check of another service": {
			[]*block{declare("", "web", "p", "alive", "/"), declare("", "web", "q", "alive", "/", "own", "/")},
			[]result{report("", "db", "alive", "/", Unhealthy), report("", "web", "own", "/", Unknown)},
			two, []verdict{{Healthy, NotRun}, {Unknown, NotRun}},
		},
		"no result": {
			[]*block{declare("", "web", "p", "x", "/", "y", "/"), declare("", "web", "q", "z", "/", "y", "/q")},
			[]result{report("", "web", "x", "/", Healthy), report("", "web", "z", "/", Unhealthy)},
			two, []verdict{{Unknown, NoResult}, {Unhealthy, NoResult}},
		},
		"no block": {nil, nil, one, []verdict{{Unknown, NoResult}}},
		"replaced variables": {
			[]*block{
				declare("", job, "p", job, "/p"),
				declare("", job, "${PORT}-q", job, "/q"),
				declare("", "${X}", "r", "${X}", "/p"),
			},
			[]result{
				report("", "web", "web", "/p", Healthy),
				report("", "web", "web", "/q", Unhealthy),
				report("", "x", "x", "/p", Unhealthy),
			},
			append(one, register("group-g", "x-q")), []verdict{up, down},
		},
		"variables that stay in the results": {
			[]*block{declare("t", "${A}${B}", "p", "x", "/p"), declare("t", "${C}", "q", "x", "/q")},
			[]result{report("t", "w${B}", "x", "/p", Healthy), report("t", "${C}", "x", "/q", Unhealthy)},
			registrations{register("t", "p")}, []verdict{up},
		},
		"a fixed name beside a variable": {
			[]*block{declare("", "web", "p", "x", "/"), declare("", job, "p", "y", "/")},
			[]result{report("", "web", "x", "/", Healthy), report("", job, "y", "/", Unhealthy)},
			one, []verdict{up},
		},
		"variables and tags": {
			[]*block{
				declare("", "${A}", "p", "x", "/").tagged("a-${N}"),
				declare("", "${B}", "p", "y", "/").tagged("b-${N}"),
			},
			[]result{report("", "${A}", "x", "/", Healthy), report("", "${B}", "y", "/", Unhealthy)},
			registrations{register("group-g", "p", "a-0")}, []verdict{up},
		},
		"variables and canary tags": {
			[]*block{
				declare("", "${A}", "p", "x", "/").tagged("a", "new"),
				declare("", "${B}", "p", "y", "/").tagged("b"),
			},
			[]result{report("", "${A}", "x", "/", Healthy), report("", "${B}", "y", "/", Unhealthy)},
			registrations{register("group-g", "p", "new")}, []verdict{up},
		},
		"only variables": {
			[]*block{declare("", "${A}", "p", "x", "/"), declare("", "${B}", "p", "y", "/")},
			[]result{report("", "${A}", "x", "/", Healthy), report("", "${B}", "y", "/", Unhealthy)},
			one, []verdict{{Unhealthy, Mixed}},
		},
		"a result from before a restart": {
			[]*block{declare("", job, "p", job, "/")},
			[]result{report("", job, job, "/", Unhealthy).stale(), report("", "web", "web", "/", Healthy)},
			one, []verdict{up},
		},
	} {
		verdicts := join(c.registrations, c.blocks, c.results)
		var got []verdict
		for _, reg := range c.registrations {
			got = append(got, verdicts[reg.ID])
		}
		if len(verdicts) != len(c.want) || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestCanBecome(t *testing.T) {
	for text, want := range map[string]bool{
		"a-1-2-z": true, "a---z": true, "a-${X}-2-z": true, "a-${X}-${Y}-z": true,
		"a--z": false, "b-1-2-z": false, "a-1-2-zz": false, "a-${Z}-2-z": false, "a-${-2-z": false,
	} {
		if got := canBecome("a-${X}-${Y}-z", text); got != want {
			t.Errorf("%s: got %t, want %t", text, got, want)
		}
	}
}
