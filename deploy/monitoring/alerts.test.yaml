# `promtool test rules alerts.test.yaml`. Each test that is named after an alert fires that alert, and no other.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: RoadsteadDown
    interval: 1m
    input_series:
      - { series: 'up{job="roadstead", instance="g"}', values: 0x60 }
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
        exp_samples: [{ labels: '{alertname="RoadsteadNoLeader", severity="critical", instance="n1"}', value: 1 }]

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
        exp_samples: [{ labels: '{alertname="RoadsteadNodeMissing", severity="critical", job="roadstead"}', value: 1 }]

  - name: RoadsteadElections
    interval: 1m
    input_series:
      - { series: 'roadstead_node_term{instance="n1"}', values: 1+1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="RoadsteadElections", severity="warning", instance="n1"}', value: 1 }]

  - name: RoadsteadWithoutMetadata
    interval: 1m
    input_series:
      - { series: 'roadstead_fleet_present{instance="g"}', values: 0x60 }
      - { series: 'roadstead_fleet_present{instance="h"}', values: 0x60 }
      - { series: 'roadstead_attention_errors{instance="g", kind="metadata_unavailable"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="RoadsteadWithoutMetadata", severity="critical"}', value: 1 }]

  - name: RoadsteadBypassed
    interval: 1m
    input_series:
      - { series: 'roadstead_mirror_requests_refused_total{group="a", registry="ci", ns="docker.io"}', values: 0+1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{alertname="RoadsteadBypassed", severity="warning", group="a", registry="ci"}', value: 1 }]

  - name: RoadsteadPullsFail
    interval: 1m
    input_series:
      # Neither kind of failure is enough by itself.
      - { series: 'roadstead_pulls_total{status="200"}', values: 0+97x60 }
      - { series: 'roadstead_pulls_total{status="502"}', values: 0+3x60 }
      - { series: roadstead_pull_bodies_broken_total, values: 0+3x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="RoadsteadPullsFail", severity="critical"}', value: 1 }]

  - name: RoadsteadUpstreamFails
    interval: 1m
    input_series:
      - { series: 'roadstead_upstream_breaker{group="a", upstream="hub", circuit="blobs"}', values: 2x5 1 2x60 }
      - { series: 'roadstead_upstream_requests_total{group="a", upstream="limited", outcome="rate_limited"}', values: 0+1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ labels: '{alertname="RoadsteadUpstreamFails", severity="warning", group="a", upstream="hub"}', value: 1 }, { labels: '{alertname="RoadsteadUpstreamFails", severity="warning", group="a", upstream="limited"}', value: 1 }]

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

  - name: RoadsteadCredentialsRefused
    interval: 1m
    input_series:
      - { series: 'roadstead_upstream_credentials_refused{group="a", upstream="hub", instance="g"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="RoadsteadCredentialsRefused", severity="warning", group="a", upstream="hub"}', value: 1 }]

  - name: RoadsteadCredentialsNotRenewed
    interval: 1m
    input_series:
      - { series: 'roadstead_upstream_renewal_failing{group="a", upstream="hub", instance="g"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadCredentialsNotRenewed", severity="warning", group="a", upstream="hub"}', value: 1 }]

  - name: RoadsteadRateLimit
    interval: 1m
    input_series:
      - { series: 'roadstead_upstream_rate_remaining{group="a", upstream="hub"}', values: 9x60 }
      - { series: 'roadstead_upstream_rate_limit{group="a", upstream="hub"}', values: 100x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ labels: '{alertname="RoadsteadRateLimit", severity="warning", group="a", upstream="hub"}', value: 1 }]

  - name: RoadsteadClockWrong
    interval: 1m
    input_series:
      - { series: 'roadstead_wrong_clocks{instance="g"}', values: 1x60 }
      - { series: 'roadstead_wrong_clocks{instance="h"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadClockWrong", severity="warning"}', value: 1 }]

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

  - name: RoadsteadStoreOfOtherCluster
    interval: 1m
    input_series:
      - { series: 'roadstead_store_other_owner{instance="g"}', values: 1x60 }
      - { series: 'roadstead_store_other_owner{instance="h"}', values: 0x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="RoadsteadStoreOfOtherCluster", severity="critical"}', value: 1 }]

  - name: RoadsteadBackupOld
    interval: 1m
    input_series:
      - { series: 'roadstead_backup_age_seconds{instance="g"}', values: 29500+60x60 }
      - { series: 'roadstead_backup_interval_seconds{instance="g"}', values: 14400x60 }
      - { series: 'roadstead_backup_age_seconds{instance="h"}', values: 14400+60x60 }
      - { series: 'roadstead_backup_interval_seconds{instance="h"}', values: 14400x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="RoadsteadBackupOld", severity="warning"}', value: 1 }]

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

  - name: RoadsteadCertificateExpires
    interval: 1m
    input_series:
      - { series: 'roadstead_certificate_days_left{instance="g", certificate="server"}', values: 20x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="RoadsteadCertificateExpires", severity="warning", certificate="server"}', value: 1 }]

  - name: RoadsteadTokenExpires
    interval: 1m
    input_series:
      - { series: 'roadstead_token_days_left{instance="g", group="a", token="ci"}', values: 20x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="RoadsteadTokenExpires", severity="warning", group="a", token="ci"}', value: 1 }]

  - name: RoadsteadNeedsAttention
    interval: 1m
    input_series:
      - { series: 'roadstead_attention_errors{instance="g", kind="storage_unavailable"}', values: 1x60 }
      - { series: 'roadstead_attention_errors{instance="h", kind="storage_unavailable"}', values: 1x60 }
      - { series: 'roadstead_attention_errors{instance="g", kind="clock_skew"}', values: 1x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="RoadsteadNeedsAttention", severity="warning", kind="storage_unavailable"}', value: 1 }]

  - name: a lost quorum is reported only by the nodes that have no leader
    interval: 1m
    input_series:
      - { series: 'roadstead_node_has_leader{job="roadstead", instance="n1"}', values: 0x60 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n1"}', values: 0x60 }
      - { series: 'roadstead_node_is_voter{job="roadstead", instance="n1"}', values: 1x60 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n1"}', values: 3x60 }
      - { series: 'roadstead_fleet_present{instance="g"}', values: 0x60 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="RoadsteadNoLeader", severity="critical", job="roadstead", instance="n1"}', value: 1 }

  - name: a gateway that begins to refuse tokens pages again, without a gap
    interval: 1m
    input_series:
      - { series: 'roadstead_fleet_present{instance="g"}', values: 0x90 }
      - { series: 'roadstead_attention_errors{instance="g", kind="gateway_cut_off"}', values: 0x59 1x30 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples:
          - { labels: '{alertname="RoadsteadWithoutMetadata", severity="critical"}', value: 1 }
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 63m
        exp_samples:
          - { labels: '{alertname="RoadsteadNeedsAttention", severity="critical", kind="gateway_cut_off"}', value: 1 }

  - name: a certificate that has expired is critical
    interval: 1m
    input_series:
      - { series: 'roadstead_certificate_days_left{instance="g", certificate="server"}', values: 0 -1 -1 }
      - { series: 'roadstead_certificate_days_left{instance="h", certificate="server"}', values: 0 -1 -1 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="RoadsteadCertificateExpires", severity="critical", certificate="server"}', value: 1 }

  - name: an expired token is reported once, and as refused while it is in use
    interval: 1m
    input_series:
      - { series: 'roadstead_token_days_left{instance="g", group="a", token="ci"}', values: -1x60 }
      - { series: 'roadstead_attention_errors{instance="g", kind="token_refused"}', values: 0x9 1x50 }
    promql_expr_test:
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="RoadsteadTokenExpires", severity="warning", group="a", token="ci"}', value: 1 }
      - expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - { labels: '{alertname="RoadsteadNeedsAttention", severity="warning", kind="token_refused"}', value: 1 }

  # Values near the limits, faults that are too short, and faults of other programs.
  - name: healthy
    interval: 1m
    input_series:
      - { series: 'up{job="roadstead", instance="g"}', values: 1x9 0 1x50 }
      - { series: 'up{job="other", instance="g"}', values: 0x60 }
      - { series: 'roadstead_store_other_owner{instance="g"}', values: 0x60 }
      - { series: 'roadstead_backup_age_seconds{instance="g"}', values: 12600+60x30 0+60x29 }
      - { series: 'roadstead_backup_interval_seconds{instance="g"}', values: 14400x60 }
      - { series: 'roadstead_node_has_leader{instance="n1"}', values: 1x9 0 1x50 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n1"}', values: 1x60 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n1"}', values: 3x60 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n2"}', values: 1x60 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n2"}', values: 3x60 }
      - { series: 'roadstead_node_ready{job="roadstead", instance="n3"}', values: 1x9 0x2 1x50 }
      - { series: 'roadstead_node_voters{job="roadstead", instance="n3"}', values: 3x60 }
      - { series: 'roadstead_node_is_voter{job="roadstead", instance="n3"}', values: 1x60 }
      - { series: 'roadstead_attention_errors{instance="g", kind="storage_unavailable"}', values: 0x9 1 0x50 }
      - { series: 'roadstead_node_term{instance="n1"}', values: 1x9 2 3 4x50 }
      - { series: 'roadstead_fleet_present{instance="g"}', values: 1x9 0 1x50 }
      - { series: 'roadstead_mirror_requests_refused_total{group="a", registry="ci", ns="docker.io"}', values: 5x60 }
      - { series: 'roadstead_mirror_requests_refused_total{group="a", registry="ci", ns="other"}', values: 0+1x60 }
      - { series: 'roadstead_pulls_total{status="200"}', values: 0+96x60 }
      - { series: 'roadstead_pulls_total{status="502"}', values: 0+4x60 }
      - { series: 'roadstead_pulls_total{status="404"}', values: 0+20x60 }
      - { series: roadstead_pull_bodies_broken_total, values: 0+1x60 }
      - { series: 'roadstead_upstream_breaker{group="a", upstream="hub", circuit="blobs"}', values: 0x9 2x5 0x50 }
      - { series: 'roadstead_upstream_requests_total{group="a", upstream="hub", outcome="rate_limited"}', values: 0 1x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="5"}', values: 0+6x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="10"}', values: 0+10x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="hub", le="+Inf"}', values: 0+10x60 }
      - { series: 'roadstead_upstream_headers_seconds_count{group="a", upstream="hub"}', values: 0+10x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="rare", le="5"}', values: 0x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="rare", le="10"}', values: 0+0.5x60 }
      - { series: 'roadstead_upstream_headers_seconds_bucket{group="a", upstream="rare", le="+Inf"}', values: 0+0.5x60 }
      - { series: 'roadstead_upstream_headers_seconds_count{group="a", upstream="rare"}', values: 0+0.5x60 }
      - { series: 'roadstead_upstream_credentials_refused{group="a", upstream="hub"}', values: 0x60 }
      - { series: 'roadstead_upstream_renewal_failing{group="a", upstream="hub"}', values: 0x9 1x2 0x50 }
      - { series: 'roadstead_upstream_rate_remaining{group="a", upstream="hub"}', values: 11x60 }
      - { series: 'roadstead_upstream_rate_limit{group="a", upstream="hub"}', values: 100x60 }
      - { series: 'roadstead_wrong_clocks{instance="g"}', values: 0x9 1x2 0x50 }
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
      - { series: 'roadstead_certificate_days_left{instance="g", certificate="server"}', values: 21x60 }
      - { series: 'roadstead_token_days_left{instance="g", group="a", token="ci"}', values: 21x60 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 59m
        exp_samples: []
