package otherclusters

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestOtherCluster(t *testing.T) {
	const uid = "0b5f3c1e-7a52-4d0c-9f55-2f6a3d1c8e90"
	for _, c := range []struct {
		job, own string
		want     bool
	}{
		{translate.JobID("9b1e22aa", uid), "3fa2c1d0", true},
		{translate.JobID("production2", uid), "production1", true},
		{translate.JobID("3fa2c1d0", uid), "3fa2c1d0", false},
		{translate.JobID("3fa2c1d0east", uid), "3fa2c1d0", false}, // another site
		{"k8s-dashboard-web", "3fa2c1d0", false},
	} {
		if _, got := otherCluster(c.job, c.own); got != c.want {
			t.Errorf("job %s in cluster %s: got %t, want %t", c.job, c.own, got, c.want)
		}
	}
}
