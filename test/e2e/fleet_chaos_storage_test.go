package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// sharedScript writes a new file twice a second, and acknowledges it in the diary when the storage has it.
const sharedScript = `while usleep 500000; do read id </proc/sys/kernel/random/uuid
		echo $id | dd of=/data/$id conv=fsync 2>/dev/null && echo $id >>/diary/acknowledged
	done &
	` + webScript

// startSharedWriter adds a Deployment with a ReadWriteOnce claim on a storage server. Unlike a StatefulSet, it creates
// the next pod while the last may still run. verify checks the writes, and removes the pods before the server stops.
func (c *chaos) startSharedWriter(opts ...option) (verify func()) {
	t, lab := c.t, c.startLab(c.t)
	handle := c.sharedClaim(t, c.ns, "shared", corev1.ReadWriteOnce)
	// The first faults of the default seed hit client-1.
	c.deploy(t, c.ns, "shared", chaosReplicas["shared"], append(opts, soleClient("shared"), nearClient("client-1"))...)
	return func() {
		acknowledged, err := os.ReadFile(filepath.Join(c.diary, "acknowledged"))
		must(t, err)
		must(t, c.kube.AppsV1().Deployments(c.ns).Delete(t.Context(), "shared", metav1.DeleteOptions{}))
		for id := range strings.FieldsSeq(string(acknowledged)) {
			c.count("acknowledged writes to the shared claim")
			if got, err := lab.ReadFile(t.Context(), handle, id); string(got) != id+"\n" {
				t.Errorf("the acknowledged file %s has %q (error: %v)", id, got, err)
			}
		}
		for _, p := range c.pods(t, c.ns, "shared") {
			awaitGone(t, c.kube, &p, time.Minute)
		}
	}
}
