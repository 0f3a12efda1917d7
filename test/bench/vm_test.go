package bench

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var (
	vmRounds  = flag.Int("vm-rounds", 5, "number of VMs to start in each of three ways")
	vmAtOnce  = flag.Int("vms", 20, "number of VMs to create at once")
	vmConsole = flag.Int("vm-console-kib", 2048, "size of a guest's output on its console in KiB")
)

const (
	// vmMiB is the guests' memory, and vmCmdline their kernel command line.
	vmMiB     = 128
	vmCmdline = "console=ttyS0 quiet no_timer_check panic=10"
	vmTimeout = 2 * time.Minute
	// vmPort is the port of a guest's web server. A VM has started when its web server answers.
	vmPort = 8080
	// vmRequestInterval is the time between requests, and so the maximum error of the measured times.
	vmRequestInterval = 20 * time.Millisecond
	// vmRequestTimeout is the timeout of a request, and vmCrowdRequestTimeout with ten guests per core. It must not be
	// too short, because a canceled request costs the guest as much as a complete one.
	vmRequestTimeout, vmCrowdRequestTimeout = time.Second, 10 * time.Second
)

func vmPod(name string) *corev1.Pod {
	p := pod(name)
	class, grace := "nomad-vm", int64(30)
	p.Annotations = map[string]string{
		translate.AnnotationVMKernel: devcluster.VMKernelPath, translate.AnnotationVMInitrd: devcluster.VMInitrdPath,
		translate.AnnotationVMCmdline: vmCmdline,
	}
	p.Spec.RuntimeClassName, p.Spec.TerminationGracePeriodSeconds = &class, &grace
	p.Spec.Containers[0] = corev1.Container{
		Name: "c", Image: "scratch", Ports: []corev1.ContainerPort{{ContainerPort: vmPort}},
		Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("50m"), corev1.ResourceMemory: *resource.NewQuantity(vmMiB<<20,
				resource.BinarySI),
		}},
	}
	return p
}

// waitForAnswer waits until the guest's web server answers. It repeats requests after a timeout, because one that
// arrives before the guest has booted may get lost.
func waitForAnswer(ctx context.Context, address string, timeout time.Duration) error {
	client := &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	for {
		resp, err := client.Get("http://" + address + "/")
		if err == nil {
			body, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if err == nil && strings.Contains(string(body), "Hello from a VM pod") {
				return nil
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s does not answer: %w (%v)", address, ctx.Err(), err)
		case <-time.After(vmRequestInterval):
		}
	}
}

// vmRun has the measurements of one VM: the time until it answered, and its memory after that.
type vmRun struct {
	ready    time.Duration
	resident float64 // MiB
}

// BenchmarkVM measures the time from the creation of a VM until its web server answers. It alternates between a pod, a
// Nomad job as a user would write it, and a qemu process that the benchmark starts.
func BenchmarkVM(b *testing.B) {
	tc := cluster
	ns := tc.namespace(b)
	variants := []struct {
		name string
		run  func(*testing.B, string) vmRun
	}{
		{"pod", func(b *testing.B, name string) vmRun { return tc.vmAsPod(b, ns, name) }},
		{"Nomad job", tc.vmAsJob},
		{"qemu", tc.vmInQemu},
	}
	took, resident := make([][]time.Duration, len(variants)), make([][]float64, len(variants))
	// The first round is a warm-up.
	for i := range *vmRounds + 1 {
		for v, variant := range variants {
			must(b, tc.waitIdle(b.Context()))
			r := variant.run(b, fmt.Sprintf("vm%02d", i))
			if i > 0 {
				took[v], resident[v] = append(took[v], r.ready), append(resident[v], r.resident)
			}
		}
	}
	b.ReportMetric(float64((figures.Median(took[0]) - figures.Median(took[1])).Milliseconds()), "ms-over-Nomad")
	report.Add("VM, created to first answer", spread(took[0]),
		fmt.Sprintf("same VM as a Nomad job: %s; qemu: %s", spread(took[1]), spread(took[2])))
	report.Add(fmt.Sprintf("memory of a VM with %d MiB, including its helper processes", vmMiB), mib(resident[0]),
		fmt.Sprintf("Nomad job %s, qemu %s", mib(resident[1]), mib(resident[2])))
	for v, variant := range variants {
		report.Detail("vm "+variant.name+" [ms]", msList(took[v]))
		report.Detail("vm "+variant.name+" memory [MiB]", resident[v])
	}
}

func mib(list []float64) string {
	least, most := list[0], list[0]
	for _, v := range list {
		least, most = min(least, v), max(most, v)
	}
	return fmt.Sprintf("%.0f to %.0f MiB", least, most)
}

func (tc *testCluster) vmAsPod(b *testing.B, ns, name string) vmRun {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), vmTimeout)
	defer cancel()
	start := time.Now()
	p, err := tc.kube.CoreV1().Pods(ns).Create(ctx, vmPod(name), metav1.CreateOptions{})
	must(b, err)
	_, err = tc.pods.await(ctx, []*corev1.Pod{p})
	must(b, err)
	p, err = tc.kube.CoreV1().Pods(ns).Get(ctx, name, metav1.GetOptions{})
	must(b, err)
	must(b, waitForAnswer(ctx, net.JoinHostPort(p.Status.PodIP, strconv.Itoa(vmPort)), vmRequestTimeout))
	r := vmRun{ready: time.Since(start),
		resident: tc.allocMemory(b, translate.JobID(tc.ClusterID(), p.UID), tc.profile.Namespace)}
	must(b, tc.removePods(b.Context(), ns))
	return r
}

