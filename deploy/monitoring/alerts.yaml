# Prometheus alerting rules for nodes and gateways. Each has a test in alerts.test.yaml, and an entry in the runbook.
#
# An alert is critical if users are affected or will be within an hour, if no node has a leader, if a recall is
# incomplete, or if an upstream rejects its password. Everything else is a warning.
#
# The target labels `cluster` and `namespace` identify a cluster, and `region` one of its regions. All are optional. If
# every gateway would report the same cause, an alert combines them.
groups:
  - name: roadstead
    rules:
      - alert: RoadsteadPullsFailing
        # Each gateway judges its own pulls. One among many may see too few for that, so the next two conditions apply its
        # thresholds to the whole region: most pulls fail, or more than 5% get an error that nobody can have intended.
        expr: >-
          max by (cluster, namespace, region) (roadstead_attention_errors{kind="pulls_failing"}) > 0
          or (
          sum by (cluster, namespace, region) (roadstead_recent_pulls{outcome!="served"}) >= 10
          > 0.5 * sum by (cluster, namespace, region) (roadstead_recent_pulls)
          ) or (
          sum by (cluster, namespace, region) (roadstead_recent_pulls{outcome!~"served|rule|check_pending|sign_in"}) >= 10
          > 0.05 * sum by (cluster, namespace, region) (roadstead_recent_pulls)
          )
        # A failure counts for 5 minutes, so a burst of less than 2 minutes pages nobody.
        for: 7m
        labels: { severity: critical }
        annotations:
          summary: "Pulls are failing{{ with $labels.region }} in region {{ . }}{{ end }}"
          description: >-
            {{ $failed := printf "roadstead_recent_pulls{outcome!='served', cluster=%q, namespace=%q, region=%q}" $labels.cluster $labels.namespace $labels.region -}}
            {{ with printf "topk(1, sum by (outcome) (%s))" $failed | query }}{{ $cause := . | first | label "outcome" -}}
            The most common cause is `{{ $cause }}`. Run `roadstead why --cause {{ $cause }}` to see the failed pulls.{{ end }}
          runbook: docs/fixing/runbook.md#roadsteadpullsfailing
      - alert: RoadsteadNoGateway
        # Targets that have vanished from service discovery count for three hours, because they may have been removed on
        # purpose. Nodes are recognised by the name of their job, or by that of their port in the Helm chart.
        expr: >-
          group by (cluster, namespace, region) (last_over_time(up{job=~".*roadstead.*", job!~".*-nodes?", endpoint!="nodes"}[3h]))
          unless group by (cluster, namespace, region) (up{job=~".*roadstead.*", job!~".*-nodes?", endpoint!="nodes"} == 1)
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "No gateway is up{{ with $labels.region }} in region {{ . }}{{ end }}"
          description: Runners in `enforce` mode cannot pull. Start a gateway, or run `roadstead client-config mode fallback` on them.
          runbook: docs/fixing/runbook.md#roadsteadnogateway
      - alert: RoadsteadDown
        expr: up{job=~".*roadstead.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down"
          runbook: docs/fixing/runbook.md#roadsteaddown
      - alert: RoadsteadNoLeader
        expr: max by (cluster, namespace) (roadstead_node_has_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No node has a leader
          description: Pulls still work, but configuration changes and new tokens fail.
          runbook: docs/fixing/runbook.md#roadsteadnoleader
      - alert: RoadsteadNodeMissing
        # A learner does not make up for a voter. A lost quorum is reported by RoadsteadNoLeader.
        expr: >-
          sum by (cluster, namespace, job) (roadstead_node_ready unless roadstead_node_is_voter == 0)
          < max by (cluster, namespace, job) (roadstead_node_voters)
          unless on (cluster, namespace) max by (cluster, namespace) (roadstead_node_has_leader) == 0
        for: 5m
        labels: { severity: warning }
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
      - alert: RoadsteadBypassed
        expr: sum by (cluster, namespace, group, registry) (rate(roadstead_mirror_requests_refused_total{ns="docker.io"}[15m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Clients of registry {{ $labels.group }}/{{ $labels.registry }} are bypassing the cache and pulling directly from Docker Hub"
          description: No upstream stands for docker.io. Mark its mirror with `roadstead upstream update NAME --stands-for docker.io`.
          runbook: docs/fixing/runbook.md#roadsteadbypassed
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
      - alert: RoadsteadRateLimit
        expr: min by (cluster, namespace, group, upstream) (roadstead_upstream_rate_remaining < 0.1 * roadstead_upstream_rate_limit)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Upstream {{ $labels.group }}/{{ $labels.upstream }} has only {{ $value }} requests left in its rate limit"
          runbook: docs/fixing/runbook.md#roadsteadratelimit
      - alert: RoadsteadStorageFull
        expr: count by (cluster, namespace) (sum without (state) (roadstead_store_bytes) > 0.95 * roadstead_store_limit_bytes)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Storage is full, so new images are not being cached
          runbook: docs/fixing/runbook.md#roadsteadstoragefull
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
          description: Check the gateway's log to see which group or node is affected. docs/reference/limits.md explains what happens at 100% and what to do.
          runbook: docs/fixing/runbook.md#roadsteadlimitnear
      - alert: RoadsteadIncompleteRecall
        expr: max by (cluster, namespace) (roadstead_incomplete_recalls) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} recalls are incomplete"
          description: Because of the configuration size limit, their platform images are still served or their repositories are not held. Run `roadstead image recall --list` to find the incomplete recalls, and repeat them.
          runbook: docs/fixing/runbook.md#roadsteadincompleterecall
      - alert: RoadsteadCertificateExpired
        # Clients then refuse to connect, so no gateway sees a pull fail.
        expr: min by (cluster, namespace, region) (roadstead_certificate_days_left{certificate="server"}) < 0
        labels: { severity: critical }
        annotations:
          summary: The certificate that gateways present to clients has expired
          description: This may also be an intermediate certificate in the same file. Replace the file; a restart is not needed.
          runbook: docs/fixing/runbook.md#roadsteadcertificateexpired
      - alert: RoadsteadNeedsAttention
        # The critical kinds do harm without a symptom: load balancers drop a gateway that is cut off, a cluster that has
        # lost its metadata takes its clients for strangers, and a rejected password gives pipelines outdated images.
        expr: max by (cluster, namespace, region, kind) (roadstead_attention_errors{kind!="pulls_failing"}) > 0
        for: 5m
        labels:
          severity: '{{ if match "^(gateway_cut_off|store_of_other_cluster|credentials_refused)$" $labels.kind }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: "Roadstead reports the error {{ $labels.kind }}{{ with $labels.region }} in region {{ . }}{{ end }}"
          description: Run `roadstead status` for the details. The runbook says for each kind whether pulls are affected.
          runbook: docs/fixing/runbook.md#roadsteadneedsattention
