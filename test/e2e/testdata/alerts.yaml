# Each alert is silent for 20 minutes. Then its cause begins, and it fires.
rule_files: [../../../deploy/kubernetes/monitoring/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_caches_synced{job="nomad-kubelet"}', values: 1x20 0x60}
    alert_rule_test: [{eval_time: 22m, alertname: NomadKubeletDown}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletDown", alertstate="firing"})
        eval_time: 23m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_nomad_up{job="nomad-kubelet"}', values: 1x20 0x60}
    alert_rule_test: [{eval_time: 22m, alertname: NomadKubeletNomadUnreachable}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletNomadUnreachable", alertstate="firing"})
        eval_time: 23m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_agents{job="nomad-kubelet", node="n", state="connected"}', values: 1x20 0x60}
      - {series: 'nomad_kubelet_nomad_up{job="nomad-kubelet"}', values: 1x80}
    alert_rule_test: [{eval_time: 25m, alertname: NomadKubeletNoClients}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletNoClients", alertstate="firing"})
        eval_time: 26m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_agents{job="nomad-kubelet", node="n", state="disconnected"}', values: 1x80}
      - {series: 'nomad_kubelet_nomad_up{job="nomad-kubelet"}', values: 0x20 1x60}
    alert_rule_test: [{eval_time: 25m, alertname: NomadKubeletAgentDisconnected}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletAgentDisconnected", alertstate="firing"})
        eval_time: 26m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_orphan_guard_active{job="nomad-kubelet"}', values: 0x20 1x60}
    alert_rule_test: [{eval_time: 20m, alertname: NomadKubeletJobsWithoutPods}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletJobsWithoutPods", alertstate="firing"})
        eval_time: 21m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_pods_unplaced{job="nomad-kubelet", node="n", reason="memory"}', values: 0x20 2x60}
    alert_rule_test: [{eval_time: 35m, alertname: NomadKubeletPodsUnplaced}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletPodsUnplaced", alertstate="firing"})
        eval_time: 36m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_clients_with_disk_pressure{job="nomad-kubelet", node="n"}', values: 0x20 1x60}
    alert_rule_test: [{eval_time: 22m, alertname: NomadKubeletDiskPressure}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletDiskPressure", alertstate="firing"})
        eval_time: 23m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_requested{job="nomad-kubelet", node="n", resource="cpu"}', values: 9x20 9.5x60}
      - {series: 'nomad_kubelet_allocatable{job="nomad-kubelet", node="n", resource="cpu"}', values: 10x80}
    alert_rule_test: [{eval_time: 50m, alertname: NomadKubeletNodeAlmostFull}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletNodeAlmostFull", alertstate="firing"})
        eval_time: 51m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_reconcile_errors_total{job="nomad-kubelet"}', values: 0 3x19 6+2x60}
      - {series: 'nomad_kubelet_nomad_up{job="nomad-kubelet"}', values: 1x80}
    alert_rule_test: [{eval_time: 35m, alertname: NomadKubeletReconcileErrors}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletReconcileErrors", alertstate="firing"})
        eval_time: 36m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_clients_wanted{job="nomad-kubelet", node="n"}', values: 2x20 3x60}
      - {series: 'nomad_kubelet_clients_present{job="nomad-kubelet", node="n"}', values: 2x80}
    alert_rule_test: [{eval_time: 35m, alertname: NomadKubeletMachinesMissing}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletMachinesMissing", alertstate="firing"})
        eval_time: 36m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_clients_unprotected{job="nomad-kubelet", node="n"}', values: 0x20 1x70}
    alert_rule_test: [{eval_time: 80m, alertname: NomadKubeletPoolCannotShrink}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletPoolCannotShrink", alertstate="firing"})
        eval_time: 81m
        exp_samples: [{value: 1}]

  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_clients_chosen{job="nomad-kubelet", node="n"}', values: 0x20 1x60}
    alert_rule_test: [{eval_time: 23m, alertname: NomadKubeletClientChosen}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="NomadKubeletClientChosen", alertstate="firing"})
        eval_time: 24m
        exp_samples: [{value: 1}]

  # A full pool does not report clients_wanted while a client is unprotected.
  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_requested{job="nomad-kubelet", node="n", resource="cpu"}', values: 1x80}
      - {series: 'nomad_kubelet_allocatable{job="nomad-kubelet", node="n", resource="cpu"}', values: 1x80}
      - {series: 'nomad_kubelet_clients_present{job="nomad-kubelet", node="n"}', values: 1x80}
    alert_rule_test: [{eval_time: 60m, alertname: NomadKubeletNodeAlmostFull}]

  # A pool with autoscale may be empty or full until it wants another client.
  - interval: 1m
    input_series:
      - {series: 'nomad_kubelet_agents{job="nomad-kubelet", node="n", state="connected"}', values: 0x80}
      - {series: 'nomad_kubelet_requested{job="nomad-kubelet", node="n", resource="cpu"}', values: 1x80}
      - {series: 'nomad_kubelet_allocatable{job="nomad-kubelet", node="n", resource="cpu"}', values: 1x80}
      - {series: 'nomad_kubelet_nomad_up{job="nomad-kubelet"}', values: 1x80}
      - {series: 'nomad_kubelet_clients_present{job="nomad-kubelet", node="n"}', values: 0x80}
      - {series: 'nomad_kubelet_clients_wanted{job="nomad-kubelet", node="n"}', values: 0x20 1x60}
    promql_expr_test:
      - {expr: 'ALERTS{node="n"}', eval_time: 20m}
      - expr: count(ALERTS{node="n", alertstate="firing"})
        eval_time: 51m
        exp_samples: [{value: 3}]

  # 21 days are 1814400 seconds. The last two credentials are renewed in time, or never expire.
  - interval: 1m
    input_series:
      - series: 'nomad_kubelet_credential_expires_in_seconds{job="nomad-kubelet", credential="a year"}'
        values: 1815600-60x80
      - series: 'nomad_kubelet_credential_lifetime_seconds{job="nomad-kubelet", credential="a year"}'
        values: 31536000x80
      - series: 'netbridge_credential_expires_in_seconds{job="netbridge", credential="a day"}'
        values: 9840-60x80
      - series: 'netbridge_credential_lifetime_seconds{job="netbridge", credential="a day"}'
        values: 86400x80
      - series: 'nomad_kubelet_credential_expires_in_seconds{job="nomad-kubelet", credential="renewed"}'
        values: 11400-60x40 86400-60x40
      - series: 'nomad_kubelet_credential_lifetime_seconds{job="nomad-kubelet", credential="renewed"}'
        values: 86400x81
      - series: 'nomad_kubelet_credential_expires_in_seconds{job="nomad-kubelet", credential="never"}'
        values: Inf+0x80
      - series: 'nomad_kubelet_credential_lifetime_seconds{job="nomad-kubelet", credential="never"}'
        values: Inf+0x80
    alert_rule_test: [{eval_time: 25m, alertname: NomadKubeletCredentialExpires}]
    promql_expr_test:
      - expr: count by (credential) (ALERTS{alertname="NomadKubeletCredentialExpires", alertstate="firing"})
        eval_time: 26m
        exp_samples: [{labels: '{credential="a year"}', value: 1}, {labels: '{credential="a day"}', value: 1}]
