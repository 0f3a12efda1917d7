package netbridge

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// wantOutput runs a script in the first container of a pod.
func (s policyScene) wantOutput(pod, script, want string) {
	s.Helper()
	s.wantOutputOf(pod, "c", script, want)
}

func (s policyScene) wantOutputOf(pod, container, script, want string) {
	s.Helper()
	got := tryKubectl(s.c, "exec", pod, "-c", container, "--", "sh", "-c", script)
	if got = strings.Join(strings.Fields(got), " "); got != want {
		s.Errorf("%s in %s/%s: got %q, want %q", script, pod, container, got, want)
	}
}

// logLine returns a log with single spaces.
func (s policyScene) logLine(pod string, flags ...string) string {
	return strings.Join(strings.Fields(tryKubectl(s.c, append([]string{"logs", pod, "-c", "c"}, flags...)...)), " ")
}

func (s policyScene) allocation(pod string) string {
	return s.get(pod, "{.metadata.annotations."+strings.ReplaceAll(translate.AnnotationAllocation, ".", `\.`)+"}")
}

// awaitRemoved waits until the client has neither the namespaces of an allocation, nor its address, nor its rules.
func (s policyScene) awaitRemoved(allocation, address string) {
	s.Helper()
	eventually(s.T, "removal of the sandbox with "+address, 30*time.Second, func() bool {
		_, dir := os.Stat(string(podns.Of(allocation)))
		_, lease := s.c.PodNetns(address)
		return errors.Is(dir, fs.ErrNotExist) && errors.Is(lease, fs.ErrNotExist) &&
			policyrules.Read()[netip.MustParseAddr(address)] == policyrules.Isolated
	})
}

