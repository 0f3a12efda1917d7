package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A Nomad client shuts down during its report of a failed network setup, and does not repeat it. Nomad shows the same
// for a setup that is only slow.
//
//test:lane e2e-clusters
func TestLostReportOfFailedSetup(t *testing.T) {
	t.Parallel()
	f := fleet{newTestCluster(t, func(o *devcluster.Options) {
		o.Clients, o.NoDocker, o.ExtraNomadHCL = 3, false, "server {\n heartbeat_grace = \"10m\"\n}"
	})}
	ns, machines := namespace(t, f.kube), f.Machines()
	defer f.describeIfFailed(t, ns)
	slow := f.holdSetup(t, ns, "slow", machines[0])
	kept, deleted := f.holdSetup(t, ns, "kept", machines[1]), f.holdSetup(t, ns, "deleted", machines[2])

	var heals []func()
	for _, s := range []heldSetup{kept, deleted} {
		heals = append(heals, f.cutFromNomad(t, s.machine))
		// host-local refuses a second address for an allocation.
		must(t, os.WriteFile(filepath.Join(s.leases, s.lease), []byte(s.alloc+"\r\neth0"), 0o600))
		must(t, s.release())
		f.awaitNomadLog(t, s.machine, "marking allocation for GC: alloc_id="+s.alloc)
		time.Sleep(patient(time.Second)) // the client sends its reports five times a second, and logs nothing
		must(t, f.Stop(t.Context(), s.machine.Nomad()))
	}
	f.kill(t, devcluster.Nomad) // or the kernel would still deliver the reports
	f.start(t, devcluster.Nomad)
	for i, heal := range heals {
		heal()
		f.start(t, machines[i+1].Nomad())
	}

	remove(t, f.kube, deleted.pod, nil)
	await(t, f.kube, kept.pod, time.Minute, "waiting for a new job", func(p *corev1.Pod) bool {
		return strings.Contains(describe(p), "failed to configure network")
	})
	await(t, f.kube, kept.pod, time.Minute, "ready", ready)
	awaitGone(t, f.kube, deleted.pod, time.Minute)
	awaitNoJob(t, f.nomad, jobID(f.Cluster, deleted.pod), time.Minute)
	f.run(t, ns, pod("next", obedient, mountClaim("deleted")))

	must(t, slow.release())
	if p := await(t, f.kube, slow.pod, time.Minute, "ready", ready); translate.AllocID(&p.Status) != slow.alloc {
		t.Errorf("the slow allocation %s was replaced by %s", slow.alloc, translate.AllocID(&p.Status))
	}
}

// heldSetup is a pod whose allocation waits for the lock of host-local.
type heldSetup struct {
	pod           *corev1.Pod
	machine       *devcluster.Machine
	alloc         string
	leases, lease string // the directory, and the name of a free address
	release       func() error
}

// holdSetup creates a pod, and a claim with the same name.
func (f fleet) holdSetup(t *testing.T, ns, name string, m *devcluster.Machine) heldSetup {
	t.Helper()
	address := f.run(t, ns, pod(m.Name, obedient, onClient(m.Name))).Status.PodIP
	s := heldSetup{machine: m, leases: filepath.Join(m.DataDir(), assume.CNILeases, assume.BridgeNetwork), lease: address + "0"}
	lock, err := filelock.Exclusive(t.Context(), filepath.Join(s.leases, "lock"))
	must(t, err)
	t.Cleanup(func() { _ = lock.Close() }) // a test that passes has closed it
	claim := newClaim(name, "1Gi")
	claim.Spec.AccessModes[0] = corev1.ReadWriteOncePod
	_, err = f.kube.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), claim, metav1.CreateOptions{})
	must(t, err)
	s.pod, s.release = create(t, f.kube, ns, pod(name, obedient, onClient(m.Name), mountClaim(name))), lock.Close
	eventually(t, 30*time.Second, "pod "+name+" is placed, and no other report is on its way", func() error {
		list, _, err := f.nomad.Nodes().Allocations(f.clientID(t, m.Name), nil)
		for _, a := range list {
			if a.JobID == jobID(f.Cluster, s.pod) {
				s.alloc = a.ID
			} else if a.ClientStatus == "pending" {
				return fmt.Errorf("job %s is pending", a.JobID)
			}
		}
		if s.alloc == "" {
			return fmt.Errorf("no allocation (error: %v)", err)
		}
		return nil
	})
	f.awaitNomadLog(t, m, "alloc_id="+s.alloc)
	return s
}

func (f fleet) awaitNomadLog(t *testing.T, m *devcluster.Machine, text string) {
	t.Helper()
	eventually(t, 30*time.Second, "the log of "+m.Nomad(), func() error {
		if log, err := os.ReadFile(f.LogFile(m.Nomad())); !strings.Contains(string(log), text) {
			return fmt.Errorf("it lacks %q (error: %v)", text, err)
		}
		return nil
	})
}