// vmArgs are the arguments that a guest needs in addition to those of Nomad's qemu driver.
func vmArgs(hostPort int) []string {
	return []string{
		"-m", strconv.Itoa(vmMiB),
		"-kernel", devcluster.VMKernelPath, "-initrd", devcluster.VMInitrdPath, "-append", vmCmdline,
		"-netdev", fmt.Sprintf("user,id=net0,hostfwd=tcp::%d-:%d", hostPort, vmPort), "-device", "virtio-net-pci,netdev=net0",
	}
}

func (tc *testCluster) vmAsJob(b *testing.B, name string) vmRun {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), vmTimeout)
	defer cancel()
	job := &api.Job{
		ID: &name, Name: &name, Namespace: new(directNamespace), Type: new("service"), Datacenters: []string{"*"},
		TaskGroups: []*api.TaskGroup{{
			Name: new("vm"), Networks: []*api.NetworkResource{{Mode: "bridge"}},
			Tasks: []*api.Task{{
				Name: "vm", Driver: "qemu",
				// The driver requires an image in the allocation's directory. The guest does not use it.
				Config: map[string]any{
					"image_path": "local/none.img", "accelerator": "tcg", "drive_interface": "none", "args": vmArgs(vmPort),
				},
				Templates: []*api.Template{{EmbeddedTmpl: new(strings.Repeat("x", 512)), DestPath: new("local/none.img"),
					ChangeMode: new("noop")}},
				Resources: &api.Resources{CPU: new(50), MemoryMB: new(vmMiB + 128), MemoryMaxMB: new(vmMiB + 1152)},
			}},
		}},
	}
	start := time.Now()
	must(b, tc.register(ctx, job))
	_, err := tc.direct.await(ctx, []string{name})
	must(b, err)
	q := (&api.QueryOptions{Namespace: directNamespace}).WithContext(ctx)
	allocs, _, err := tc.nomad.Jobs().Allocations(name, false, q)
	must(b, err)
	alloc, _, err := tc.nomad.Allocations().Info(allocs[0].ID, q)
	must(b, err)
	must(b, waitForAnswer(ctx, net.JoinHostPort(alloc.NetworkStatus.Address, strconv.Itoa(vmPort)), vmRequestTimeout))
	r := vmRun{ready: time.Since(start), resident: tc.allocMemory(b, name, directNamespace)}
	must(b, tc.removeDirect(b.Context(), []string{name}))
	return r
}

