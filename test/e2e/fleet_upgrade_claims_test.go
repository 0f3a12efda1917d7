package e2e

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// An upgrade leaves the files of a running pod alone. An old agent serves neither fsGroup nor an enforced size.
//
//test:lane upgrade-from
func TestFleetUpgradeOfClaims(t *testing.T) {
	if !releaseIs(t, "4a4fb34", "070bbc32") {
		t.Skip("the agent of this release serves both")
	}
	u := newReleasedCluster(t)
	s := storage{fleet{u.testCluster}}
	s.replaceShared(t)
	plain, group := s.newDisk(t, newClaim("data", "1Mi")), diskGroup(7, corev1.FSGroupChangeAlways)
	old := plain.use("old", group, restartable)
	plain.expect(old, "touch f; chgrp 0 f", "")

	must(t, s.Stop(t.Context(), devcluster.NomadKubelet))
	u.install("nomad-kubelet")
	s.start(t, devcluster.NomadKubelet)
	early := create(t, kube, plain.ns, pod("early", obedient, mountClaim("data"), group))
	t.Log(awaitEvent(t, kube, early, "FailedPlacement"))
	plain.end(early)
	// A claim that is older than the leader would wait for the agent's list of volumes. Its age is in whole seconds.
	time.Sleep(time.Second)
	sized := s.newDisk(t, sizedClaim(t, "data", "16Mi"))
	waiting := create(t, kube, sized.ns, pod("sized", obedient, mountClaim("data")))
	sized.awaitEvent(sized.claim().ObjectMeta, "ProvisioningFailed", "upgrade the client")

	u.install("*")
	u.restartAgent()
	sized.expect(await(t, kube, waiting, 2*time.Minute, "ready", ready), "df . | grep -c /dev/loop", "1")
	plain.restartContainer(old)
	plain.expect(old, "stat -c %g . f", "7 0")
	plain.expect(plain.use("new", group), "stat -c %g . f", "7 7")
}
