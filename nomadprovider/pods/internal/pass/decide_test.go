package pass

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// decider is [Decide], or a faulty version of it.
type decider func(*Pass) Verdict

// blindTo returns a decider that misses a part of its input.
func blindTo(hide func(*Pass)) decider {
	return func(p *Pass) Verdict {
		blind := *p
		blind.Pod = new(*p.Pod)
		hide(&blind)
		return Decide(&blind)
	}
}

func is(v Verdict, steps ...Step) bool { return slices.Contains(steps, v.Step) }

// rules hold for each combination of the inputs. v is the verdict of decide. Each rule has faults that break it.
var rules = map[string]struct {
	holds  func(p *Pass, v Verdict, decide decider) bool
	faults []decider
}{
	"a deleted or finished pod never starts": {
		func(p *Pass, v Verdict, _ decider) bool {
			return p.Pod.DeletionTimestamp == nil && !podview.Finished(p.Pod) || !is(v, Start, Withdraw, Recreate, Run)
		},
		[]decider{
			blindTo(func(p *Pass) { p.Pod.DeletionTimestamp = nil }),
			blindTo(func(p *Pass) { p.Pod.Status.Phase = corev1.PodRunning }),
		},
	},
	"a finished pod keeps its result": {
		func(p *Pass, v Verdict, _ decider) bool {
			return !podview.Finished(p.Pod) || is(v, AwaitNode, Terminate, StopFinished)
		},
		[]decider{blindTo(func(p *Pass) { p.Pod.Status.Phase = corev1.PodRunning })},
	},
	"no pod gets a second job while the first can run": {
		func(p *Pass, v Verdict, _ decider) bool {
			switch v.Step {
			case Start:
				return !p.Registered && translate.AllocID(&p.Pod.Status) == ""
			case Recreate:
				return p.Alloc.ClientTerminalStatus()
			}
			return true
		},
		[]decider{
			blindTo(func(p *Pass) { p.Registered = false }),
			blindTo(func(p *Pass) { p.Pod.Status.ContainerStatuses = nil }),
		},
	},
	"a container that has started never gets a second job": {
		func(p *Pass, v Verdict, _ decider) bool {
			idle := p.Driver == translate.DriverMock || v.Why.Reason == ReasonMachineType // whatever Nomad reports
			return !is(v, Withdraw, Recreate) || idle || !p.AnyStarted()
		},
		[]decider{blindTo(func(p *Pass) { p.Containers = nil })},
	},
	"a pod fails at once only if nothing of it can run": {
		func(p *Pass, v Verdict, _ decider) bool { return v.Step != Fail || len(podview.Live(p.Entry)) == 0 },
		[]decider{blindTo(func(p *Pass) { p.Alloc, p.Entry.Allocs, p.Containers = nil, nil, nil })},
	},
	"a pod whose containers may run unseen is neither removed nor updated": {
		func(p *Pass, v Verdict, _ decider) bool {
			return !p.Unconfirmed() || podview.Finished(p.Pod) || is(v, Disrupt, AwaitClient)
		},
		[]decider{blindTo(func(p *Pass) {
			if p.Unconfirmed() {
				p.Alloc = new(*p.Alloc)
				p.Alloc.ClientStatus = api.AllocClientStatusRunning
			}
		})},
	},
	"a disruption that has begun goes on": {
		func(p *Pass, v Verdict, _ decider) bool {
			begun := cmp.Or(p.Marks.Disruption.Reason, p.Pod.Status.Reason) != ""
			return !begun || p.Alloc == nil || podview.Finished(p.Pod) || v.Step == Disrupt
		},
		[]decider{
			blindTo(func(p *Pass) { p.Pod.Status.Reason = "" }),
			blindTo(func(p *Pass) { p.Marks.Disruption = Cause{} }),
		},
	},
	"a job that is being withdrawn gets no files": {
		func(p *Pass, v Verdict, _ decider) bool {
			return v.Step != Run || p.Marks.Withdrawal.Job != createIndex || p.stopped() || p.MayHaveRun()
		},
		[]decider{blindTo(func(p *Pass) { p.Marks.Withdrawal = Withdrawal{} })},
	},
	"the loss of a leader's memory never fails a pod": {
		func(p *Pass, v Verdict, decide decider) bool {
			if is(v, EndLost, Disrupt, Fail) {
				return true
			}
			newLeader := *p
			newLeader.Marks = Marks{}
			next := decide(&newLeader)
			return !is(next, EndLost, Disrupt, Fail) || next.Why == DeadlineExceeded // that fails it with any leader
		},
		[]decider{blindTo(func(p *Pass) { p.Pod.Status.Conditions = nil })}, // only the leader knows of a withdrawal
	},
}

func TestRulesHoldForAllInputs(t *testing.T) {
	type fault struct {
		rule  string
		index int
	}
	broken, caught, steps := map[string]bool{}, map[fault]bool{}, map[Step]int{}
	for options := range combinations {
		p := newWorld(options...).pass()
		v := Decide(p)
		steps[v.Step]++
		for name, rule := range rules {
			if !rule.holds(p, v, Decide) && !broken[name] {
				broken[name] = true
				t.Errorf("%s: got %+v for: %s", name, v, describe(options))
			}
			for i, decide := range rule.faults {
				if f := (fault{name, i}); !caught[f] && !rule.holds(p, decide(p), decide) {
					caught[f] = true
				}
			}
		}
	}
	for name, rule := range rules {
		for i := range rule.faults {
			if !caught[fault{name, i}] {
				t.Errorf("%s: the rule misses its fault %d", name, i)
			}
		}
	}
	all := []Step{AwaitNode, EndLost, Disrupt, AwaitClient, Terminate, StopFinished, Start, Withdraw, Fail, Recreate, Run}
	if got := slices.Sorted(maps.Keys(steps)); !slices.Equal(got, slices.Sorted(slices.Values(all))) {
		t.Errorf("the inputs reach only the steps %v", got)
	}
	t.Log("verdicts:", steps)
}