func (tc *testCluster) vmInQemu(b *testing.B, _ string) vmRun {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), vmTimeout)
	defer cancel()
	port := slot.Port(1)
	args := append([]string{"-machine", "type=pc,accel=tcg", "-nographic", "-serial", "null", "-monitor", "none"},
		vmArgs(port)...)
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64", args...)
	start := time.Now()
	must(b, cmd.Start())
	must(b, waitForAnswer(ctx, fmt.Sprintf("127.0.0.1:%d", port), vmRequestTimeout))
	r := vmRun{ready: time.Since(start)}
	var err error
	r.resident, err = processMemory(cmd.Process.Pid)
	must(b, err)
	must(b, cmd.Process.Kill())
	_ = cmd.Wait()
	return r
}

// allocMemory returns the memory of all processes of an allocation in MiB, including those that Nomad runs for it. They
// have its ID in their command line or environment.
func (tc *testCluster) allocMemory(b *testing.B, job, namespace string) float64 {
	b.Helper()
	allocs, _, err := tc.nomad.Jobs().Allocations(job, false, &api.QueryOptions{Namespace: namespace})
	must(b, err)
	if len(allocs) != 1 {
		b.Fatalf("job %s has %d allocations", job, len(allocs))
	}
	dirs, err := filepath.Glob("/proc/[0-9]*")
	must(b, err)
	sum := 0.0
	for _, dir := range dirs {
		line, _ := os.ReadFile(filepath.Join(dir, "cmdline"))
		env, _ := os.ReadFile(filepath.Join(dir, "environ"))
		if !bytes.Contains(line, []byte(allocs[0].ID)) && !bytes.Contains(env, []byte(allocs[0].ID)) {
			continue
		}
		pid, _ := strconv.Atoi(filepath.Base(dir))
		if m, err := processMemory(pid); err == nil { // otherwise the process has ended
			sum += m
		}
	}
	return sum
}

// processMemory returns a process's proportional set size (PSS) in MiB. This includes its share of memory that it
// shares with others.
func processMemory(pid int) (float64, error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	if err != nil {
		return 0, err
	}
	for _, line := range strings.Split(string(data), "\n") {
		var kb float64
		if _, err := fmt.Sscanf(line, "Pss: %f kB", &kb); err == nil {
			return kb / 1024, nil
		}
	}
	return 0, fmt.Errorf("/proc/%d/smaps_rollup has no Pss", pid)
}

