package claimlock

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func TestContainersOfOneVolume(t *testing.T) {
	type use struct {
		job, beside      string
		onePod, readOnly bool
	}
	const old, same, rebuilt = "k8s-old-one-first", "k8s-old-one-second", "k8s-old-second"
	const stop = "run: nomad job stop -namespace=pods " + old
	for name, c := range map[string]struct {
		first, second use
		want          string
	}{
		"one cluster":               {use{job: old}, use{job: same}, ""},
		"two clusters":              {use{job: old}, use{job: rebuilt}, "pod ns/first of cluster old-one. If that cluster is gone, " + stop},
		"a reader of another":       {use{job: old}, use{job: rebuilt, readOnly: true}, ""},
		"a lock without its job":    {use{}, use{job: rebuilt}, ""},
		"ReadWriteOncePod":          {use{job: old, onePod: true}, use{job: same, onePod: true}, stop},
		"its readers":               {use{job: old, onePod: true, readOnly: true}, use{job: same, onePod: true, readOnly: true}, stop},
		"after an earlier release":  {use{}, use{job: same, onePod: true}, "stop the job of Nomad allocation first"},
		"before an earlier release": {use{job: old, onePod: true}, use{job: same}, stop},
		"the pod's ephemeral one":   {use{job: old, onePod: true}, use{job: "k8sx-old-one-second-x", beside: "first", onePod: true}, ""},
		"another's ephemeral one":   {use{job: old, onePod: true}, use{job: "k8sx-old-one-second-x", beside: "third"}, stop},
		"an ephemeral one, plain":   {use{job: old}, use{job: "k8sx-old-one-second-x", beside: "third"}, ""},
		"an ephemeral one, rebuilt": {use{job: old}, use{job: "k8sx-new-second-x", beside: "third"}, "of cluster old-one"},
	} {
		t.Run(name, func(t *testing.T) {
			d, allocations := Dir(t.TempDir()), filepath.Join(t.TempDir(), "alloc")
			if err := os.MkdirAll(podfiles.Persistent(allocations, "data"), 0o700); err != nil {
				t.Fatal(err)
			}
			acquire := func(name string, u use) error {
				want := &runtimespec.Container{
					Log: runtimespec.LogName("ns", name, name, "c"), Allocation: u.beside,
					Volumes: map[string]runtimespec.Volume{
						"/d": {Name: "data", Kind: runtimespec.VolumePersistent, OnePod: u.onePod, ReadOnly: u.readOnly},
					},
				}
				h := Container(want, filepath.Join(allocations, name), nil, []string{"NOMAD_JOB_ID=" + u.job, "NOMAD_NAMESPACE=pods"})
				h.PID = os.Getpid()
				_, err := d.Acquire(h)
				return err
			}
			if err := acquire("first", c.first); err != nil {
				t.Fatal(err)
			}
			err := acquire("second", c.second)
			if errors.Is(err, ErrBusy) != (c.want != "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// A hostPath is no claim. The pods of two clusters can have the same one.
func TestClustersShareHostPaths(t *testing.T) {
	d, binds := Dir(t.TempDir()), []Claim{{Dir: t.TempDir()}}
	for _, cluster := range []string{"a", "b"} {
		want := &runtimespec.Container{Log: runtimespec.LogName("ns", "p", "uid", "c")}
		h := Container(want, "/alloc/"+cluster, binds, []string{"NOMAD_JOB_ID=k8s-" + cluster + "-uid"})
		h.PID = os.Getpid()
		if _, err := d.Acquire(h); err != nil || h.Job.Cluster != cluster {
			t.Errorf("cluster %s: got %+v and error %v", cluster, h.Job, err)
		}
	}
}
