package install

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/platform"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// An ID is hexadecimal, so YAML can take it for a number.
func TestNewValuesHaveTheClusterID(t *testing.T) {
	for _, id := range []string{"3fa9c2d1", "12345678", "00000089", "01234567", "1234e567", "123456e7", "0b101010"} {
		for _, name := range []site.Name{"", "east"} {
			data, err := firstValues(config.Nomad{Address: "https://nomad.invalid"}, platform.Values{}, name, id)
			if err != nil {
				t.Fatal(err)
			}
			if v, err := parseValues("values.yaml", data); err != nil || v.config.Cluster != id+string(name) {
				t.Errorf("want the ID %s%s (error: %v):\n%s", id, name, err, data)
			}
		}
	}
}

func TestClusterID(t *testing.T) {
	nomad := nomadtest.Start(t, "acl { enabled = true }").Client
	job := api.NewBatchJob(translate.JobID("0000aaaa", "11111111-2222-3333-4444-555555555555"), "pod", "global", 50).
		AddDatacenter("none").AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "docker")))
	_, _, err := nomad.Jobs().Register(job, nil)
	if err == nil {
		policy := &api.ACLPolicy{Name: Name + "-0000dddd", Rules: `node { policy = "read" }`}
		_, err = nomad.ACLPolicies().Upsert(policy, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	const absent = "-"
	for name, c := range map[string]struct {
		kubernetes, values, installed string
		site                          site.Name
		want                          string // the name of the policy, the warnings and the error
	}{
		"new":          {"0000bbbb", "0000bbbb", absent, "", `-0000bbbb \[\] <nil>`},
		"new site":     {"0000bbbb", "0000bbbbeast", absent, "east", `-0000bbbb-east \[\] <nil>`},
		"copy to site": {"0000bbbb", "0000bbbb", absent, "east", `another release.*"0000bbbbeast"`},
		"rebuilt":      {"0000bbbb", "0000aaaa", absent, "", `-0000aaaa \[Nomad has jobs.*"0000bbbb".*\] <nil>`},
		"rebuilt site": {"0000bbbb", "0000cccceast", "0000cccceast", "east", `-0000cccc-east \[\] <nil>`},
		"earlier":      {"0000dddd", "", "", "", `-0000dddd \[A rebuilt.*"0000dddd".*\] <nil>`},
		"pinned later": {"0000dddd", "0000dddd", "", "", `-0000dddd \[\] <nil>`},
		"earlier, own": {"0000dddd", "prod", "prod", "", `-0000dddd \[\] <nil>`},
		"line lost":    {"0000bbbb", "", "0000aaaa", "", `\[The installation has the cluster ID 0000aaaa`},
	} {
		clusters := &Clusters{Nomad: nomad, id: c.kubernetes, kubectl: Kubectl{site: c.site}}
		cfg, installed := &config.Config{Cluster: c.values, Site: c.site}, &config.Config{Cluster: c.installed}
		if c.installed == absent {
			installed = nil
		}
		err := clusters.checkClusterID(t.Context(), "values.yaml", cfg, installed)
		if err == nil {
			err = clusters.useClusterID(t.Context(), cfg)
		}
		got := fmt.Sprint(clusters.aclName(), " ", clusters.Warnings, " ", err)
		if !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
