//test:lane test-vm-pods
package e2e

import (
	"flag"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var vmPods = flag.Bool("vm-pods", false, "test VM pods in place of sandboxes, as in make test-vm-pods")

// kernelStart is enough for an emulated VM with several containers.
const kernelStart = 4 * time.Minute

// ownKernel makes a pod a sandbox, or with -vm-pods a VM pod.
func ownKernel(p *corev1.Pod) {
	if sandboxed(p); *vmPods {
		p.Spec.RuntimeClassName = new(vmpod.Class)
	}
}

// inOwnKernel returns a command that fails outside of the kernel of [ownKernel].
func inOwnKernel() string {
	if *vmPods {
		return "grep -q -- '-- pod' /proc/cmdline"
	}
	return inGVisor
}

// allRights is [ownKernel] with all that the class allows.
func allRights(p *corev1.Pod) {
	ownKernel(p)
	p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{
		Privileged: new(*vmPods), Capabilities: &corev1.Capabilities{Add: []corev1.Capability{"ALL"}},
		SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined},
	}
}

func sidecarContainer(name, script string) corev1.Container {
	c := container(name, script)
	c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	return c
}

func memoryLimit(size string) corev1.ResourceRequirements {
	return corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(size)}}
}

// awaitShell repeats a script in a container until it has the wanted output.
func awaitShell(t *testing.T, p *corev1.Pod, name, script, want string) {
	t.Helper()
	eventually(t, time.Minute, script, func() error {
		if out, errOut, _ := execIn(t, p, name, nil, "sh", "-c", script); out != want {
			return fmt.Errorf("got %q and the errors %q, want %q", out, errOut, want)
		}
		return nil
	})
}

// The containers of a pod share what they share on a kubelet, and each has its own status and statistics.
func TestKernelRunsWholePod(t *testing.T) {
	t.Parallel()
	p := pod("p", idle, ownKernel, restart(corev1.RestartPolicyAlways))
	p.Spec.InitContainers = []corev1.Container{
		sidecarContainer("web", "echo page >/tmp/index.html; httpd -p 127.0.0.1:8080 -h /tmp; echo memory >/dev/shm/f; "+idle),
		container("init", "until wget -qO /shared/got 127.0.0.1:8080; do sleep 1; done; mkfifo /shared/fifo"),
	}
	// syslogd follows the link to its socket. dd keeps its buffer while nobody reads it.
	peer := container("peer", `ln -s /shared/socket /dev/log; syslogd -O /shared/messages; cat /shared/fifo >/shared/piped &
		dd if=/dev/zero bs=40M count=1 | sleep 1d & until rm /shared/end; do sleep 1; done 2>/dev/null; exit 3`)
	peer.Resources = memoryLimit("100Mi")
	p.Spec.Containers, p.Spec.Volumes = append(p.Spec.Containers, peer), []corev1.Volume{emptyDir("shared")}
	for _, c := range []*corev1.Container{&p.Spec.InitContainers[1], &p.Spec.Containers[0], &p.Spec.Containers[1]} {
		c.VolumeMounts = []corev1.VolumeMount{{Name: "shared", MountPath: "/shared"}}
	}
	p = await(t, kube, create(t, kube, namespace(t, kube), p), kernelStart, "ready", ready)
	awaitShell(t, p, "c", "test -S /shared/socket && echo up", "up\n")
	shellIn(t, p, inOwnKernel()+" && ln -s /shared/socket /dev/log && logger by socket && echo by FIFO >/shared/fifo")
	awaitShell(t, p, "peer", `cat /shared/got /shared/piped /dev/shm/f; grep -o 'by socket' /shared/messages
		pidof httpd`, "page\nby FIFO\nmemory\nby socket\n")
	withSidecar := p.DeepCopy()
	withSidecar.Spec.Containers = append(withSidecar.Spec.Containers, p.Spec.InitContainers[0])
	eventually(t, time.Minute, "only one container has much memory", func() error {
		_, stats := summaryOf(t, cluster, withSidecar, time.Minute)
		for _, c := range stats.Containers {
			if large := *c.Memory.WorkingSetBytes >= 40<<20; large != (c.Name == "peer") {
				return fmt.Errorf("%s has %d bytes", c.Name, *c.Memory.WorkingSetBytes)
			}
		}
		return nil
	})

	debug(t, kube, p, "debug", "web", inOwnKernel()+" && pidof httpd >/dev/null && wget -qO- 127.0.0.1:8080", nil)
	await(t, kube, p, kernelStart, "debugged", func(p *corev1.Pod) bool { return ephemeralState(p, "debug").Terminated != nil })
	if got := logs(t, kube, p, &corev1.PodLogOptions{Container: "debug"}); got != "page\n" {
		t.Errorf("the debug container has the log %q", got)
	}
	shellIn(t, p, "touch /shared/end")
	p = await(t, kube, p, kernelStart, "restarted", func(p *corev1.Pod) bool { return status(p, "peer").RestartCount == 1 && ready(p) })
	for _, s := range containerStatuses(p) {
		if last := s.LastTerminationState.Terminated; (s.Name == "peer") != (last != nil && last.ExitCode == 3) ||
			s.Name != "peer" && s.RestartCount > 0 {
			t.Errorf("want a restart of only one container: %s", describe(p))
		}
	}
	awaitShell(t, p, "peer", "cat /shared/got; wget -qO- 127.0.0.1:8080", "page\npage\n")
	remove(t, kube, p, nil)
	awaitNoKernel(t, p)
}

