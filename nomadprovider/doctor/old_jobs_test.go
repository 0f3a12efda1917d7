package doctor

import (
	"net/http"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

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
		cfg := testConfig(nil)
		cfg.Cluster = "ours"
		return run(t, responses, cfg)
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

func TestOldJobsWithoutAConfiguredClusterID(t *testing.T) {
	const id = "k8s-3fa2c1d0-web"
	d := &Doctor{Config: testConfig(nil), Nomad: fakeNomad(t, map[string]any{
		"/v1/agent/members": object{"Members": []object{{"Status": "alive", "Tags": object{"build": "1.10.0"}}}},
		"/v1/job/" + id:     object{"TaskGroups": []object{{"MaxClientDisconnect": time.Hour}}},
		"/v1/jobs": func(r *http.Request) any {
			if !strings.HasPrefix(id, r.URL.Query().Get("prefix")) {
				return []object{}
			}
			return []object{{"ID": id, "Name": "shop/web", "Status": "running"}}
		},
	})}
	r := &report.Report{}
	d.oldJobs(t.Context(), r)
	expect(t, r, "jobs of pods", report.Unknown, "set cluster")

	d.Kube = fake.NewClientset(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-system", UID: "3fa2c1d0-0000"}})
	r = &report.Report{}
	d.oldJobs(t.Context(), r)
	expect(t, r, "jobs of pods", report.Fail, "shop/web")
}
