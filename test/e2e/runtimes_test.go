package e2e

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
)

// runtimeLimit is enough for two boots of a VM on a busy machine.
const runtimeLimit = 4 * time.Minute

// processChecks are what a process sees. One pod runs them all. docs/pods/sandboxes.md explains each exception.
var processChecks = []struct{ name, script, want, vm string }{
	{name: "child listed before its parent", script: "cat /data/conf/greeting", want: "hello"},
	{name: "read-only in writable", script: "touch /data/x && ! touch /data/conf/x && echo yes", want: "yes"},
	{name: "writable in read-only", script: "touch /view/sub/y && ! touch /view/y && ls /memory", want: "y"},
	{name: "a child is only at its path", script: "ls /view/conf | wc -l", want: "0"},
	{name: "subPath of a directory", script: "echo a >/part/f; cat /data/sub/f", want: "a"},
	{name: "subPath of a file", script: "cat '/etc/one file'; echo >'/etc/one file'; cat '/etc/one file'",
		want: "hellohello"},
	{name: "mode of an emptyDir", script: "stat -c %a /data", want: "777"},
	{name: "size of a memory volume", script: "head -c 3000000 /dev/zero >/memory/y || echo full", want: "full"},
	{name: "program in /tmp", script: "cp /bin/busybox /tmp/echo && /tmp/echo ran", want: "ran"},
	{name: "pipe in /tmp", script: "mkfifo /tmp/p && { echo a >/tmp/p & cat /tmp/p; }", want: "a"},
	{name: "/tmp is on the root's disk", script: "stat -f -c %T / /tmp | uniq | wc -l", want: "1"},
	{name: "mode of /tmp", script: "stat -c %a /tmp", want: "1777"},
	{name: "/dev/shm", script: "echo a >/dev/shm/f && stat -c %a /dev/shm", want: "1777"},
	{name: "size of /dev/shm", script: "df -m /dev/shm | awk 'END { print $2 == 64 }'", want: "1", vm: "0"},
	{name: "termination message", script: "stat -c '%a %s' /dev/termination-log", want: "666 0"},
	{name: "no signal is ignored", want: "HUP INT PIPE",
		script: `for s in HUP INT PIPE; do sh -c "trap 'echo $s' $s; kill -$s \$\$"; done`},
	{name: "directories of Nomad", script: "ls -d /alloc /local /secrets | wc -l", want: "0"},
	{name: "standard input", script: "wc -c", want: "0"},
	{name: "first process", script: "[ $$ = 1 ] && echo yes || echo no", want: "yes", vm: "no"},
}

func checkedMounts(p *corev1.Pod) {
	data, memory := emptyDir("data"), emptyDir("memory")
	data.EmptyDir.SizeLimit = new(resource.MustParse("16Mi"))
	memory.EmptyDir.Medium, memory.EmptyDir.SizeLimit = corev1.StorageMediumMemory, new(resource.MustParse("2Mi"))
	p.Spec.Volumes = []corev1.Volume{data, memory, configMapVolume("conf")}
	p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{
		{Name: "conf", MountPath: "/data/conf"}, {Name: "data", MountPath: "/data"},
		{Name: "data", MountPath: "/part", SubPath: "sub"}, {Name: "memory", MountPath: "/memory"},
		{Name: "memory", MountPath: "/view/sub"}, {Name: "data", MountPath: "/view", ReadOnly: true},
		{Name: "conf", MountPath: "/etc/one file", SubPath: "greeting"},
	}
}

// missingInterpreter makes a script the command that runc finds, and that the kernel cannot load.
func missingInterpreter(p *corev1.Pod) {
	p.Annotations = map[string]string{"script": "#!/bin/missing\n"}
	p.Spec.Volumes = []corev1.Volume{{Name: "script", VolumeSource: corev1.VolumeSource{
		DownwardAPI: &corev1.DownwardAPIVolumeSource{Items: []corev1.DownwardAPIVolumeFile{{
			Path: "run", Mode: new(int32(0o755)), FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.annotations['script']"},
		}}},
	}}}
	c := &p.Spec.Containers[0]
	c.Command, c.VolumeMounts = []string{"/script/run"}, []corev1.VolumeMount{{Name: "script", MountPath: "/script"}}
}

