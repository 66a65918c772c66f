# Prometheus alerting rules for nodes and gateways. Each has a test in alerts.test.yaml, and an entry in the runbook.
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
        # Grouped by the labels that identify a cluster.
        expr: sum by (cluster, namespace, job) (roadstead_node_ready) < max by (cluster, namespace, job) (roadstead_node_voters)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Only {{ $value }} nodes are ready"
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
        expr: roadstead_fleet_present == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Gateway {{ $labels.instance }} cannot reach the metadata nodes"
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
        expr: roadstead_upstream_rate_remaining < 0.1 * roadstead_upstream_rate_limit
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Upstream {{ $labels.group }}/{{ $labels.upstream }} has only {{ $value }} requests left in its rate limit"
          runbook: docs/fixing/runbook.md#roadsteadratelimit
      - alert: RoadsteadClockWrong
        expr: roadstead_wrong_clocks > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has detected clock skew"
          description: Check its log to see which machine's clock is wrong. Cleanups may be postponed until the clock is corrected.
          runbook: docs/fixing/runbook.md#roadsteadclockwrong
      - alert: RoadsteadStorageFull
        expr: sum without (state) (roadstead_store_bytes) > 0.95 * roadstead_store_limit_bytes
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Storage is full, so new images are not being cached
          runbook: docs/fixing/runbook.md#roadsteadstoragefull
      - alert: RoadsteadStoreOfOtherCluster
        expr: roadstead_store_other_owner == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Gateway {{ $labels.instance }} is not caching anything, because its object store belongs to another cluster"
          description: Restore that cluster from a backup or, if it no longer exists, run `roadstead cache take-over`.
          runbook: docs/fixing/runbook.md#roadsteadstoreofothercluster
      - alert: RoadsteadBackupOld
        expr: roadstead_backup_age_seconds > 2 * roadstead_backup_interval_seconds + 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Gateway {{ $labels.instance }} has not seen a metadata backup for {{ $value | humanizeDuration }}"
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
        expr: roadstead_incomplete_recalls > 0
        labels: { severity: critical }
        annotations:
          summary: "The platform images of {{ $value }} recalled indexes are still being served"
          description: The configuration size limit prevented them from being recalled. Run `roadstead verdict list` to find the incomplete recalls, and repeat them.
          runbook: docs/fixing/runbook.md#roadsteadincompleterecall
      - alert: RoadsteadCertificateExpires
        expr: roadstead_certificate_days_left < 21
        labels: { severity: warning }
        annotations:
          summary: "The certificate {{ $labels.certificate }} of {{ $labels.instance }} expires in {{ $value }} days"
          description: This may also be an intermediate or CA certificate in the same file. Replace the file; a restart is not needed.
          runbook: docs/fixing/runbook.md#roadsteadcertificateexpires
      - alert: RoadsteadTokenExpires
        expr: min without (instance, pod) (roadstead_token_days_left) < 21
        labels: { severity: warning }
        annotations:
          summary: "The token {{ $labels.token }} of group {{ $labels.group }} expires in {{ $value }} days"
          description: Run `roadstead token rotate`, and give its clients the new secret.
          runbook: docs/fixing/runbook.md#roadsteadtokenexpires
