package e2e

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// A probe whose program cannot start is an error, which restarts nothing. The exit code of a shell is a failure.
func TestProbeCannotStart(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	probe := func(command ...string) option {
		return func(p *corev1.Pod) {
			c := &p.Spec.Containers[0]
			c.LivenessProbe = everySecond(corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: command}})
			c.LivenessProbe.PeriodSeconds = 5
		}
	}
	// The probe fails until the guest agent runs.
	patient := func(p *corev1.Pod) { p.Spec.Containers[0].LivenessProbe.FailureThreshold = 1000 }
	shell := create(t, kube, ns, pod("shell", "sleep 600", probe("sh", "-c", "/etc")))
	errored := []*corev1.Pod{
		create(t, kube, ns, pod("missing", "sleep 600", probe("check-health"))),
		create(t, kube, ns, pod("directory", "sleep 600", probe("/etc"))),
		create(t, kube, ns, pod("sandbox", "sleep 600", probe("check-health"), sandboxed)),
		create(t, kube, ns, vmPod("vm", cpu("100m"), probe("check-health"), patient)),
	}
	await(t, kube, shell, 2*time.Minute, "failed", phase(corev1.PodFailed))
	for _, p := range errored {
		await(t, kube, p, 3*time.Minute, "ready", ready)
		eventually(t, time.Minute, p.Name+" has two probes without a result", func() error {
			return seriesWithin(t, "metrics/probes", map[string][2]float64{"prober_probe_total": {2, math.Inf(1)}},
				`namespace="`+ns+`"`, `pod="`+p.Name+`"`, `result="unknown"`)
		})
		await(t, kube, p, 5*time.Second, "still ready", ready)
	}
	awaitEventWith(t, kube, errored[0], "Unhealthy", "Liveness probe errored")
}

// The containers of a pod have the same files in /etc. The start of a container resets only the hosts file.
func TestSharedFilesInEtc(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const resolver = "nameserver 127.0.0.1"
	prepared := func(p *corev1.Pod) {
		p.Spec.DNSConfig = &corev1.PodDNSConfig{Searches: []string{"example.test"}}
		p.Spec.InitContainers = []corev1.Container{
			container("init", "echo "+resolver+" >/etc/resolv.conf && echo 127.0.0.2 early >>/etc/hosts"),
		}
	}
	two := create(t, kube, ns, pod("two", "sleep 600", prepared, func(p *corev1.Pod) {
		p.Spec.Containers = append(p.Spec.Containers, container("other", "sleep 600"))
	}))
	for _, p := range []*corev1.Pod{two, create(t, kube, ns, pod("sandbox", "sleep 600", prepared, sandboxed))} {
		await(t, kube, p, 2*time.Minute, "ready", ready)
		got, _, _ := execIn(t, p, "c", nil, "sh", "-c", "cat /etc/resolv.conf; grep early /etc/hosts")
		if got != resolver+"\n" {
			t.Errorf("%s: got %q, want only %q", p.Name, got, resolver)
		}
	}
	const files = " /etc/hosts /etc/resolv.conf /etc/hostname"
	execIn(t, two, "other", nil, "sh", "-c", "echo '# later' | tee -a"+files)
	if got, _, _ := execIn(t, two, "c", nil, "sh", "-c", "grep later"+files); strings.Count(got, "later") != 3 {
		t.Errorf("got %q, want a line of each of%s", got, files)
	}
}

// With dnsPolicy Default, dnsConfig adds to the settings of the client.
func TestDNSConfigAddsToClient(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	settings := func(name string, config *corev1.PodDNSConfig) string {
		p := create(t, kube, ns, pod(name, idle, func(p *corev1.Pod) {
			p.Spec.DNSPolicy, p.Spec.DNSConfig = corev1.DNSDefault, config
		}))
		await(t, kube, p, 2*time.Minute, "ready", ready)
		return shellIn(t, p, `awk '$1 == "nameserver" {print $2}' /etc/resolv.conf`)
	}
	want := append(strings.Fields(settings("plain", nil)), "192.0.2.53")
	got := strings.Fields(settings("added", &corev1.PodDNSConfig{Nameservers: []string{"192.0.2.53"}}))
	if want = want[:min(len(want), 3)]; !slices.Equal(got, want) {
		t.Errorf("got the name servers %q, want %q", got, want)
	}
}

// The series that common dashboards and alerts select have the right values.
func TestDashboardSeries(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("rows", "10Mi"))
	// Only with cgroup v1 does a container survive the OOM kill of one process.
	const script = `dd if=/dev/urandom of=/data/f bs=1M count=2 conv=fsync
		if [ -d /sys/fs/cgroup/memory ]; then dd if=/dev/zero of=/dev/null bs=99M count=1; fi; exec sleep 600`
	p := create(t, kube, ns, pod("watched", script, mountClaim("rows"), func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{
			"cpu": resource.MustParse("250m"), "memory": resource.MustParse("64Mi"),
		}
	}))
	await(t, kube, p, 2*time.Minute, "ready", ready)
	var kills float64
	if _, _, code := execIn(t, p, "c", nil, "test", "-d", "/sys/fs/cgroup/memory"); code == 0 {
		kills = 1
	}
	some := [2]float64{1, math.Inf(1)}
	eventually(t, 2*time.Minute, "the series are complete", func() error {
		return errors.Join(seriesWithin(t, "metrics/cadvisor", map[string][2]float64{
			"container_spec_memory_limit_bytes":         {64 * mib, 64 * mib},
			"container_spec_cpu_quota":                  {25000, 25000},
			"container_spec_cpu_period":                 {100000, 100000},
			"container_spec_cpu_shares":                 {256, 256},
			"container_oom_events_total":                {kills, kills},
			"container_cpu_cfs_throttled_seconds_total": {0, 600},
			"container_cpu_user_seconds_total":          {0, 60},
			"container_cpu_system_seconds_total":        {0.001, 60},
			"container_memory_max_usage_bytes":          {mib, 65 * mib},
			"container_processes":                       {1, 1},
			"container_threads":                         {1, 1},
			"container_threads_max":                     some,
			"container_file_descriptors":                {3, 3},
			"container_memory_failures_total":           some,
		}, `namespace="`+ns+`"`, `container="c"`), seriesWithin(t, "metrics", map[string][2]float64{
			"kubelet_volume_stats_capacity_bytes":  {10 * mib, 10 * mib},
			"kubelet_volume_stats_used_bytes":      {2 * mib, 2.1 * mib},
			"kubelet_volume_stats_available_bytes": {7.9 * mib, 8 * mib},
			"kubelet_volume_stats_inodes_used":     {2, 2},
			"kubelet_volume_stats_inodes_free":     some,
			"kubelet_volume_stats_inodes":          some,
		}, `namespace="`+ns+`"`, `persistentvolumeclaim="rows"`))
	})
}

// seriesWithin checks that each metric has a series with the labels, and that its value is in a range.
func seriesWithin(t *testing.T, path string, ranges map[string][2]float64, labels ...string) error {
	all, err := scrape(t, cluster, path)
	for name, want := range ranges {
		var lines strings.Builder // metricValue is slow for many lines
		for line := range strings.Lines(all) {
			if strings.HasPrefix(line, name+"{") {
				lines.WriteString(line)
			}
		}
		if v, ok := metricValue(t, lines.String(), name, labels...); !ok || v < want[0] || v > want[1] {
			err = errors.Join(err, fmt.Errorf("got %s = %g (found: %t), want %v", name, v, ok, want))
		}
	}
	return err
}