// An ending is a way in which a process ends.
type ending struct {
	name, script string
	// only has the runtimes that the case is for, or is empty for all.
	only   string
	checks bool
	// neverRuns is true if no status may have the container as running, started or ready.
	neverRuns bool
	change    option
	// act is called when the script has reached [works].
	act func(*testing.T, *corev1.Pod)
	// want matches the pod's phase and reason, and the container's restarts, reason, exit code and message.
	want string
}

const works = "; echo step:working; while :; do sleep 1 & wait; done"

var endings = []ending{
	{name: "deleted", checks: true, want: `^Failed 0 Error 4 x{1000}x{1000}x{1000}x{1000}x{91}hook\n$`,
		script: `last() { head -c 5000 /dev/zero | tr '\0' x; cat /tmp/hook; }
			trap 'last >/tmp/last; sleep 4; cat /tmp/last >/dev/termination-log; exit 4' TERM` + works,
		change: func(p *corev1.Pod) {
			checkedMounts(p)
			p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: execHook("sleep 1; echo hook >/tmp/hook")}
		},
		act: func(t *testing.T, p *corev1.Pod) { remove(t, kube, p, nil) }},
	{name: "ignores-signal", script: "trap '' TERM" + works, want: "^Failed 0 Error 137 $",
		act: func(t *testing.T, p *corev1.Pod) { remove(t, kube, p, new(int64(3))) }},
	{name: "no-handler", only: "sandbox", script: "echo step:working; exec sleep 999", want: "^Failed 0 Error 143 $",
		act: func(t *testing.T, p *corev1.Pod) { remove(t, kube, p, new(int64(20))) }},
	{name: "stopped-by-nomad", want: "^FailedContainerInterrupted 0 Completed 0 $",
		// A VM needs no qemu-guest-agent for the signal.
		script: "rm -f /etc/agent; killall qemu-ga; trap 'exit 0' TERM" + works,
		act: func(t *testing.T, p *corev1.Pod) {
			_, _, err := nomad.Jobs().Deregister(jobID(cluster, p), false, nil)
			must(t, err)
		}},
	{name: "dies-by-signal", script: "ulimit -c 0; ulimit -s 256; f() { f; }; f", want: "^Failed 0 Error 139 $"},
	{name: "missing-interpreter", only: "container sandbox vm-pod", neverRuns: true,
		want: `(?s)^Failed 0 (StartError 128|Error (1|255)) `, change: missingInterpreter},
	{name: "missing-program", neverRuns: true, want: `(?s)^Failed 0 StartError 128 .*"missing`,
		change: func(p *corev1.Pod) { p.Spec.Containers[0].Command = []string{"missing"} }},
	{name: "fills-memory", only: "sandbox vm-pod", want: "^Failed 0 OOMKilled 137 $",
		script: "exec dd if=/dev/zero of=/dev/null bs=200M count=1",
		change: resources(nil, corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("32Mi")})},
	{name: "fills-tmp", only: "sandbox vm-pod", want: "^FailedEvicted 0 Error 137 ",
		script: "dd if=/dev/zero of=/tmp/big bs=1M count=150 || exit; trap '' TERM" + works,
		change: resources(nil, corev1.ResourceList{
			corev1.ResourceMemory: resource.MustParse("64Mi"), corev1.ResourceEphemeralStorage: resource.MustParse("140Mi"),
		})},
	// The guest's shutdown is a failure, so the VM restarts. qemu exits with 0 after SIGTERM, so Nomad then gives up.
	{name: "machine-ends", only: "vm", want: "^Failed 1 Error 137 The VM has ended",
		script: "trap 'exit 0' TERM; [ -e /data/ran ] || { touch /data/ran; poweroff; sleep 999; }" + works,
		change: func(p *corev1.Pod) { checkedMounts(p); p.Spec.RestartPolicy = corev1.RestartPolicyOnFailure },
		act:    func(t *testing.T, p *corev1.Pod) { must(t, syscall.Kill(pidOf(t, qemuOf(t, p)), syscall.SIGTERM)) }},
}

