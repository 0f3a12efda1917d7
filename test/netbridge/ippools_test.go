package netbridge

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// poolsOfCalico follows the doctor's remedy, with each API of the pools. The doctor has the rights of the chart.
func poolsOfCalico(t *testing.T, b *subnetBed, _ []*pod) {
	networks := t.TempDir()
	harness.Must(t, os.WriteFile(networks+"/10-calico.conflist", []byte(`{"plugins":[{"type":"calico"}]}`), 0o600))
	expect := func(result report.Result, found string) (check report.Check) {
		t.Helper()
		// The API server adds and removes an API after its CRD.
		harness.Eventually(t, 20*time.Second, "the doctor finds: "+found, func() error {
			checks := b.calico.doctor(t, "--cni-conf-dir", networks).Checks
			i := slices.IndexFunc(checks, func(c report.Check) bool { return c.What == "Calico's IPPools" })
			if i < 0 || checks[i].Result != result || !strings.Contains(checks[i].Found, found) {
				return fmt.Errorf("got %+v", checks)
			}
			check = checks[i]
			return nil
		})
		return check
	}
	apply := func(manifest string) { harness.MustKubectl(t, b.c, manifest, "apply", "-f-") }
	expect(report.Unknown, "not in Kubernetes")
	for _, api := range emulation.CalicoAPIs {
		apply(api.CRD())
		b.kubectl("wait", "--for=condition=Established", "crd/"+api.Pools())
	}
	// While a cluster changes its API, one of them has no pools.
	for _, api := range emulation.CalicoAPIs {
		apply(api.Pool("172.20.0.0/16"))
		remedy := exec.Command("sh", "-ec", expect(report.Warn, "none contains").Remedy)
		remedy.Env = append(b.c.UserEnv(), "PATH="+harness.Bin+":"+os.Getenv("PATH"))
		if out, err := remedy.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", remedy, err, out)
		}
		b.kubectl("get", api.Pools(), "netbridge-burst", "netbridge-hosts")
		expect(report.OK, "contain")
		b.kubectl("delete", "crd", api.Pools())
	}
}
