package translate

import "testing"

// In the first layout, Nomad does not restart the only container of such a pod. But its sleeper needs a restart.
func TestPodThatRunsOnceWaitsForMounts(t *testing.T) {
	pod, in := readCase(t, "testdata/shared")
	in.Layout = LayoutVersion
	r, err := Job(pod, in)
	if err != nil || *r.Job.TaskGroups[0].Tasks[0].RestartPolicy.Attempts == 0 {
		t.Errorf("got %s and error %v", asJSON(r), err)
	}
}
