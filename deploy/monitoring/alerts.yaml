# Prometheus alerting rules for nodes and gateways. Each has a test in alerts.test.yaml, and an entry in the runbook.
#
# If every gateway would report the same cause, an alert combines them by the labels that identify a cluster.
groups:
  - name: roadstead
    rules:
      - alert: RoadsteadDown
        expr: up{job=~".*roadstead.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down"
          runbook: docs/fixing/runbook.md#roadsteaddown
      - alert: RoadsteadNoLeader
        expr: roadstead_node_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} has no leader"
          description: If most nodes are affected, pulls still work, but configuration changes and new tokens fail.
          runbook: docs/fixing/runbook.md#roadsteadnoleader
      - alert: RoadsteadNodeMissing
        # A learner does not make up for a voter. A voter without a leader is reported by RoadsteadNoLeader.
        expr: >-
          sum by (cluster, namespace, job) (roadstead_node_ready unless roadstead_node_is_voter == 0)
          < max by (cluster, namespace, job) (roadstead_node_voters)
          unless on (cluster, namespace, job) roadstead_node_has_leader < roadstead_node_is_voter
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Only {{ $value }} voting nodes are ready"
          description: Start or replace the missing node. A cluster of three tolerates the loss of one node.
          runbook: docs/fixing/runbook.md#roadsteadnodemissing
      - alert: RoadsteadElections
        expr: changes(roadstead_node_term[30m]) > 3
        labels: { severity: warning }
        annotations:
          summary: The cluster leader is changing frequently
          description: Check the network between the nodes, and the fsync latency of their disks.
          runbook: docs/fixing/runbook.md#roadsteadelections
      - alert: RoadsteadWithoutMetadata
        # RoadsteadNeedsAttention takes over once a gateway refuses tokens, and RoadsteadNoLeader reports a lost quorum.
        expr: >-
          count by (cluster, namespace) (
          roadstead_fleet_present == 0
          unless ignoring (kind) min_over_time(roadstead_attention_errors{kind="gateway_cut_off"}[3m]) > 0
          ) unless on (cluster, namespace) roadstead_node_has_leader == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} gateways cannot write to the metadata"
          description: Pulls still work, but a gateway that reaches no node at all refuses tokens after an hour by default.
          runbook: docs/fixing/runbook.md#roadsteadwithoutmetadata
      - alert: RoadsteadBypassed
        expr: sum by (cluster, namespace, group, registry) (rate(roadstead_mirror_requests_refused_total{ns="docker.io"}[15m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Clients of registry {{ $labels.group }}/{{ $labels.registry }} are bypassing the cache and pulling directly from Docker Hub"
          description: No upstream stands for docker.io. Mark its mirror with `roadstead upstream update NAME --stands-for docker.io`.
          runbook: docs/fixing/runbook.md#roadsteadbypassed
      - alert: RoadsteadPullsFail
        # An interrupted response still has status 200.
        expr: >-
          sum by (cluster, namespace) (rate(roadstead_pulls_total{status=~"5.."}[5m]) or rate(roadstead_pull_bodies_broken_total[5m]))
          / sum by (cluster, namespace) (rate(roadstead_pulls_total[5m])) > 0.05
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of pulls are failing"
          runbook: docs/fixing/runbook.md#roadsteadpullsfail
      - alert: RoadsteadUpstreamFails
        # The circuit breaker's state is 2 when it is open, and 1 when it is half-open and only allows a probe.
        # A rate limit that pauses only some namespaces does not open it.
        expr: >-
          max by (cluster, namespace, group, upstream) (roadstead_upstream_breaker) > 0
          or sum by (cluster, namespace, group, upstream) (rate(roadstead_upstream_requests_total{outcome="rate_limited"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Upstream {{ $labels.group }}/{{ $labels.upstream }} is failing"
          description: Cached images are still served. Pulls of images that are not cached may fail.
          runbook: docs/fixing/runbook.md#roadsteadupstreamfails
      - alert: RoadsteadUpstreamSlow
        # The second condition ignores an upstream with a few slow requests and no others.
        expr: >-
          histogram_quantile(0.5, sum by (cluster, namespace, group, upstream, le) (rate(roadstead_upstream_headers_seconds_bucket[15m]))) > 5
          and sum by (cluster, namespace, group, upstream) (increase(roadstead_upstream_headers_seconds_count[15m])) >= 10
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The median latency of upstream {{ $labels.group }}/{{ $labels.upstream }} is {{ $value | humanizeDuration }}"
          runbook: docs/fixing/runbook.md#roadsteadupstreamslow
      - alert: RoadsteadCredentialsRefused
        expr: max by (cluster, namespace, group, upstream) (roadstead_upstream_credentials_refused) == 1
        labels: { severity: warning }
        annotations:
          summary: "Upstream {{ $labels.group }}/{{ $labels.upstream }} is rejecting its stored credentials"
          runbook: docs/fixing/runbook.md#roadsteadcredentialsrefused
      - alert: RoadsteadCredentialsNotRenewed
        expr: max by (cluster, namespace, group, upstream) (roadstead_upstream_renewal_failing) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Upstream {{ $labels.group }}/{{ $labels.upstream }} cannot renew its password from its cloud provider or password file"
          runbook: docs/fixing/runbook.md#roadsteadcredentialsnotrenewed
      - alert: RoadsteadRateLimit
        expr: min by (cluster, namespace, group, upstream) (roadstead_upstream_rate_remaining < 0.1 * roadstead_upstream_rate_limit)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Upstream {{ $labels.group }}/{{ $labels.upstream }} has only {{ $value }} requests left in its rate limit"
          runbook: docs/fixing/runbook.md#roadsteadratelimit
      - alert: RoadsteadClockWrong
        expr: max by (cluster, namespace) (roadstead_wrong_clocks) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A clock differs from those of the other machines
          description: Run `roadstead status` to see which machine's clock is wrong. Cleanups may be postponed until the clock is corrected.
          runbook: docs/fixing/runbook.md#roadsteadclockwrong
      - alert: RoadsteadStorageFull
        expr: count by (cluster, namespace) (sum without (state) (roadstead_store_bytes) > 0.95 * roadstead_store_limit_bytes)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Storage is full, so new images are not being cached
          runbook: docs/fixing/runbook.md#roadsteadstoragefull
      - alert: RoadsteadStoreOfOtherCluster
        expr: count by (cluster, namespace) (roadstead_store_other_owner == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} gateways are not caching anything, because their object store belongs to another cluster"
          description: Restore that cluster from a backup or, if it no longer exists, run `roadstead cache take-over`.
          runbook: docs/fixing/runbook.md#roadsteadstoreofothercluster
      - alert: RoadsteadBackupOld
        expr: max by (cluster, namespace) (roadstead_backup_age_seconds > 2 * roadstead_backup_interval_seconds + 600)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A region has had no metadata backup for {{ $value | humanizeDuration }}"
          runbook: docs/fixing/runbook.md#roadsteadbackupold
      - alert: RoadsteadOpenFiles
        # Other programs have metrics with the same names.
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) roadstead_build_info
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its open file limit"
          runbook: docs/fixing/runbook.md#roadsteadopenfiles
      - alert: RoadsteadAuditDropped
        expr: increase(roadstead_audit_dropped_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Gateway {{ $labels.instance }} is dropping audit records ({{ $labels.reason }})"
          runbook: docs/fixing/runbook.md#roadsteadauditdropped
      - alert: RoadsteadChecksDelayed
        expr: roadstead_check_wait_seconds > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Pulls have been waiting {{ $value | humanizeDuration }} for a worker to check a digest"
          runbook: docs/fixing/runbook.md#roadsteadchecksdelayed
      - alert: RoadsteadNoticesDelayed
        expr: roadstead_notice_wait_seconds > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A webhook has not accepted a notice for {{ $value | humanizeDuration }}"
          runbook: docs/fixing/runbook.md#roadsteadnoticesdelayed
      - alert: RoadsteadLimitNear
        expr: max by (cluster, namespace, limit) (roadstead_limit_usage_percent) >= 80
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The limit {{ $labels.limit }} is {{ $value }}% used"
          description: Check the gateway's log to see which group is affected. docs/reference/limits.md explains what happens at 100% and what to do.
          runbook: docs/fixing/runbook.md#roadsteadlimitnear
      - alert: RoadsteadIncompleteRecall
        expr: max by (cluster, namespace) (roadstead_incomplete_recalls) > 0
        labels: { severity: critical }
        annotations:
          summary: "The platform images of {{ $value }} recalled indexes are still being served"
          description: The configuration size limit prevented them from being recalled. Run `roadstead image recall --list` to find the incomplete recalls, and repeat them.
          runbook: docs/fixing/runbook.md#roadsteadincompleterecall
      - alert: RoadsteadCertificateExpires
        expr: min by (cluster, namespace, certificate) (roadstead_certificate_days_left) < 21
        labels: { severity: "{{ if lt $value 0.0 }}critical{{ else }}warning{{ end }}" }
        annotations:
          summary: "The certificate {{ $labels.certificate }} {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value }} days{{ end }}"
          description: This may also be an intermediate or CA certificate in the same file. Replace the file; a restart is not needed.
          runbook: docs/fixing/runbook.md#roadsteadcertificateexpires
      - alert: RoadsteadTokenExpires
        # RoadsteadNeedsAttention takes over while clients are being refused.
        expr: >-
          min without (instance, pod) (roadstead_token_days_left) < 21
          unless (
          min without (instance, pod) (roadstead_token_days_left) < 0
          and on (cluster, namespace) min_over_time(roadstead_attention_errors{kind="token_refused"}[3m]) > 0
          )
        labels: { severity: warning }
        annotations:
          summary: "The token {{ $labels.token }} of group {{ $labels.group }} {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value }} days{{ end }}"
          description: Run `roadstead token rotate`, and give its clients the new secret.
          runbook: docs/fixing/runbook.md#roadsteadtokenexpires
      - alert: RoadsteadNeedsAttention
        # The excluded kinds have their own alerts above. Any kind that a later version adds is reported here.
        expr: >-
          max by (cluster, namespace, kind) (roadstead_attention_errors{
          kind!~"metadata_unavailable|clock_skew|store_of_other_cluster|backup_overdue|credentials_refused|upstream_failing|certificate_expiring|token_expiring"
          }) > 0
        for: 2m
        labels: { severity: '{{ if eq $labels.kind "gateway_cut_off" }}critical{{ else }}warning{{ end }}' }
        annotations:
          summary: "Roadstead reports the error {{ $labels.kind }}"
          description: Run `roadstead status` for the details. The runbook says for each kind whether pulls are affected.
          runbook: docs/fixing/runbook.md#roadsteadneedsattention