// Containers can share their processes, and the first one of a container can have a terminal.
func TestKernelTerminal(t *testing.T) {
	t.Parallel()
	p := pod("p", "exec sh", ownKernel)
	p.Spec.Containers[0].Stdin, p.Spec.Containers[0].TTY, p.Spec.ShareProcessNamespace = true, true, new(true)
	p.Spec.InitContainers = []corev1.Container{sidecarContainer("other", "exec sleep 7003")}
	p = await(t, kube, create(t, kube, namespace(t, kube), p), kernelStart, "ready", ready)
	term := openTerminal(t, "-n", p.Namespace, "attach", "-it", "p", "-c", "c")
	term.awaitOutput(t, "command prompt", time.Minute)
	term.typeKeys(t, "until stty size | grep 120; do sleep 1; done; ps | grep -c 'slee[p] 7003'; sleep 7004\n")
	term.awaitOutput(t, "40 120\r\n1\r\n", time.Minute)
	awaitShell(t, p, "other", "ps | grep -c 'slee[p] 7004'", "1\n")
	term.typeKeys(t, "\x03")
	awaitShell(t, p, "other", "ps | grep -c 'slee[p] 7004'", "0\n")
	term.typeKeys(t, "exit 5\n")
	if p = await(t, kube, p, kernelStart, "failed", phase(corev1.PodFailed)); status(p, "c").State.Terminated.ExitCode != 5 {
		t.Errorf("want the exit code 5: %s", describe(p))
	}
}

// What an init container and the last container have sent arrives at a slow receiver, although they exit at once.
func TestKernelSendsLastBytes(t *testing.T) {
	t.Parallel()
	const size = 2_000_000
	l, err := net.Listen("tcp4", ":0")
	must(t, err)
	defer l.Close()
	results := make(chan string, 2)
	receive := func(conn net.Conn) {
		defer conn.Close()
		total, err := int64(0), conn.(*net.TCPConn).SetReadBuffer(64<<10)
		for n := int64(0); err == nil; total += n {
			time.Sleep(100 * time.Millisecond)
			n, err = io.CopyN(io.Discard, conn, size/30)
		}
		results <- fmt.Sprint(total, " ", err)
	}
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go receive(conn)
		}
	}()
	send := fmt.Sprintf("exec nc $(ip route | awk '/^default/ { print $3 }') %d -e head -c %d /dev/zero",
		l.Addr().(*net.TCPAddr).Port, size)
	p := pod("p", "until [ -e /dev/shm/go ]; do sleep 0.2; done; "+send, ownKernel)
	p.Spec.InitContainers = []corev1.Container{container("first", send)}
	p = await(t, kube, create(t, kube, namespace(t, kube), p), kernelStart, "ready", ready)
	debug(t, kube, p, "debug", "", "touch /dev/shm/go; "+idle, nil) // the pod does not wait for this one
	await(t, kube, p, kernelStart, "succeeded", phase(corev1.PodSucceeded))
	for range cap(results) {
		select {
		case got := <-results:
			if want := fmt.Sprint(size, " EOF"); got != want {
				t.Errorf("the receiver got %s, want %s", got, want)
			}
		case <-time.After(patient(20 * time.Second)):
			t.Fatal("a connection has not ended")
		}
	}
}

// Builders create namespaces without hostAccess, and Docker gets none of their rights.
func TestKernelRights(t *testing.T) {
	t.Parallel()
	p := pod("p", "unshare -m echo isolated; "+idle, ownKernel)
	p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{
		Capabilities:    &corev1.Capabilities{Add: []corev1.Capability{"SYS_ADMIN", "NET_ADMIN"}},
		SeccompProfile:  &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined},
		AppArmorProfile: &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined},
	}
	rootless := container("rootless", "unshare -Um true && ! unshare -m true")
	rootless.SecurityContext = &corev1.SecurityContext{RunAsUser: new(int64(1000)), RunAsGroup: new(int64(1000))}
	p.Spec.InitContainers = []corev1.Container{rootless, container("plain", "! unshare -m true")}
	p = await(t, kube, create(t, kube, namespace(t, kube), p), kernelStart, "ready", ready)
	awaitLog(t, p, "isolated\n")
	got := onClientMachine(t, `docker inspect -f '{{with .HostConfig}}{{.CapAdd}} {{.SecurityOpt}} {{.Privileged}}{{end}}' $1
		grep -E '^(Uid|CapBnd)' /proc/$(docker inspect -f '{{.State.Pid}}' $1)/status | cut -f2`, "c-"+translate.AllocID(&p.Status))
	if want := "[] [] false 65534 " + strings.Repeat("0", 16); strings.ReplaceAll(got, "<no value>", "[]") != want {
		t.Errorf("the stand-in has %q, want %q", got, want)
	}
}

// A user creates files in a directory that only its fsGroup may write.
func TestKernelKnowsGroups(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	p := pod("p", "cd /data/group; touch file ../closed/file; mkdir dir; stat -c '%n %u %g' *", ownKernel, mountClaim("data"))
	p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(2000))}
	first := container("init", "cd /data; mkdir -m 2770 group closed; chgrp 2000 group; chgrp 7 closed")
	first.VolumeMounts = p.Spec.Containers[0].VolumeMounts
	p.Spec.InitContainers = []corev1.Container{first}
	p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{RunAsUser: new(int64(1000)), RunAsGroup: new(int64(1000))}
	p = await(t, kube, create(t, kube, ns, p), kernelStart, "succeeded", phase(corev1.PodSucceeded))
	got := logs(t, kube, p, &corev1.PodLogOptions{Container: "c"})
	for _, want := range []string{"dir 1000 2000\nfile 1000 2000\n", "closed/file: Permission denied"} {
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