// testNamespaces tests pods without a pause container. It needs the pods of [testPolicies], and leaves the pod "shared".
func testNamespaces(t *testing.T, c *devcluster.Cluster) {
	s := policyScene{t, c, map[string]string{}}
	s.apply(`
apiVersion: v1
kind: Pod
metadata: {name: shared}
spec:
  nodeName: ` + devcluster.VirtualNode + `
  hostname: inside
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, sysctls: [{name: net.ipv4.tcp_fin_timeout, value: "33"}]}
  initContainers:
    - {name: init, image: "busybox:1.36", command: [sh, -c, 'echo once >>/memory/init'],
       volumeMounts: &mounts [{name: memory, mountPath: /memory}]}
  containers:
    - {name: c, image: "busybox:1.36", command: [sh, -c, 'echo $IP >/dev/shm/index.html; exec httpd -f -p 80 -h /dev/shm'],
       env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}], volumeMounts: *mounts,
       readinessProbe: {httpGet: {port: 80}, periodSeconds: 1}}
    - {name: other, image: "busybox:1.36", command: [sleep, 1d], volumeMounts: *mounts}
  volumes: [{name: memory, emptyDir: {medium: Memory}}]
---
apiVersion: v1
kind: Pod
metadata: {name: done}
spec:
  nodeName: ` + devcluster.VirtualNode + `
  restartPolicy: Never
  containers: [{name: c, image: "busybox:1.36", command: [hostname, -i]}]`)
	s.awaitPod("shared")
	ip := s.ip["shared"]
	const namespaces = "readlink /proc/self/ns/net; readlink /proc/self/ns/ipc; hostname"
	own := strings.Join(strings.Fields(kubectl(t, c, "exec", "shared", "-c", "c", "--", "sh", "-c", namespaces)), " ")
	s.wantOutputOf("shared", "other", namespaces, own)
	s.wantOutputOf("shared", "other", "cat /memory/init /dev/shm/index.html /etc/hostname; hostname -i", "once "+ip+" inside "+ip)
	s.wantOutput("shared", "cd /proc/sys/net; cat ipv4/tcp_fin_timeout ipv4/ping_group_range ipv6/conf/lo/disable_ipv6",
		"33 0 2147483647 0")
	kubectl(t, c, "debug", "shared", "--image=busybox:1.36", "--profile=baseline", "--container=debug", "--", "sh", "-c", namespaces)
	eventually(t, "debug container in the pod's namespaces", time.Minute, func() bool {
		return strings.Join(strings.Fields(tryKubectl(c, "logs", "shared", "-c", "debug")), " ") == own
	})
	s.wantOutput("shared", "wget -qO- "+ip, ip)

	containers, err := exec.Command("docker", "--host", c.DockerHost(), "ps", "--format={{.Names}}").Output()
	harness.Must(t, err)
	for pod, want := range map[string]bool{"shared": false, "paused": true} {
		if got := strings.Contains(string(containers), "nomad_init_"+s.allocation(pod)); got != want {
			t.Errorf("pod %s has a pause container: got %t, want %t", pod, got, want)
		}
	}

	// A pod that has ended keeps its log, but not its address.
	kubectl(t, c, "wait", "pod/done", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s")
	address := s.get("done", "{.status.podIP}")
	s.awaitRemoved(s.allocation("done"), address)
	if log, now := s.logLine("done"), s.get("done", "{.status.podIP}"); log != address || now != address {
		t.Errorf("the pod that has ended has the log %q and the address %q, want %s in both", log, now, address)
	}

	s.testMissedEnds()
}

// testMissedEnds ends two pods while the agent is frozen. Nomad deletes the allocation of only one.
func (s policyScene) testMissedEnds() {
	t, c := s.T, s.c
	agent, err := c.AgentPID()
	harness.Must(t, err)
	nomad, err := c.NomadClient()
	harness.Must(t, err)
	harness.Must(t, syscall.Kill(agent, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(agent, syscall.SIGCONT) }()
	everywhere := &api.QueryOptions{Namespace: "*"}
	purge := func(pod string) (alloc *api.Allocation, address string) {
		address = s.get(pod, "{.status.podIP}")
		alloc, _, err := nomad.Allocations().Info(s.allocation(pod), everywhere)
		harness.Must(t, err)
		_, _, err = nomad.Jobs().Deregister(alloc.JobID, true, &api.WriteOptions{Namespace: alloc.Namespace})
		harness.Must(t, err)
		eventually(t, "end of the allocation of "+pod, time.Minute, func() bool {
			_ = nomad.Allocations().Signal(alloc, nil, "c", "SIGKILL") // httpd ignores Nomad's signal
			now, _, err := nomad.Allocations().Info(alloc.ID, everywhere)
			return err == nil && now.ClientTerminalStatus()
		})
		kubectl(t, c, "delete", "pod", pod, "--force")
		return alloc, address
	}
	harness.Must(t, c.Stop(t.Context(), devcluster.Netbridge))
	collected, first := purge("late")
	kept, second := purge("jailed")
	eventually(t, "deletion of an allocation", time.Minute, func() bool {
		_ = nomad.Allocations().GC(collected, nil) // the directory shows it
		return !slices.Contains(c.Allocations(), collected.ID)
	})
	if _, err := c.PodNetns(first); err != nil {
		t.Errorf("the address is free while its namespace exists: %v", err)
	}
	harness.Must(t, c.KillAgent())
	eventually(t, "removal of the namespaces by the next agent", time.Minute, func() bool {
		_, err := os.Stat(string(podns.Of(collected.ID)))
		return err != nil
	})
	harness.Must(t, c.Start(t.Context(), devcluster.Netbridge))
	s.awaitRemoved(collected.ID, first)
	s.awaitRemoved(kept.ID, second)
	eventually(t, "new agent", time.Minute, func() bool {
		return tryKubectl(c, "exec", "shared", "-c", "c", "--", "hostname") == "inside"
	})
	s.wantOutput("shared", "wget -qO- "+s.ip["shared"], s.ip["shared"])
}