// BenchmarkVMsAtOnce creates many VMs at once. Each must answer, and none may restart.
func BenchmarkVMsAtOnce(b *testing.B) {
	tc, n := cluster, *vmAtOnce
	ns := tc.namespace(b)
	ctx, cancel := context.WithTimeout(b.Context(), 3*vmTimeout)
	defer cancel()
	must(b, tc.waitIdle(ctx))
	start := time.Now()
	pods, err := tc.create(ctx, ns, n, vmPod)
	must(b, err)
	_, err = tc.pods.await(ctx, pods)
	must(b, err)
	started := time.Since(start)
	took := make([]time.Duration, n)
	must(b, parallel(n, func(i int) error {
		p, err := tc.kube.CoreV1().Pods(ns).Get(ctx, pods[i].Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if err := waitForAnswer(ctx, net.JoinHostPort(p.Status.PodIP, strconv.Itoa(vmPort)),
			vmCrowdRequestTimeout); err != nil {
			return fmt.Errorf("pod %s: %w", p.Name, err)
		}
		took[i] = time.Since(start)
		return nil
	}))
	list, err := tc.kube.CoreV1().Pods(ns).List(ctx, metav1.ListOptions{})
	must(b, err)
	for _, p := range list.Items {
		if s := p.Status.ContainerStatuses; p.Status.Phase != corev1.PodRunning || len(s) != 1 || s[0].RestartCount != 0 {
			b.Errorf("pod %s: got phase %s, containers %+v, want Running without restarts", p.Name, p.Status.Phase, s)
		}
	}
	must(b, tc.removePods(b.Context(), ns))
	report.Add(fmt.Sprintf("%d VMs at once, created to first answer", n), spread(took),
		fmt.Sprintf("all Running after %.1f s", started.Seconds()))
}

// BenchmarkVMConsole measures the rate at which the pod's log carries the guest's serial console. The guest writes as
// fast as the emulated serial port allows. The baseline is the time that the guest needs to write.
func BenchmarkVMConsole(b *testing.B) {
	tc := cluster
	ns := tc.namespace(b)
	ctx, cancel := context.WithTimeout(b.Context(), vmTimeout)
	defer cancel()
	p, err := tc.kube.CoreV1().Pods(ns).Create(ctx, vmPod("console"), metav1.CreateOptions{})
	must(b, err)
	_, err = tc.pods.await(ctx, []*corev1.Pod{p})
	must(b, err)
	p, err = tc.kube.CoreV1().Pods(ns).Get(ctx, p.Name, metav1.GetOptions{})
	must(b, err)
	must(b, waitForAnswer(ctx, net.JoinHostPort(p.Status.PodIP, strconv.Itoa(vmPort)), vmRequestTimeout))
	s := &streamPod{tc: tc, pod: p}
	s.rest, err = tc.RESTConfig()
	must(b, err)
	log, err := tc.kube.CoreV1().Pods(ns).GetLogs(p.Name, &corev1.PodLogOptions{Follow: true}).Stream(ctx)
	must(b, err)
	defer log.Close()

	lines := *vmConsole << 10 / 64
	arrived := make(chan error, 1)
	var begun, ended time.Time
	go func() { arrived <- followConsole(log, lines, &begun, &ended) }()
	var out bytes.Buffer
	// Raw mode, because the terminal would add a carriage return before each newline.
	script := fmt.Sprintf(`stty -F /dev/ttyS0 raw -echo; echo >/dev/ttyS0; echo BEGIN >/dev/ttyS0
read -r a _ </proc/uptime; awk 'BEGIN{for(i=1;i<=%d;i++) printf "%%063d\n", i}' >/dev/ttyS0; read -r b _ </proc/uptime; echo $a $b`, lines)
	// The guest agent may start later than the web server.
	must(b, poll(ctx, time.Minute,
		func(ctx context.Context) error { return s.podExec(ctx, []string{"true"}, nil, io.Discard) }))
	must(b, s.podExec(ctx, []string{"sh", "-c", script}, nil, &out))
	must(b, <-arrived)
	var from, to float64
	if _, err := fmt.Sscan(out.String(), &from, &to); err != nil {
		b.Fatalf("got %q from the guest, want two times", out.String())
	}
	guest, total := time.Duration((to-from)*float64(time.Second)), ended.Sub(begun)
	size := int64(lines * 64)
	b.ReportMetric(rate(size, total), "MB/s")
	report.Add(fmt.Sprintf("console of a VM, %d KiB by logs -f", size>>10),
		fmt.Sprintf("%.2f MB/s, no line missing", rate(size, total)),
		fmt.Sprintf("written by the guest at %.2f MB/s", rate(size, guest)))
	must(b, tc.removePods(b.Context(), ns))
}

// followConsole reads the log, and checks the numbered lines that follow BEGIN.
func followConsole(log io.Reader, lines int, begun, ended *time.Time) error {
	var text strings.Builder
	buf := make([]byte, 64<<10)
	want := 0
	for {
		n, err := log.Read(buf)
		text.Write(buf[:n])
		rest := text.String()
		for {
			line, after, found := strings.Cut(rest, "\n")
			if !found {
				break
			}
			rest = after
			line = strings.TrimSuffix(line, "\r")
			switch {
			case line == "BEGIN":
				*begun, want = time.Now(), 1
			case want > 0:
				if line != fmt.Sprintf("%063d", want) {
					return fmt.Errorf("line %d of the console: got %q", want, line)
				}
				if want++; want > lines {
					*ended = time.Now()
					return nil
				}
			}
		}
		text.Reset()
		text.WriteString(rest)
		if err != nil {
			return fmt.Errorf("read line %d of the console: %w", want, err)
		}
	}
}
