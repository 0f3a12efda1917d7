package autoscale

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/scalelab"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// lab adds Prometheus and the Autoscaler, with the files of deploy/autoscaler.
type lab struct {
	*scalelab.Lab
	bin, prometheus string
	nodePerClient   bool
}

func up(t *testing.T, nodePerClient bool) *lab {
	bin := testbed.Bin
	l := &lab{bin: bin, nodePerClient: nodePerClient}
	l.Lab = scalelab.Up(t, devcluster.Options{
		NodePerClient: nodePerClient, Sandbox: true,
		Configure: func(c *config.Config) {
			n := &c.VirtualNodes[0]
			n.Limits = config.Limits{"cpu": 8, "memory": "8Gi", "pods": 20}
			n.Burst = &config.Burst{NamespaceSelector: &metav1.LabelSelector{}, After: &metav1.Duration{Duration: time.Second}}
		},
	})
	l.prometheus = l.Slot.Address(1)
	l.expect("kubectl apply -f ../../deploy/kubernetes/burst/burst.yaml", "")
	l.Empty()
	cloud := httptest.NewServer(l)
	t.Cleanup(func() {
		_, _ = l.Stop(context.Background(), "autoscaler"), l.Kill(context.Background(), "prometheus")
		cloud.Close()
	})
	l.startPrometheus()
	_, err := l.Nomad.ACLPolicies().Upsert(&api.ACLPolicy{Name: "nomad-autoscaler", Rules: l.shipped("acl.hcl")}, nil)
	l.Must(err)
	token, _, err := l.Nomad.ACLTokens().Create(&api.ACLToken{Type: "client", Policies: []string{"nomad-autoscaler"}}, nil)
	l.Must(err)
	policy := l.writePolicy(l.shipped("scaling.hcl"))
	l.write("autoscaler.hcl", fmt.Sprintf(`
		plugin_dir = %q
		http { bind_port = %d }
		policy { dir = %q }
		nomad {
		  address = %q
		  token   = %q
		}
		apm "prometheus" {
		  driver = "prometheus"
		  config = { address = "http://%s" }
		}
		target "devclients" {
		  driver = "devclients"
		  config = { address = %q }
		}`, bin+"/autoscaler", l.Slot.Port(2), filepath.Dir(policy), l.NomadAddress(), token.SecretID, l.prometheus,
		cloud.URL))
	l.startAutoscaler()
	return l
}

func (l *lab) writePolicy(text string) string {
	return l.write("policies/scaling.hcl",
		strings.NewReplacer(`"aws-asg"`, `"devclients"`, `"30s"`, `"1s"`, `"10s"`, `"1s"`).Replace(text))
}

func (l *lab) startAutoscaler() {
	l.Must(l.Spawn("autoscaler", l.bin+"/autoscaler/nomad-autoscaler", "agent", "-log-level=debug",
		"-policy-source-disable-nomad", "-config="+l.Dir()+"/autoscaler.hcl"))
}

func (l *lab) startPrometheus() {
	settings := l.write("prometheus.yaml", "scrape_configs: [{job_name: nomad-kubelet, scrape_interval: 1s, "+
		"static_configs: [{targets: ['"+l.Metrics+"']}]}]")
	l.Must(l.Spawn("prometheus", l.bin+"/prometheus", "--config.file="+settings,
		"--web.listen-address="+l.prometheus, "--storage.tsdb.path="+l.Dir()+"/prometheus"))
}

func (l *lab) shipped(name string) string {
	text, err := os.ReadFile("../../deploy/autoscaler/" + name)
	l.Must(err)
	return string(text)
}

func (l *lab) write(name, text string) string {
	path := filepath.Join(l.Dir(), name)
	l.Must(os.MkdirAll(filepath.Dir(path), 0o700))
	l.Must(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// expect repeats a script until it succeeds with a matching output.
func (l *lab) expect(script, want string) string {
	l.TB.Helper()
	out := testbed.Expect(l.TB, 2*time.Minute, l.try, script, want)
	l.TB.Logf("%s %s\n%.6000s", time.Now().Format(time.TimeOnly), script, out)
	return strings.TrimSpace(out)
}

func (l *lab) try(script string) (string, error) {
	cmd := exec.Command("sh", "-ec", "export NOMAD_TOKEN=$(cat "+l.ManagementTokenFile()+"); "+script)
	cmd.Env = append(os.Environ(), "PATH="+l.bin+":"+os.Getenv("PATH"), "KUBECONFIG="+l.KubeconfigFile(),
		"NOMAD_ADDR="+l.NomadAddress(), "CONFIG="+l.ConfigFile())
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// reach waits for a number of machines.
func (l *lab) reach(n int) {
	l.TB.Helper()
	l.Await(fmt.Sprint("the pool has ", n, " clients"), func() bool {
		return len(l.On()) == n && l.Gauge("present") == n && l.Gauge("wanted") == n
	})
}

// hold checks that the pool keeps its size for several rounds of the Autoscaler, and that the metric has no other value.
func (l *lab) hold(n int, period time.Duration) {
	l.TB.Helper()
	for begin := time.Now(); time.Since(begin) < period; time.Sleep(100 * time.Millisecond) {
		if on, wanted := l.On(), l.Gauge("wanted"); len(on) != n || wanted != n && wanted != -1 {
			l.TB.Fatalf("the machines are %q and the metric is %d, want %d", on, wanted, n)
		}
	}
}
