package e2e

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

const alertsFile = "deploy/kubernetes/monitoring/alerts.yaml"

var panelsFile = flag.String("panels", "", "file for the data of the dashboard's panels; see make dashboard")

type prometheus struct {
	address string
	started time.Time
}

func healthAddress(o devcluster.Options) string { return fmt.Sprint("127.0.0.1:", o.PortBase+19) }

// monitoringExample returns the YAML of docs/operate/monitoring.md that begins with a key.
func monitoringExample(t *testing.T, key string) string {
	page, err := os.ReadFile("../../docs/operate/monitoring.md")
	must(t, err)
	return regexp.MustCompile("(?m)^" + key + ":\n( .*\n)+").FindString(string(page))
}

// startPrometheus follows docs/operate/monitoring.md. Prometheus gets both the chart's objects and the job of that
// page.
func (h *testCluster) startPrometheus(t *testing.T) *prometheus {
	dir := t.TempDir()
	running, err := config.Load[config.Config](h.ConfigFile())
	must(t, err)
	values := monitoringExample(t, "monitoring") + "config: " + toJSON(t, running)
	must(t, os.WriteFile(dir+"/values.yaml", []byte(values), 0o600))
	scrapes := shell(t, h.Cluster, `{
		kubectl create namespace nomad-kubelet
		kubectl create -f bin/monitoring-crds
		# A new CRD has null as its conditions, and kubectl fails on that when it waits for a condition.
		kubectl wait crd --all --for='jsonpath={.status.conditions[0].type}'
		kubectl wait crd --all --for=condition=Established
		helm template deploy/kubernetes -n nomad-kubelet -s templates/monitoring.yaml -f `+dir+`/values.yaml |
			kubectl create --validate=strict -f -
		kubectl wait -n nomad-kubelet secret/nomad-kubelet-monitoring --for=jsonpath=.data.token
		} >&2
		get() { kubectl -n nomad-kubelet get $1 nomad-kubelet-monitoring -o jsonpath="{$2}"; }
		get secret .data.token | base64 -d >`+dir+`/token
		get prometheusrule .spec | sed -E 's/"for":"[0-9]+m"/"for":"2s"/g' >`+dir+`/rules.json
		kubectl get scrapeconfigs -A -o jsonpath='{range .items[*]}{.spec.metricsPath} {.spec.relabelings}{"\n"}{end}'`)

	// This Prometheus runs in no pod.
	ofPage := strings.NewReplacer("/var/run/secrets/kubernetes.io/serviceaccount/", "",
		"role: node", "role: node, kubeconfig_file: "+h.KubeconfigFile()).Replace(monitoringExample(t, "scrape_configs"))
	// The Prometheus Operator would generate the rest.
	conf := fmt.Sprintf(`
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [rules.json]
%s
  - {job_name: nomad-kubelet, static_configs: [{targets: [%q]}]}
`, ofPage, healthAddress(h.opts))
	keys := strings.NewReplacer("sourceLabels", "source_labels", "targetLabel", "target_label")
	for line := range strings.Lines(scrapes) {
		path, relabelings, _ := strings.Cut(strings.TrimSpace(line), " ")
		conf += fmt.Sprintf(`  - {job_name: %s, metrics_path: %[1]s, scheme: https, honor_labels: true,
    tls_config: {insecure_skip_verify: true}, authorization: {credentials_file: token},
    kubernetes_sd_configs: [{role: node, kubeconfig_file: %s}], relabel_configs: %s}
`, path, h.KubeconfigFile(), keys.Replace(relabelings))
	}
	must(t, os.WriteFile(dir+"/config.yaml", []byte(conf), 0o600))
	shell(t, h.Cluster, "promtool check config "+dir+"/config.yaml")
	p := &prometheus{address: fmt.Sprint("127.0.0.1:", h.opts.PortBase+18), started: time.Now()}
	cmd := exec.CommandContext(t.Context(), binDir()+"/prometheus", "--config.file="+dir+"/config.yaml",
		"--storage.tsdb.path="+dir+"/data", "--web.listen-address="+p.address, "--log.level=warn")
	cmd.Stderr = t.Output()
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	return p
}

type timeSeries struct {
	Metric map[string]string
	Values [][2]any // Unix time, and the value as a string
}

// query evaluates an expression for each second from start until now. An empty result is an error.
func (p *prometheus) query(expr string, start time.Time) ([]timeSeries, error) {
	resp, err := http.PostForm("http://"+p.address+"/api/v1/query_range", url.Values{
		"query": {expr}, "step": {"1"},
		"start": {start.Format(time.RFC3339Nano)}, "end": {time.Now().Format(time.RFC3339Nano)},
	})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var body struct {
		Error string
		Data  struct{ Result []timeSeries }
	}
	if err = json.NewDecoder(resp.Body).Decode(&body); err == nil && len(body.Data.Result) == 0 {
		err = fmt.Errorf("%s: %s", expr, cmp.Or(body.Error, "no data"))
	}
	return body.Data.Result, err
}

// expect waits until an expression has a value, and returns it. nk_NAME{ selects a metric of the job nomad-kubelet.
func (p *prometheus) expect(t *testing.T, expr string) (value string) {
	t.Helper()
	expr = regexp.MustCompile(`nk_(\w+)\{`).ReplaceAllString(expr, `nomad_kubelet_$1{job="nomad-kubelet", `)
	eventually(t, time.Minute, "a result", func() error {
		result, err := p.query(expr, time.Now())
		if err == nil {
			value = result[0].Values[0][1].(string)
		}
		return err
	})
	return value
}

type panel struct {
	Title, Unit string
	FieldConfig struct{ Defaults struct{ Unit string } }
	Targets     []struct{ Expr, LegendFormat string }
	Lines       []panelLine
}

type panelLine struct {
	Legend string
	Points []struct{ X, Y float64 }
}

// testDashboard requires data for each query of the dashboard, and for each metric of the dashboard and the alerts.
func (p *prometheus) testDashboard(t *testing.T) {
	text := shell(t, cluster, "cat deploy/kubernetes/monitoring/dashboard.json")
	alerts := shell(t, cluster, "cat "+alertsFile)
	for _, m := range regexp.MustCompile(`(\w+)\{job`).FindAllStringSubmatch(text+alerts, -1) {
		_, err := p.query(m[1], p.started)
		must(t, err)
	}
	var dashboard struct{ Panels []*panel }
	text = strings.NewReplacer("$node", ".+", "$__rate_interval", "20s").Replace(text)
	must(t, json.Unmarshal([]byte(text), &dashboard))
	for _, panel := range dashboard.Panels {
		panel.Unit = panel.FieldConfig.Defaults.Unit
		for _, target := range panel.Targets {
			result, err := p.query("("+target.Expr+") >= 0", p.started) // the comparison drops NaN
			must(t, err)
			for _, series := range result {
				panel.Lines = append(panel.Lines, series.line(target.LegendFormat, p.started))
			}
		}
	}
	if *panelsFile != "" {
		must(t, os.WriteFile(*panelsFile, []byte(toJSON(t, dashboard.Panels)), 0o644))
	}
}

func (s timeSeries) line(legend string, start time.Time) panelLine {
	l := panelLine{Legend: legend}
	for name, value := range s.Metric {
		l.Legend = strings.ReplaceAll(l.Legend, "{{"+name+"}}", value)
	}
	for _, v := range s.Values {
		y, _ := strconv.ParseFloat(v[1].(string), 64) // Prometheus has formatted it
		l.Points = append(l.Points, struct{ X, Y float64 }{v[0].(float64) - float64(start.Unix()), y})
	}
	return l
}
