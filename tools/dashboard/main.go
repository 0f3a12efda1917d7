// Command dashboard prints the Grafana dashboard of nomad-kubelet as JSON. `make dashboard` writes it into the chart.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

// short expands the abbreviations in queries.
var short = strings.NewReplacer("nk_", "nomad_kubelet_", "[]", "[$__rate_interval]",
	"JOB", `job="nomad-kubelet"`, "NODE", `job="nomad-kubelet", node=~"$node"`)

func query(legend, expr string) *prometheus.DataqueryBuilder {
	return prometheus.NewDataqueryBuilder().LegendFormat(legend).Expr(short.Replace(expr)).Range()
}

func percentile(p float64, buckets string) *prometheus.DataqueryBuilder {
	return query(fmt.Sprintf("p%g", p), fmt.Sprintf("histogram_quantile(%g, sum by (le) (rate(%s[])))", p/100, buckets))
}

func main() {
	source := common.DataSourceRef{Type: new("prometheus"), Uid: new("${source}")}
	nodes := dashboard.StringOrMap{String: new(short.Replace("label_values(nk_pods{JOB}, node)"))}
	d := dashboard.NewDashboardBuilder("nomad-kubelet").Uid("nomad-kubelet").Refresh("30s").Time("now-1h", "now").
		WithVariable(dashboard.NewDatasourceVariableBuilder("source").Type("prometheus")).
		WithVariable(dashboard.NewQueryVariableBuilder("node").Datasource(source).Query(nodes).
			Refresh(dashboard.VariableRefreshOnTimeRangeChanged).Multi(true).IncludeAll(true).AllValue(".+"))
	id := uint32(0)
	panel := func(title, unit string, queries ...*prometheus.DataqueryBuilder) {
		id++
		p := timeseries.NewPanelBuilder().Id(id).Title(title).Unit(unit).Min(0).Datasource(source).Span(8).Height(8)
		for i, q := range queries {
			p.WithTarget(q.RefId(string(rune('A' + i))))
		}
		d.WithPanel(p)
	}

	panel("Health", "short", query("leaders", "sum(nk_leader{JOB})"), query("Nomad is up", "max(nk_nomad_up{JOB})"))
	panel("Clients", "short", query("{{state}}", "sum by (state) (nk_agents{NODE})"),
		query("wanted by {{node}}", "max by (node) (nk_clients_wanted{NODE})"),
		query("present in {{node}}", "max by (node) (nk_clients_present{NODE})"))
	panel("Requests, as a share of the node", "percentunit",
		query("{{node}} {{resource}}", "max by (node, resource) (nk_requested{NODE} / (nk_allocatable{NODE} > 0))"))

	panel("Pods", "short", query("{{phase}}", "sum by (phase) (nk_pods{NODE})"))
	panel("Time from created to running", "s",
		percentile(50, "nk_pod_start_seconds_bucket{NODE}"), percentile(95, "nk_pod_start_seconds_bucket{NODE}"))
	panel("Average time of each step", "s", query("{{step}}",
		"sum by (step) (rate(nk_pod_start_step_seconds_sum{NODE}[])) / "+
			"sum by (step) (rate(nk_pod_start_step_seconds_count{NODE}[]))"))

	panel("Unplaced pods", "short",
		query("all", "sum(nk_pods_unplaced{NODE})"), query("{{reason}}", "sum by (reason) (nk_pods_unplaced{NODE}) > 0"))
	panel("Rejected pods per minute", "short",
		query("{{reason}}", "60 * sum by (reason) (rate(nk_pods_rejected_total{NODE}[]))"))
	panel("Events per minute", "short",
		query("container restarts", "60 * sum(rate(nk_container_restarts_total{NODE}[]))"),
		query("burst pods", "60 * sum(rate(nk_burst_wait_seconds_count{JOB}[]))"),
		query("reconcile errors", "60 * sum(rate(nk_reconcile_errors_total{JOB}[]))"))

	panel("Lag of Nomad's events", "s", percentile(95, "nk_event_lag_seconds_bucket{JOB}"))
	panel("Time in the work queue", "s", percentile(95, `workqueue_queue_duration_seconds_bucket{JOB, name="pods"}`))
	panel("Requests to the API server", "reqps",
		query("{{code}}", "sum by (code) (rate(rest_client_requests_total{JOB}[]))"))

	built, err := d.Build()
	if err == nil {
		out := json.NewEncoder(os.Stdout)
		out.SetIndent("", "  ")
		err = out.Encode(built)
	}
	if err != nil {
		log.Fatal(err)
	}
}