func TestVerdicts(t *testing.T) {
	for list, want := range map[string]string{
		"no Node":                         "AwaitNode",
		"no job":                          "Start",
		"no job, overdue":                 "Fail DeadlineExceeded",
		"no job, deleted":                 "Terminate",
		"unplaced":                        "Run",
		"unplaced, stopped":               "Fail NomadJobLost",
		"unplaced, stopped, withdrawn":    "Withdraw RoomChanged",
		"pending, surplus":                "Disrupt OutOfpods",
		"pending, pressured":              "Disrupt Evicted",
		"pending, stopped":                "Disrupt ContainerInterrupted",
		"pending, stopped, silent":        "Run",
		"pending, stopped, withdrawn":     "Withdraw RoomChanged",
		"failed start":                    "Recreate",
		"failed start, stopped":           "Recreate",
		"failed start, overdue":           "Fail DeadlineExceeded",
		"VM, running, held back":          "Withdraw MachineTypeKept",
		"started, no job":                 "EndLost",
		"started, unplaced":               "EndLost",
		"started, running, runs":          "Run",
		"started, running":                "Run",
		"started, running, long wait":     "Disrupt NomadAllocationLost",
		"started, unknown":                "AwaitClient",
		"started, unknown, deleted":       "AwaitClient",
		"started, lost":                   "Disrupt NomadAllocationLost",
		"started, lost, gone":             "Disrupt NomadClientLost",
		"started, replaced, runs":         "Disrupt NomadAllocationReplaced",
		"started, preempted, runs":        "Disrupt NomadAllocationReplaced",
		"started, complete, exited":       "Run",
		"started, complete, signalled":    "Disrupt ContainerInterrupted",
		"finished, complete, exited":      "StopFinished",
		"finished, deleted, complete":     "Terminate",
		"started, deleted, running":       "Terminate",
		"started, running, runs, stopped": "Disrupt ContainerInterrupted",

		"started, running, runs, stopped, overdue":   "Run",
		"started, running, runs, stopped, withdrawn": "Disrupt ContainerInterrupted",
		"started, running, runs, not needed":         "Disrupt ContainerInterrupted",
		"started, running, exited, not needed":       "Run",
		"started, running, exited, stopped":          "Run",
		"started, running, runs, deleted, shortage":  "Disrupt Evicted",
		"unplaced, stopped, earlier job withdrawn":   "Fail NomadJobLost",
		"VM, complete, stopped, held VM withdrawn":   "Withdraw MachineTypeKept",
		"VM, running, stopped, held back":            "Withdraw MachineTypeKept",
		"pending, withdrawal intended":               "Withdraw Resized",
		"pending, stopped, withdrawal intended":      "Disrupt ContainerInterrupted",
		"first layout, canceled, stopped, withdrawn": "Withdraw RoomChanged",
		"first layout, running, stopped, withdrawn":  "Disrupt ContainerInterrupted",
	} {
		w := newWorld(named(t, list)...)
		p, before := w.pass(), w.pass()
		v := Decide(p)
		if got := strings.TrimSpace(string(v.Step) + " " + v.Why.Reason); got != want {
			t.Errorf("%s: got %s, want %s", list, got, want)
		}
		if !reflect.DeepEqual(p, before) || !reflect.DeepEqual(w, newWorld(named(t, list)...)) {
			t.Errorf("%s: the decision has changed its input", list)
		}
	}
}

// A job that somebody stops fails its pod, unless the containers had finished the pod before.
func TestStoppedJobAndRestartPolicy(t *testing.T) {
	for _, c := range []struct {
		policy corev1.RestartPolicy
		code   int32
		want   Step
	}{
		{corev1.RestartPolicyAlways, 0, Disrupt}, {corev1.RestartPolicyAlways, 1, Disrupt},
		{corev1.RestartPolicyOnFailure, 0, Run}, {corev1.RestartPolicyOnFailure, 1, Disrupt},
		{corev1.RestartPolicyNever, 0, Run}, {corev1.RestartPolicyNever, 1, Run},
	} {
		w := newWorld(named(t, "started, running, stopped")...)
		w.pod.Spec.RestartPolicy = c.policy
		record(func(r *agentapi.Run) { exit(r); r.Last().Code, r.Sleeper = &c.code, "2" })(w)
		if got := Decide(w.pass()); got.Step != c.want {
			t.Errorf("%s after exit code %d: got %+v, want %s", c.policy, c.code, got, c.want)
		}
	}
}

// The package uses no context, clock or client, and nothing that does input or output.
func TestPackageIsPure(t *testing.T) {
	impure := regexp.MustCompile(`"(context|io|os|sync|net|log|math/rand)["/]|k8s.io/(client-go|utils/clock)|hclog|` +
		`\btime\.(Now|Since|Until|Sleep|After|Tick|New\w+)\(|metav1\.Now|` +
		`\b(api\.Client|allocs\.Cache|agents\.Agents|fleet\.Fleet|podclaims\.Keeper)\b`)
	files, err := filepath.Glob("*.go")
	if len(files) == 0 {
		t.Fatal("no files: ", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if found := impure.Find(text); err != nil || found != nil && !strings.HasSuffix(file, "_test.go") {
			t.Errorf("%s uses %s (error: %v)", file, found, err)
		}
	}
}
