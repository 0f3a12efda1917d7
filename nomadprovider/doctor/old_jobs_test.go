package doctor

import (
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// The versions of Nomad that know the disconnect block are not open source, so this test has a fake API.
func TestOldJobs(t *testing.T) {
	const what = "jobs of pods"
	old := object{"TaskGroups": []object{{"MaxClientDisconnect": time.Hour}}}
	current := object{"TaskGroups": []object{{"Disconnect": object{"LostAfter": time.Hour}}}}
	check := func(servers string, web any) *report.Report {
		responses := healthyNomad()
		responses["/v1/agent/members"] = object{"Members": []object{{"Status": "alive", "Tags": object{"build": servers}}}}
		responses["/v1/jobs"] = []object{
			{"ID": "web", "Name": "shop/web", "Status": "running"}, {"ID": "new", "Name": "shop/new", "Status": "running"},
			{"ID": "done", "Name": "shop/done", "Status": "dead"}, {"ID": "gone", "Name": "shop/gone", "Status": "running"},
		}
		responses["/v1/job/web"], responses["/v1/job/new"], responses["/v1/job/done"] = web, current, old
		responses["/v1/job/gone"] = httpError{404, "job not found"}
		return run(t, responses, testConfig(nil))
	}
	for servers, want := range map[string]report.Result{"1.8.0": report.Warn, "1.10.0": report.Fail} {
		if c := find(t, check(servers, old), what); c.Result != want || c.Found != "no disconnect block: shop/web" {
			t.Errorf("Nomad %s: got %+v, want %s for shop/web only", servers, c, want)
		}
	}
	expect(t, check("1.10.0", current), what, report.OK, "")
	expect(t, check("1.10.0", httpError{403, "Permission denied"}), what, report.Unknown, "read job web")
	for _, c := range check("1.7.7", old).Checks {
		if c.What == what {
			t.Errorf("Nomad 1.7: got %+v, although a new pod would get the same job", c)
		}
	}
}
