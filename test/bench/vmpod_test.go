package bench

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// fileWork is what BenchmarkVMPod does in an emptyDir. The pod's caches have nothing of the file that it reads.
var fileWork = []struct {
	figure, script string
	amount         float64
}{
	{"MB/s to write and sync 128 MiB", "dd if=/dev/zero of=large bs=1M count=128 conv=fsync", 128 * 1.048576},
	{"MB/s to read them", "dd if=large of=/dev/null bs=1M iflag=direct", 128 * 1.048576},
	{"small files created in a second", "i=0; while [ $((i+=1)) -le 2000 ]; do echo >$i; done", 2000},
}

// BenchmarkVMPod measures the start, the idle memory and the files of a pod in its own VM.
func BenchmarkVMPod(b *testing.B) {
	ns := cluster.namespace(b)
	var starts, boots []time.Duration
	var idle []float64
	var overhead float64
	rates := make([][2][]float64, len(fileWork))
	for i := range 3 {
		for side, class := range []*string{new(vmpod.Class), nil} {
			p := pod(podName(2*i + side))
			p.Spec.RuntimeClassName = class
			p.Spec.Volumes = []corev1.Volume{{Name: "work"}}
			p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "work", MountPath: "/work"}}
			p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("256Mi")}
			took, _, _ := cluster.onePod(b, ns, p)
			if class != nil {
				time.Sleep(20 * time.Second) // the guest returns its free memory
				p, err := cluster.kube.CoreV1().Pods(ns).Get(b.Context(), p.Name, metav1.GetOptions{})
				must(b, err)
				keeper := strconv.Itoa(keeperapi.Of(translate.AllocID(&p.Status)).PID())
				overhead = p.Spec.Overhead.Memory().AsApproximateFloat64() / (1 << 20)
				starts, boots, idle = append(starts, took), append(boots, bareBoot(b, keeper)), append(idle, cgroupMiB(b, keeper))
			}
			for j, w := range fileWork {
				var from, to float64
				out := testbed.MustKubectl(b, cluster.Cluster, "", "-n", ns, "exec", p.Name, "--", "sh", "-ec",
					"cd /work; read from rest </proc/uptime; "+w.script+" 2>/dev/null; read to rest </proc/uptime; echo $from $to")
				_, err := fmt.Sscan(out, &from, &to)
				must(b, err)
				rates[j][side] = append(rates[j][side], w.amount/max(to-from, 0.01))
			}
			must(b, cluster.removePods(b.Context(), ns))
		}
	}
	report.Add("1 VM pod, created to Ready", spread(starts), "the boot of its bare kernel: "+spread(boots))
	report.Goal(b, "The memory of an idle VM pod", mib(idle), "", fmt.Sprintf("at most its overhead, %.0f MiB", overhead),
		slices.Max(idle) <= overhead)
	for j, w := range fileWork {
		report.Add("VM pod: "+w.figure, fmt.Sprintf("%.0f", figures.Median(rates[j][0])),
			fmt.Sprintf("with runc: %.0f", figures.Median(rates[j][1])))
	}
}

// bareBoot boots the kernel of a keeper's VM without any device or program. It ends when it finds no root.
func bareBoot(b *testing.B, keeper string) time.Duration {
	line, err := exec.Command("pgrep", "-aP", keeper, "qemu").Output()
	must(b, err)
	args := []string{"-nodefaults", "-display", "none", "-no-reboot", "-cpu", "max", "-serial", "null"}
	for _, m := range regexp.MustCompile(` (-accel|-m|-kernel) (\S+)| (-append) (.*) -- pod`).FindAllStringSubmatch(string(line), -1) {
		args = append(args, m[1]+m[3], m[2]+m[4])
	}
	begin := time.Now()
	must(b, exec.CommandContext(b.Context(), "qemu-system-x86_64", args...).Run())
	return time.Since(begin)
}

// cgroupMiB returns all memory in the cgroup of a process, with its page cache.
func cgroupMiB(b *testing.B, pid string) float64 {
	dir, _, _ := strings.Cut(memcgroup.OOMCounter(pid), "/memory.")
	text, err := os.ReadFile(dir + "/memory.usage_in_bytes")
	if err != nil {
		text, err = os.ReadFile(dir + "/memory.current")
	}
	must(b, err)
	bytes, err := strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
	must(b, err)
	return bytes / (1 << 20)
}
