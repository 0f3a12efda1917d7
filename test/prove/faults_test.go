package prove

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/podprobe"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/prove"
)

// fault takes a behaviour away from the job or pod of one probe.
type fault struct {
	// want is a part of the probe's failure.
	want string
	// job changes the job before Nomad gets it.
	job func(*api.Job, *api.TaskGroup)
	// request and answer are pairs of an old and a new text, in the other requests for the job and in all answers.
	request, answer []string
	// running is called before anybody learns from a request that the allocation runs.
	running func(victim) error
	// stopping is called before Nomad gets a request to stop the allocation.
	stopping func(victim) error
}

func renameTask(_ *api.Job, g *api.TaskGroup) { g.Tasks[0].Name = "renamed" }

func setConfig(key string, value any) func(*api.Job, *api.TaskGroup) {
	return func(_ *api.Job, g *api.TaskGroup) { g.Tasks[0].Config[key] = value }
}

var faults = map[string]fault{
	"long grace period": {want: "ProgressDeadline", job: func(j *api.Job, g *api.TaskGroup) {
		j.Update.ProgressDeadline, g.Update.ProgressDeadline = nil, nil
	}},
	"hidden directories": {want: "exit code 1 Error /alloc/more", job: func(_ *api.Job, g *api.TaskGroup) {
		volumes, _ := g.Tasks[0].Config["volumes"].([]any)
		g.Tasks[0].Config["volumes"] = append(volumes, currentPlugins+":/alloc/more:ro")
	}},

	"container names":  {want: "got renamed-", job: renameTask, answer: []string{`"renamed"`, `"main"`}},
	"task directories": {want: "renamed/local", job: renameTask, answer: []string{`"renamed"`, `"main"`}},
	"container files":  {want: "want a log file", job: setConfig("logging", []any{map[string]any{"type": "json-file"}})},
	"CNI state": {want: "want one entry", running: func(v victim) error {
		return os.Remove(v.machine.Path("/var/lib/cni/results/nomad-" + v.ID + "-eth0"))
	}},
	"network namespace": {want: "in the namespace", job: func(_ *api.Job, g *api.TaskGroup) { g.Networks = nil }},
	"network none":      {want: "eth0", job: setConfig("network_mode", "host")},
	"plugin processes": {want: `got ["executor"]`, job: func(_ *api.Job, g *api.TaskGroup) {
		g.Tasks[0].LogConfig.Disabled = new(true)
	}},
	"prestart tasks": {want: "after both prestart tasks", job: func(_ *api.Job, g *api.TaskGroup) {
		g.Tasks[0].Lifecycle, g.Tasks[1].Lifecycle = nil, nil
	}},
	"restart of all tasks": {want: "prestart main main", request: []string{`"AllTasks":true`, `"AllTasks":false`}},
	"local image":          {want: "Failed to pull", job: setConfig("force_pull", true)},
	"pull retry": {want: "a start after the failed pull", job: func(_ *api.Job, g *api.TaskGroup) {
		g.RestartPolicy.Attempts = new(0)
	}},
	"pull messages": reworded("Downloading image", "Fetching image"),
	"dry run":       reworded("} != ", "} is not "),
	"helper jobs": {want: "nomad-kubelet-hold", job: func(_ *api.Job, g *api.TaskGroup) {
		if g.Tasks[0].Lifecycle != nil { // as a Nomad that wants a main task
			g.Tasks = nil
		}
	}},
	"invalid job":           reworded("occurred", "found"),
	"invalid driver config": reworded("failed to parse config", "bad settings"),
	"failed create":         reworded("failed to create container", "no container"),
	"failed start":          reworded("API error", "Docker says"),
	"failed hook":           reworded("Task hook failed", "Hook Error"),
	"failed network":        reworded("pre-run hook", "setup step"),
	"ended sandbox":         reworded("cannot join network", "cannot enter network"),
	"exit details":          {want: "oom_killed=true", answer: []string{"oom_killed", "out_of_memory"}},
	"signal after exit":     reworded("not running", "has ended"),
	"stopped allocation":    reworded("migrated", "moved"),

	"Docker restart": {want: "NetworkLost", running: func(v victim) error {
		docker, err := client.New(client.WithHost(v.machine.DockerHost()))
		if err != nil {
			return err
		}
		defer docker.Close()
		_, err = docker.ContainerUpdate(v.t.Context(), "nomad_init_"+v.ID,
			client.ContainerUpdateOptions{RestartPolicy: &container.RestartPolicy{Name: container.RestartPolicyDisabled}})
		return err
	}},
	"Nomad restart": {want: "restart count 0", running: atNextStart("docker kill main-$ID")},
	"network check": {want: "the same pause container", running: atNextStart("docker restart nomad_init_$ID")},
	"reboot":        {want: "NetworkLost", running: atNextStart("docker rm -f nomad_init_$ID")},
	"no Docker":     reworded("dial unix", "no socket"),

	"qemu arguments": {want: `got "-machine type=pc,accel=tcg -nographic"`, job: setConfig("guest_agent", false)},
	"VM stop": {want: "want a shutdown of the guest", stopping: func(v victim) error {
		return os.Remove(filepath.Join(v.machine.DataDir(), "alloc", v.ID, "main", "qm.sock"))
	}},
	"drain": {want: "must hold up the drain", job: func(_ *api.Job, g *api.TaskGroup) { g.Migrate.MaxParallel = new(1) }},
	"VM and Nomad restart": {want: "restart count 0", running: func(v victim) error {
		processes, _ := filepath.Glob(v.machine.Path("/proc/[0-9]*")) // the pattern is valid
		for _, dir := range processes {
			line, _ := os.ReadFile(dir + "/cmdline") // empty if the process has ended
			if program, args, _ := strings.Cut(string(line), "\x00"); strings.Contains(program, "qemu-system") &&
				strings.Contains(args, v.ID) {
				return atNextStart("kill -9 " + filepath.Base(dir))(v)
			}
		}
		return errors.New("the VM has no process")
	}},
	// host-local refuses an allocation that still has a lease.
	"VM reboot": {want: "NetworkLost", running: func(v victim) error {
		return atNextStart(`printf '%s\r\neth0' $ID >/var/lib/cni/networks/nomad/` + v.NetworkStatus.Address)(v)
	}},
	"lost process": reworded("Failed Restoring Task", "Task Missing"),
	"lost client":  reworded("is lost", "has vanished"),
}

