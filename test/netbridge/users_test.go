package netbridge

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// usersPod has a claim and one volume of each other kind. It takes its name, and the value of hostUsers.
const usersPod = `
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  hostUsers: %t
  nodeSelector: {type: virtual-kubelet}
  tolerations: [{operator: Exists}]
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [sh, -c, 'cat /proc/self/uid_map >/dev/stdout; exec httpd -f -p 80']
      readinessProbe: {exec: {command: [sh, -c, 'nc 127.0.0.1 80 -e true']}, periodSeconds: 1}
      livenessProbe: {tcpSocket: {port: 80}}
      volumeMounts: &mounts
        - {name: claim, mountPath: /claim}
        - {name: disk, mountPath: /disk}
        - {name: disk, mountPath: /sub, subPath: sub}
        - {name: memory, mountPath: /memory}
        - {name: files, mountPath: /files}
    - name: user
      image: busybox:1.36
      command: [sleep, 1d]
      securityContext: {runAsUser: 1000, runAsGroup: 2000%s}
      volumeMounts: *mounts
  volumes:
    - {name: claim, persistentVolumeClaim: {claimName: owners}}
    - {name: disk, emptyDir: {}}
    - {name: memory, emptyDir: {medium: Memory}}
    - {name: files, configMap: {name: pod-network, defaultMode: 0400}}`

// testUserNamespaces tests hostUsers: false. programs is an empty directory at the start of the client's PATH. It leaves
// the pod "users".
func testUserNamespaces(t *testing.T, c *devcluster.Cluster, programs string) {
	s := policyScene{t, c, map[string]string{}}
	// The client has an old runc, whatever this machine has.
	current, runc := filepath.Join(harness.Bin, "docker-29/runc"), filepath.Join(programs, "runc")
	old := fmt.Sprintf("#!/bin/sh\n[ \"$1\" != features ] && exec %s \"$@\"\n", current)
	harness.Must(t, errors.Join(os.WriteFile(runc+".new", []byte(old), 0o755), os.Rename(runc+".new", runc)))
	s.apply(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: owners}
spec: {storageClassName: nomad-host-volume, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---` + fmt.Sprintf(usersPod, "plain", true, ""))
	s.awaitPod("plain")
	s.wantOutput("plain", "touch /claim/root; chmod 1777 /claim; echo $?", "0")
	s.wantOutputOf("plain", "user", "touch /claim/before; echo $?", "0")

	s.apply(fmt.Sprintf(usersPod, "users", false, ", procMount: Unmasked"))
	s.awaitEvent("users", "hostUsers: false needs runc 1.2")
	harness.Must(t, errors.Join(os.Symlink(current, runc+".new"), os.Rename(runc+".new", runc)))
	s.awaitPod("users")
	s.apply(fmt.Sprintf(usersPod, "users-2", false, ""))
	s.awaitPod("users-2")

	ids := s.logLine("users")
	var first, second int
	_, err := fmt.Sscanf(ids+" "+s.logLine("users-2"), "0 %d 65536 0 %d 65536", &first, &second)
	const firstOfVMs = 0x70000000
	if err != nil || min(first, second) < 1<<16 || max(first, second)+1<<16 > firstOfVMs || first == second || (first|second)&0xffff != 0 {
		t.Fatalf("the pods have the ranges %q and %q (%v), want separate ones", ids, s.logLine("users-2"), err)
	}
	s.wantOutputOf("users", "user", "cat /proc/self/uid_map; true >/dev/stderr && id -u", ids+" 1000")
	s.wantOutput("users", "for d in / /bin/sh /etc/hosts /dev/shm /disk /sub /memory /files/serve; do stat -Lc %u:%g $d; done | uniq", "0:0")
	s.wantOutput("users", "touch /new /bin/busybox /memory/a /sub/a; chown 5:6 /new; head -c 2 /files/serve >/dev/null && stat -c %u:%g /new", "5:6")
	s.wantOutputOf("users", "user", "touch /claim/after; stat -c %u /memory/a /disk/sub/a; cat /files/serve 2>/dev/null || echo no", "0 0 no")
	for _, pod := range []string{"users", "users-2", "plain"} {
		s.wantOutput(pod, "stat -c %u:%g /claim/root /claim/before /claim/after", "0:0 1000:2000 1000:2000")
	}
	s.wantOutput("users", "ping -c 1 -W 5 "+s.ip["users-2"]+" >/dev/null && cat /proc/sys/net/ipv4/ping_group_range", "0 65535")
	s.wantOutput("users", "stat -c %a /memory; cp /bin/busybox /memory/true && /memory/true && df -k /dev/shm | awk 'END { print $2, $3 }'",
		"1777 65536 0")
	const masked = "grep -q ' /proc/sys ' /proc/mounts && echo masked || echo unmasked"
	s.wantOutput("users", masked, "masked")
	s.wantOutputOf("users", "user", masked, "unmasked")

	kubectl(t, c, "debug", "users", "--image=busybox:1.36", "--profile=baseline", "--container=debug", "--target=c", "--",
		"sh", "-c", "cat /proc/self/uid_map; ls /proc/1/root/new; hostname -i")
	eventually(t, "debug container in the user namespace", time.Minute, func() bool {
		log := strings.Fields(tryKubectl(c, "logs", "users", "-c", "debug"))
		return strings.Join(log, " ") == ids+" /proc/1/root/new "+s.ip["users"]
	})

	harness.Must(t, harness.RunPage(t.Context(), c, "docs/pods/user-namespaces.md"))

	// A program that is missing is an exit of the container, as without the field.
	kubectl(t, c, "run", "missing", "--image=busybox:1.36", "--restart=Never", "--overrides",
		`{"spec": {"hostUsers": false, "nodeName": "`+devcluster.VirtualNode+`"}}`, "--command", "--", "/missing")
	kubectl(t, c, "wait", "pod/missing", "--for=jsonpath={..terminated.reason}=StartError", "--timeout=60s")
	if message := s.get("missing", "{..terminated.message}"); !strings.Contains(message, "/missing") {
		t.Errorf("got the message %q, want the name of the program", message)
	}

	allocation := s.allocation("users-2")
	kubectl(t, c, "delete", "pod", "plain", "users-2", "missing")
	s.awaitRemoved(allocation, s.ip["users-2"])
	eventually(t, "release of the range", 30*time.Second, func() bool {
		_, err := os.Readlink(fmt.Sprint("/var/lib/nomad-kubelet/users/", second))
		return err != nil
	})
	if _, err := os.Readlink(fmt.Sprint("/var/lib/nomad-kubelet/users/", first)); err != nil {
		t.Errorf("the range of a running pod: %v", err)
	}
}
