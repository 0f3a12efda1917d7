package install

import (
	"os"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestNamespacesOutlastFaults breaks the client of a pod that has a user namespace, and so no pause container.
//
//test:lane test-recovery
func TestNamespacesOutlastFaults(t *testing.T) {
	programs := t.TempDir()
	must(t, os.Symlink(testbed.Bin+"/docker-29/runc", programs+"/runc"))
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	s := newRelease(t, "")
	s.startStockWith(t, devcluster.Options{Clients: 1, NoConsul: true})
	defer testbed.KeepEvidence(t)
	s.sh(t, "kubectl run caller --image=busybox:1.36 -- sleep 1d")
	s.run(t, s.commands(t, "Install")[:3]...)
	s.sh(t, `kubectl create -f - <<'END'
apiVersion: v1
kind: Pod
metadata: {name: own}
spec:
  hostUsers: false
  nodeSelector: {type: virtual-kubelet}
  tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}]
  terminationGracePeriodSeconds: 1
  initContainers:
    - {name: init, image: "busybox:1.36", command: [sh, -c, 'printf i >>/disk/inits; printf i >>/memory/inits'],
       volumeMounts: &mounts [{name: disk, mountPath: /disk}, {name: memory, mountPath: /memory}]}
  containers:
    - {name: c, image: "busybox:1.36", volumeMounts: *mounts, command: [sh, -c,
       'printf c >>/disk/starts; echo $(cat /proc/self/uid_map) $(cat /disk/inits) $(cat /memory/inits) $(cat /disk/starts) >/tmp/index.html;
        sync; exec httpd -f -h /tmp']}
  volumes: [{name: disk, emptyDir: {}}, {name: memory, emptyDir: {medium: Memory}}]
END`)
	address := strings.TrimSpace(s.expect(t, "kubectl get pod own -o jsonpath={.status.podIP}", `^10\.`))
	call := "kubectl exec caller -- timeout 3 wget -qO- " + address
	ids, _, _ := strings.Cut(s.expect(t, call, `^0 \d{10} 65536 i i c$`), " i")
	m := s.Machines()[0]

	must(t, s.Stop(t.Context(), m.Nomad()))
	must(t, s.Start(t.Context(), m.Nomad()))
	s.expect(t, "kubectl exec own -c c -- cat /disk/starts", "^c$")
	s.expect(t, call, "^"+ids+" i i c$")

	must(t, s.Stop(t.Context(), m.Docker()))
	must(t, s.Start(t.Context(), m.Docker()))
	s.expect(t, call, "^"+ids+" i i cc$")

	// After a power cut, the init container runs again, with an empty volume in memory.
	must(t, m.Kill(t.Context()))
	must(t, m.Start(t.Context()))
	s.expect(t, call, "^"+ids+" ii i ccc$")
	s.expect(t, "kubectl get pod own -o jsonpath='{.status.podIP} {.status.containerStatuses[0].ready}'", "^"+address+" true$")

	s.sh(t, "kubectl delete pod own")
	left := "find " + m.Path("/run/nomad-kubelet/pods") + " " + m.Path("/var/lib/nomad-kubelet/users") + " -mindepth 1 | wc -l"
	s.expect(t, left, "^0$")
}