// A process sees the same mounts, signals and temporary files in a container, a sandbox, a VM pod and a VM, and its end
// has the same status.
//
//test:lane e2e-heavy test-vm-pods
func TestRuntimesAgree(t *testing.T) {
	t.Parallel()
	runtimes := map[string]*corev1.Pod{"container": pod("", ""), "sandbox": pod("", "", sandboxed), "vm": vmPod("")}
	if *vmPods {
		runtimes = map[string]*corev1.Pod{"vm-pod": pod("", "", ownKernel)}
	}
	for runtime, base := range runtimes {
		t.Run(runtime, func(t *testing.T) {
			t.Parallel()
			ns := namespace(t, kube)
			createGuestObjects(t, ns)
			if runtime != "vm" {
				// checkedMounts has some volumes twice.
				metav1.SetMetaDataAnnotation(&base.ObjectMeta, annotations.SeparateFiles, annotations.AllVolumes)
				t.Run("missing-sidecar", func(t *testing.T) { missingSidecar(t, ns, base.DeepCopy()) })
			}
			for _, e := range endings {
				if slices.Contains(strings.Fields(cmp.Or(e.only, runtime)), runtime) {
					t.Run(e.name, func(t *testing.T) { e.run(t, runtime, e.create(t, ns, base.DeepCopy())) })
				}
			}
		})
	}
}

// create creates a pod whose last status outlives its deletion.
func (e ending) create(t *testing.T, ns string, p *corev1.Pod) *corev1.Pod {
	script := ""
	if e.checks {
		for _, c := range processChecks {
			script += fmt.Sprintf("echo \"<%s=$( (%s) 2>/dev/null | xargs)>\"\n", c.name, c.script)
		}
	}
	p.Name, p.Finalizers, p.Spec.TerminationGracePeriodSeconds = e.name, []string{"example.com/test"}, new(int64(120))
	c := &p.Spec.Containers[0]
	c.Command, c.ReadinessProbe = []string{"sh", "-c", strings.ReplaceAll(script+e.script, "$", "$$")}, nil
	if e.change != nil {
		e.change(p)
	}
	p = create(t, kube, ns, p)
	t.Cleanup(func() {
		_, err := kube.CoreV1().Pods(ns).Patch(context.Background(), p.Name, types.MergePatchType,
			[]byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{})
		must(t, err)
	})
	logConsoleOnFailure(t, p)
	return p
}

func (e ending) run(t *testing.T, runtime string, p *corev1.Pod) {
	var log []byte
	if e.act != nil {
		p = await(t, kube, p, runtimeLimit, "running", running("c"))
		eventually(t, runtimeLimit, "the script works", func() (err error) {
			log, err = kube.CoreV1().Pods(p.Namespace).GetLogs(p.Name, &corev1.PodLogOptions{}).DoRaw(t.Context())
			if !strings.Contains(string(log), "step:working") {
				return fmt.Errorf("got the log %q (error: %v)", log, err)
			}
			return nil
		})
		e.act(t, p)
	}
	for _, c := range processChecks {
		want := "<" + c.name + "=" + cmp.Or(map[string]string{"vm": c.vm}[runtime], c.want) + ">"
		if e.checks && !strings.Contains(string(log), want) {
			t.Errorf("the log lacks %s", want)
		}
	}
	ended := func(p *corev1.Pod) bool { return phase(corev1.PodFailed)(p) || phase(corev1.PodSucceeded)(p) }
	if e.neverRuns && runtime != "vm" { // a VM runs before its command does
		awaitWithoutStart(t, p, ended)
	}
	p = await(t, kube, p, runtimeLimit, "ended", ended)
	st := status(p, "c")
	end := cmp.Or(st.State.Terminated, &corev1.ContainerStateTerminated{})
	got := fmt.Sprintf("%s%s %d %s %d %s",
		p.Status.Phase, p.Status.Reason, st.RestartCount, end.Reason, end.ExitCode, end.Message)
	if !regexp.MustCompile(e.want).MatchString(got) {
		t.Errorf("got %q, want %s", got, e.want)
	}
}
