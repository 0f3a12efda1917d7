package kubelet

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// counts has numbers by name.
type counts map[string]int

func (c counts) String() string {
	var parts []string
	sum := 0
	for _, name := range slices.Sorted(maps.Keys(c)) {
		if sum += c[name]; c[name] > 0 {
			parts = append(parts, fmt.Sprint(name, " ", c[name]))
		}
	}
	return fmt.Sprintf("%d: %s", sum, strings.Join(parts, ", "))
}

// least returns the lowest counts of three rounds. That leaves out periodic work.
func least(round func() counts) counts {
	lowest := round()
	for range 2 {
		now := round()
		for name, n := range lowest {
			lowest[name] = min(n, now[name])
		}
	}
	return lowest
}

// countWork reports what one start executes and requests.
func (c bench) countWork(newImage func() string) {
	for _, node := range []string{devcluster.VirtualNode, devcluster.OnPremNode} {
		start := func() { c.Run(testbed.Pod(node)) }
		c.report.Add("programs of a start on "+node, least(func() counts { return c.programs(start) }).String(), "")
		c.report.Add("requests of a start on "+node, least(func() counts { return c.requests(node, start) }).String(), "")
	}
	c.report.Add("programs of a plain job", least(func() counts {
		var stop func()
		defer func() { stop() }()
		return c.programs(func() { _, stop = c.startJobs(1) })
	}).String(), "")
	for _, missing := range []bool{false, true} {
		pod := testbed.Pod(devcluster.VirtualNode)
		if missing {
			pod.Spec.Containers[0].Image = newImage()
		}
		c.Run(pod)
		c.report.Add(fmt.Sprint("failed pulls of the alias, image missing: ", missing), fmt.Sprint(c.restarts(pod)), "")
	}
}

// restarts returns how often Nomad has repeated the start of a pod's task.
func (c bench) restarts(pod *corev1.Pod) (n uint64) {
	c.Await("Nomad reports the start", func() bool {
		allocs, _, err := c.Nomad.Jobs().Allocations(translate.JobID(c.ClusterID(), pod.UID), false, nil)
		if c.Must(err); allocs[0].ClientStatus != api.AllocClientStatusRunning {
			return false
		}
		n = allocs[0].TaskStates["c"].Restarts
		return true
	})
	return n
}

// programs counts what the whole machine executes during a call, with the kernel's tracer.
func (c bench) programs(during func()) counts {
	root := c.TB.TempDir()
	c.Must(unix.Mount("tracefs", root, "tracefs", 0, ""))
	defer func() { c.Must(unix.Unmount(root, unix.MNT_DETACH)) }()
	dir, err := os.MkdirTemp(filepath.Join(root, "instances"), "bench")
	c.Must(err)
	defer os.Remove(dir)
	c.Must(os.WriteFile(filepath.Join(dir, "events/sched/sched_process_exec/enable"), []byte("1"), 0))
	during()
	trace, err := os.ReadFile(filepath.Join(dir, "trace"))
	c.Must(err)
	all := counts{}
	for _, found := range regexp.MustCompile(`filename=(\S+)`).FindAllStringSubmatch(string(trace), -1) {
		if strings.HasPrefix(found[1], "/proc/") || strings.HasPrefix(found[1], "/dev/fd/") {
			found[1] = "(itself)"
		}
		all[filepath.Base(found[1])]++
	}
	return all
}

// requests counts what a node sends to the API server during a call.
func (c bench) requests(node string, during func()) counts {
	all, series := counts{}, regexp.MustCompile(`(?m)^rest_client_requests_total\{.*method="(\w+)".*\} (\d+)`)
	add := func(sign int) {
		for _, found := range series.FindAllStringSubmatch(c.Kubectl("", "get", "--raw=/api/v1/nodes/"+node+"/proxy/metrics"), -1) {
			n, err := strconv.Atoi(found[2])
			c.Must(err)
			all[found[1]] += sign * n
		}
	}
	add(-1)
	during()
	add(1)
	return all
}
