package podruntime

import (
	"reflect"
	"testing"
)

func TestParseLayers(t *testing.T) {
	for _, c := range []struct {
		name, at, options string
		want              layers
	}{
		{"overlay2", "/d/overlay2/id/merged", "rw,lowerdir=/d/overlay2/l/A:/d/overlay2/l/B,upperdir=/d/overlay2/id/diff,workdir=w",
			layers{"/d/overlay2", "/d/overlay2/id/diff", []string{"l/A", "l/B"}}},
		{"overlay2 with many layers", "/d/overlay2/id/merged", "rw,lowerdir=l/A:l/B,upperdir=id/diff,workdir=id/work",
			layers{"/d/overlay2", "/d/overlay2/id/diff", []string{"l/A", "l/B"}}},
		{"containerd with many layers", "/d/rootfs/overlayfs/id", "lowerdir=2/fs:1/fs,upperdir=/c/snapshots/3/fs",
			layers{"/c/snapshots", "/c/snapshots/3/fs", []string{"2/fs", "1/fs"}}},
		{"one option for each layer", "/d/id", "lowerdir+=/s/2/fs,lowerdir+=/s/1/fs,upperdir=/s/3/fs",
			layers{"/s", "/s/3/fs", []string{"2/fs", "1/fs"}}},
		{"a layer elsewhere", "/d/id", "lowerdir=/other/1/fs,upperdir=/s/3/fs", layers{}},
		{"read-only", "/d/id", "lowerdir=/s/2/fs:/s/1/fs", layers{}},
	} {
		if got, err := parseLayers(c.at, c.options); (err != nil) != (c.want.home == "") || err == nil && !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v (%v), want %+v", c.name, got, err, c.want)
		}
	}
}
