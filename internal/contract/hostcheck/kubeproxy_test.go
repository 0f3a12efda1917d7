package hostcheck

import (
	"testing"
	"testing/fstest"
)

func TestKernelForKubeProxy(t *testing.T) {
	for release, warnings := range map[string]int{
		"5.10.0-28-amd64": 1, "4.18.0-553.el8_10.x86_64": 1, "5.9.16": 1, "5.12.19+": 1,
		"5.13.0-rc1": 0, "5.14.0-427.el9.x86_64": 0, "6.6.87.2-microsoft-standard-WSL2": 0, "": 0,
	} {
		if got := KubeProxy(fstest.MapFS{"proc/sys/kernel/osrelease": {Data: []byte(release + "\n")}}); len(got) != warnings {
			t.Errorf("%s: got %v, want %d warnings", release, got, warnings)
		}
	}
}
