# Alert rules for Prometheus (docs/operate/monitoring.md).
groups:
  - name: nomad-kubelet
    rules:
      - alert: NomadKubeletDown
        expr: absent(nomad_kubelet_caches_synced{job="nomad-kubelet"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No replica of nomad-kubelet reconciles pods.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/down.md

      - alert: NomadKubeletNomadUnreachable
        expr: max(nomad_kubelet_nomad_up{job="nomad-kubelet"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: nomad-kubelet cannot reach Nomad.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/nomad-unreachable.md

      - alert: NomadKubeletNoClients
        expr: |
          max by (node) (nomad_kubelet_agents{job="nomad-kubelet", state="connected"}) == 0
          and on () nomad_kubelet_nomad_up{job="nomad-kubelet"} == 1
          unless on (node) nomad_kubelet_clients_wanted{job="nomad-kubelet"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.node }} has no Nomad client that can run pods.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/no-clients.md

      - alert: NomadKubeletAgentDisconnected
        expr: |
          max by (node) (nomad_kubelet_agents{job="nomad-kubelet", state=~"disconnected|down"}) > 0
          and on () nomad_kubelet_nomad_up{job="nomad-kubelet"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An agent of node {{ $labels.node }} is unreachable.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/agent-disconnected.md

      - alert: NomadKubeletJobsWithoutPods
        expr: max(nomad_kubelet_orphan_guard_active{job="nomad-kubelet"}) == 1
        labels: {severity: critical}
        annotations:
          summary: Many Nomad jobs have no pod, and nomad-kubelet will delete them.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/jobs-without-pods.md

      - alert: NomadKubeletPodsUnplaced
        expr: sum by (node) (nomad_kubelet_pods_unplaced{job="nomad-kubelet"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Nomad finds no client for pods of node {{ $labels.node }}.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/pods-unplaced.md

      - alert: NomadKubeletDiskPressure
        expr: max by (node) (nomad_kubelet_clients_with_disk_pressure{job="nomad-kubelet"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The disk of a Nomad client of node {{ $labels.node }} is almost full.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/disk-pressure.md

      - alert: NomadKubeletNodeAlmostFull
        expr: |
          max by (node, resource) (
            nomad_kubelet_requested{job="nomad-kubelet"} / (nomad_kubelet_allocatable{job="nomad-kubelet"} > 0)
          ) > 0.9
          unless on (node) (
            nomad_kubelet_clients_present{job="nomad-kubelet"} unless on (node)
              nomad_kubelet_clients_wanted{job="nomad-kubelet"} > nomad_kubelet_clients_present{job="nomad-kubelet"}
          )
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Pods request more than 90 % of a resource of node {{ $labels.node }}.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/node-almost-full.md

      - alert: NomadKubeletMachinesMissing
        expr: |
          max by (node) (
            nomad_kubelet_clients_wanted{job="nomad-kubelet"} - nomad_kubelet_clients_present{job="nomad-kubelet"}
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The pool of node {{ $labels.node }} lacks {{ $value }} of the Nomad clients that it needs.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/machines-missing.md

      - alert: NomadKubeletPoolCannotShrink
        expr: max by (node) (nomad_kubelet_clients_unprotected{job="nomad-kubelet"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The pool of node {{ $labels.node }} does not shrink, because a client with data is unprotected.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/pool-cannot-shrink.md

      - alert: NomadKubeletClientChosen
        expr: max by (node) (nomad_kubelet_clients_chosen{job="nomad-kubelet"}) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: The Autoscaler waits to remove a client of node {{ $labels.node }} that must stay.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/client-chosen.md

      - alert: NomadKubeletReconcileErrors
        expr: |
          sum(increase(nomad_kubelet_reconcile_errors_total{job="nomad-kubelet"}[5m])) >= 3
          and on () nomad_kubelet_nomad_up{job="nomad-kubelet"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: nomad-kubelet keeps failing to reconcile pods.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/reconcile-errors.md

      - alert: NomadKubeletCredentialExpires
        # The last 21 days, but at most the last tenth: a program replaces a short-lived credential before that.
        expr: |
          min by (job, credential) (
            nomad_kubelet_credential_expires_in_seconds{job="nomad-kubelet"}
              < clamp_max(nomad_kubelet_credential_lifetime_seconds{job="nomad-kubelet"} / 10, 21 * 86400)
            or netbridge_credential_expires_in_seconds
              < clamp_max(netbridge_credential_lifetime_seconds / 10, 21 * 86400)
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.credential }} of {{ $labels.job }} expires soon, or has expired.
          runbook_url: https://github.com/nomad-kubelet/nomad-kubelet/blob/main/docs/runbooks/credential-expires.md