// reworded is a Nomad that has other words for something.
func reworded(old, now string) fault { return fault{want: now, answer: []string{old, now}} }

// atNextStart makes the next start of the victim's Nomad client run a script, with the allocation in $ID.
func atNextStart(script string) func(victim) error {
	return func(v victim) error {
		file := filepath.Join(v.slot.Home, v.machine.Nomad()+".next")
		return os.WriteFile(file, fmt.Appendf(nil, "ID=%s\n%s\n", v.ID, script), 0o644)
	}
}

var only = flag.String("only", "", "run only these probes in TestEachProbeFails, separated by commas")

// Each fault hits one probe. All others are older probes of the thorough test, which must pass.
func TestEachProbeFails(t *testing.T) {
	r := newRun(t)
	r.start(r.faultyNomad(), currentPlugins, "--only="+*only)
	got, names := r.finish(1), prove.Names()
	if *only != "" {
		names = strings.Split(*only, ",")
	}
	for _, name := range names {
		c := got.check(name)
		switch f, hit := faults[name]; {
		case hit && (c.Result != report.Fail || !strings.Contains(c.Found, f.want) || c.Breaks == ""):
			t.Errorf("%s: got %+v, want a failure with %q", name, c, f.want)
		case !hit && !slices.Contains(podprobe.Names(), name):
			t.Errorf("%s has no fault", name)
		case !hit && c.Result != report.OK:
			t.Errorf("%s: got %+v, want ok", name, c)
		}
	}
	want := fmt.Sprintf("%d of %d probes failed", got.Count(report.Fail), len(names))
	if !strings.Contains(r.stderr.String(), want) {
		t.Errorf("the error lacks %q", want)
	}
}
