# `promtool test rules alerts.test.yaml`. Each test that is named after an alert fires that alert, and no other.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: RoadsteadPullsFailing
    interval: 1m
    input_series:
      # No gateway has seen enough pulls to judge by itself.
      - { series: 'roadstead_recent_pulls{region="eu", instance="g", outcome="served"}', values: 70x60 }
      - { series: 'roadstead_recent_pulls{region="eu", instance="g", outcome="storage"}', values: 6x60 }
      - { series: 'roadstead_recent_pulls{region="eu", instance="h", outcome="served"}', values: 70x60 }
      - { series: 'roadstead_recent_pulls{region="eu", instance="h", outcome="rate_limit"}', values: 4x60 }
      - { series: 'roadstead_recent_pulls{region="us", instance="i", outcome="served"}', values: 5000x60 }
      - { series: 'roadstead_recent_pulls{region="us", instance="i", outcome="rule"}', values: 50x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: [{ labels: '{alertname="RoadsteadPullsFailing", severity="critical", region="eu"}', value: 1 }]
    alert_rule_test:
      - alertname: RoadsteadPullsFailing
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: critical, region: eu }
            exp_annotations:
              summary: Pulls are failing in region eu
              description: The most common cause is `storage`. Run `roadstead why --cause storage` to see the failed pulls.
              runbook: docs/fixing/runbook.md#roadsteadpullsfailing

  - name: RoadsteadNoGateway
    interval: 1m
    input_series:
      # The region's gateways vanish from service discovery, and its nodes stay.
      - { series: 'up{job="roadstead-gateway", region="eu", instance="g"}', values: 1x9 stale }
      - { series: 'up{job="roadstead-node", region="eu", instance="n1"}', values: 1x200 }
      - { series: 'up{job="roadstead-metrics", endpoint="nodes", region="eu", instance="n2"}', values: 1x200 }
      - { series: 'up{job="roadstead-gateway", region="us", instance="h"}', values: 1x200 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: [{ labels: '{alertname="RoadsteadNoGateway", severity="critical", region="eu"}', value: 1 }]
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 195m
        exp_samples: []

  - name: RoadsteadDown
    interval: 1m
    input_series:
      - { series: 'up{job="roadstead", instance="g"}', values: 0x60 }
      - { series: 'up{job="roadstead", instance="h"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="RoadsteadDown", severity="warning", job="roadstead", instance="g"}', value: 1 }]

  - name: RoadsteadNoLeader
    interval: 1m
    input_series:
      - { series: 'roadstead_node_has_leader{instance="n1"}', values: 0x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="RoadsteadNoLeader", severity="critical"}', value: 1 }]

  - name: RoadsteadNodeMissing
    interval: 1m
    input_series:
      - { series: 'roadstead_node_ready{job="roadstead", instance="n1"}', values: 1x60 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n1"}', values: 3x60 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n2"}', values: 1x60 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n2"}', values: 3x60 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="learner"}', values: 1x60 }
      - { series: 'roadstead_node_is_voter{job="roadstead", instance="learner"}', values: 0x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadNodeMissing", severity="warning", job="roadstead"}', value: 1 }]

  - name: RoadsteadElections
    interval: 1m
    input_series:
      - { series: 'roadstead_node_term{instance="n1"}', values: 1+1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="RoadsteadElections", severity="warning", instance="n1"}', value: 1 }]

  - name: RoadsteadBypassed
    interval: 1m
    input_series:
      - { series: 'roadstead_mirror_requests_refused_total{group="a", registry="ci", ns="docker.io"}', values: 0+1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{alertname="RoadsteadBypassed", severity="warning", group="a", registry="ci"}', value: 1 }]

  - name: RoadsteadUpstreamSlow
    interval: 1m
    input_series:
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="5"}', values: 0+4x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="10"}', values: 0+10x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="+Inf"}', values: 0+10x60 }
      - { series: 'roadstead_upstream_headers_seconds_count{group="a", upstream="hub"}', values: 0+10x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{alertname="RoadsteadUpstreamSlow", severity="warning", group="a", upstream="hub"}', value: 1 }]

  - name: RoadsteadRateLimit
    interval: 1m
    input_series:
      - { series: 'roadstead_upstream_rate_remaining{group="a", upstream="hub"}', values: 9x60 }
      - { series: 'roadstead_upstream_rate_limit{group="a", upstream="hub"}', values: 100x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ labels: '{alertname="RoadsteadRateLimit", severity="warning", group="a", upstream="hub"}', value: 1 }]

  - name: RoadsteadStorageFull
    interval: 1m
    input_series:
      - { series: 'roadstead_store_bytes{instance="g", state="live"}', values: 90x60 }
      - { series: 'roadstead_store_bytes{instance="g", state="retired"}', values: 6x60 }
      - { series: 'roadstead_store_limit_bytes{instance="g"}', values: 100x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples: [{ labels: '{alertname="RoadsteadStorageFull", severity="warning"}', value: 1 }]

  - name: RoadsteadOpenFiles
    interval: 1m
    input_series:
      - { series: 'process_open_fds{job="roadstead", instance="g"}', values: 810x60 }
      - { series: 'process_max_fds{job="roadstead", instance="g"}', values: 1000x60 }
      - { series: 'roadstead_build_info{job="roadstead", instance="g", role="gateway", version="1.0.0"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadOpenFiles", severity="warning", job="roadstead", instance="g"}', value: 1 }]

  - name: RoadsteadAuditDropped
    interval: 1m
    input_series:
      - { series: 'roadstead_audit_dropped_total{instance="g", reason="disk"}', values: 0 0 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="RoadsteadAuditDropped", severity="warning", instance="g", reason="disk"}', value: 1 }]

  - name: RoadsteadChecksDelayed
    interval: 1m
    input_series:
      - { series: 'roadstead_check_wait_seconds{instance="g"}', values: 301x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadChecksDelayed", severity="warning", instance="g"}', value: 1 }]

  - name: RoadsteadNoticesDelayed
    interval: 1m
    input_series:
      - { series: 'roadstead_notice_wait_seconds{instance="g"}', values: 3601x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadNoticesDelayed", severity="warning", instance="g"}', value: 1 }]

  - name: RoadsteadLimitNear
    interval: 1m
    input_series:
      - { series: 'roadstead_limit_usage_percent{instance="g", limit="digests"}', values: 80x60 }
      - { series: 'roadstead_limit_usage_percent{instance="g", limit="rules"}', values: 79x60 }
      - { series: 'roadstead_limit_usage_percent{instance="h", limit="digests"}', values: 0x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadLimitNear", severity="warning", limit="digests"}', value: 1 }]

  - name: RoadsteadIncompleteRecall
    interval: 1m
    input_series:
      - { series: 'roadstead_incomplete_recalls{instance="g"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="RoadsteadIncompleteRecall", severity="critical"}', value: 1 }]

  - name: RoadsteadCertificateExpired
    interval: 1m
    input_series:
      - { series: 'roadstead_certificate_days_left{instance="g", certificate="server"}', values: 0 -1 -1 }
      - { series: 'roadstead_certificate_days_left{instance="h", certificate="server"}', values: 0 -1 -1 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="RoadsteadCertificateExpired", severity="critical"}', value: 1 }]

  - name: RoadsteadNeedsAttention
    interval: 1m
    input_series:
      - { series: 'roadstead_attention_errors{instance="g", kind="storage_unavailable"}', values: 1x60 }
      - { series: 'roadstead_attention_errors{instance="h", kind="storage_unavailable"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadNeedsAttention", severity="warning", kind="storage_unavailable"}', value: 1 }]

  - name: a gateway's own judgement pages, and so do denials that only the region's sums reveal
    interval: 1m
    input_series:
      - { series: 'roadstead_attention_errors{region="eu", instance="g", kind="pulls_failing"}', values: 1x60 }
      - { series: 'roadstead_recent_pulls{region="us", instance="h", outcome="served"}', values: 9x60 }
      - { series: 'roadstead_recent_pulls{region="us", instance="h", outcome="sign_in"}', values: 5x60 }
      - { series: 'roadstead_recent_pulls{region="us", instance="i", outcome="rule"}', values: 5x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="RoadsteadPullsFailing", severity="critical", region="eu"}', value: 1 }
          - { labels: '{alertname="RoadsteadPullsFailing", severity="critical", region="us"}', value: 1 }

  - name: a lost quorum is reported once
    interval: 1m
    input_series:
      - { series: 'roadstead_node_has_leader{job="roadstead", instance="n1"}', values: 0x60 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n1"}', values: 0x60 }
      - { series: 'roadstead_node_is_voter{job="roadstead", instance="n1"}', values: 1x60 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n1"}', values: 3x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="RoadsteadNoLeader", severity="critical"}', value: 1 }

  - name: a gateway that reaches no node pages
    interval: 1m
    input_series:
      - { series: 'roadstead_attention_errors{instance="g", kind="gateway_cut_off"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="RoadsteadNeedsAttention", severity="critical", kind="gateway_cut_off"}', value: 1 }

  - name: a rejected password pages, and an outage that the cache covers does not
    interval: 1m
    input_series:
      - { series: 'roadstead_attention_errors{instance="g", kind="credentials_refused"}', values: 1x60 }
      - { series: 'roadstead_attention_errors{instance="g", kind="upstream_failing"}', values: 1x60 }
      - { series: 'roadstead_recent_pulls{instance="g", outcome="served"}', values: 500x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="RoadsteadNeedsAttention", severity="critical", kind="credentials_refused"}', value: 1 }
          - { labels: '{alertname="RoadsteadNeedsAttention", severity="warning", kind="upstream_failing"}', value: 1 }

  # Values near the limits, faults that are too short, and faults of other programs.
  - name: healthy
    interval: 1m
    input_series:
      - { series: 'up{job="roadstead", instance="g"}', values: 1x9 0 1x50 }
      - { series: 'up{job="other", instance="g"}', values: 0x60 }
      - { series: 'roadstead_node_has_leader{instance="n1"}', values: 1x9 0 1x50 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n1"}', values: 1x60 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n1"}', values: 3x60 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n2"}', values: 1x60 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n2"}', values: 3x60 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n3"}', values: 1x9 0x2 1x50 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n3"}', values: 3x60 }
      - { series: 'roadstead_node_is_voter{job="roadstead", instance="n3"}', values: 1x60 }
      - { series: 'roadstead_attention_errors{instance="g", kind="storage_unavailable"}', values: 0x9 1 0x50 }
      - { series: 'roadstead_attention_errors{instance="g", kind="pulls_failing"}', values: 0x9 1x5 0x50 }
      - { series: 'roadstead_recent_pulls{instance="g", outcome="served"}', values: 500x60 }
      - { series: 'roadstead_recent_pulls{instance="g", outcome="rule"}', values: 400x60 }
      - { series: 'roadstead_recent_pulls{instance="g", outcome="upstream_unavailable"}', values: 45x60 }
      - { series: 'roadstead_recent_pulls{region="asleep", instance="h", outcome="gateway"}', values: 9x60 }
      - { series: 'roadstead_node_term{instance="n1"}', values: 1x9 2 3 4x50 }
      - { series: 'roadstead_mirror_requests_refused_total{group="a", registry="ci", ns="docker.io"}', values: 5x60 }
      - { series: 'roadstead_mirror_requests_refused_total{group="a", registry="ci", ns="other"}', values: 0+1x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="5"}', values: 0+6x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="10"}', values: 0+10x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="+Inf"}', values: 0+10x60 }
      - { series: 'roadstead_upstream_headers_seconds_count{group="a", upstream="hub"}', values: 0+10x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="rare", le="5"}', values: 0x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="rare", le="10"}', values: 0+0.5x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="rare", le="+Inf"}', values: 0+0.5x60 }
      - { series: 'roadstead_upstream_headers_seconds_count{group="a", upstream="rare"}', values: 0+0.5x60 }
      - { series: 'roadstead_upstream_rate_remaining{group="a", upstream="hub"}', values: 11x60 }
      - { series: 'roadstead_upstream_rate_limit{group="a", upstream="hub"}', values: 100x60 }
      - { series: 'roadstead_store_bytes{instance="g", state="live"}', values: 90x60 }
      - { series: 'roadstead_store_bytes{instance="g", state="retired"}', values: 4x60 }
      - { series: 'roadstead_store_limit_bytes{instance="g"}', values: 100x60 }
      - { series: 'process_open_fds{job="roadstead", instance="g"}', values: 790x60 }
      - { series: 'process_max_fds{job="roadstead", instance="g"}', values: 1000x60 }
      - { series: 'roadstead_build_info{job="roadstead", instance="g", role="gateway", version="1.0.0"}', values: 1x60 }
      - { series: 'process_open_fds{job="other", instance="g"}', values: 990x60 }
      - { series: 'process_max_fds{job="other", instance="g"}', values: 1000x60 }
      - { series: 'roadstead_audit_dropped_total{instance="g", reason="disk"}', values: 7x60 }
      - { series: 'roadstead_check_wait_seconds{instance="g"}', values: 60x9 400x2 60x50 }
      - { series: 'roadstead_notice_wait_seconds{instance="g"}', values: 600x60 }
      - { series: 'roadstead_limit_usage_percent{instance="g", limit="digests"}', values: 79x9 80x2 79x50 }
      - { series: 'roadstead_incomplete_recalls{instance="g"}', values: 0x60 }
      - { series: 'roadstead_certificate_days_left{instance="g", certificate="server"}', values: 0x60 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 59m
        exp_samples: []
