# Shows when each alert in alerts.yml fires and when it does not. Run with: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: TollgateNodeDown
    interval: 30s
    input_series:
      - {series: 'up{job="tollgate",instance="n1"}', values: '0x30'}
      - {series: 'up{job="tollgate",instance="n2"}', values: '1x30'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateNodeDown",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{alertname="TollgateNodeDown"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateNodeDown",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{alertname="TollgateNodeDown", instance="n1", job="tollgate", severity="critical"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateNodeDown",alertstate="firing"}'
        eval_time: 30s
        exp_samples: []
  - name: TollgateNoLeader
    interval: 30s
    input_series:
      - {series: 'tollgate_raft_leader_known{instance="n1"}', values: '0x30'}
      - {series: 'tollgate_raft_leader_known{instance="n2"}', values: '1x30'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateNoLeader",alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="TollgateNoLeader"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateNoLeader",alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="TollgateNoLeader", instance="n1", severity="critical"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateNoLeader",alertstate="firing"}'
        eval_time: 15s
        exp_samples: []
  - name: TollgateStateDiverged
    interval: 30s
    input_series:
      - {series: 'tollgate_state_diverged{instance="n1"}', values: '0x10 1x10'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateStateDiverged",alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{labels: '{alertname="TollgateStateDiverged"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateStateDiverged",alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{labels: '{alertname="TollgateStateDiverged", instance="n1", severity="critical"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateStateDiverged",alertstate="firing"}'
        eval_time: 2m
        exp_samples: []
  - name: TollgateFollowerStalled
    interval: 30s
    input_series:
      - {series: 'tollgate_raft_stalled_followers{instance="n1"}', values: '0x10 1x20'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateFollowerStalled",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateFollowerStalled"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateFollowerStalled",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateFollowerStalled", instance="n1", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateFollowerStalled",alertstate="firing"}'
        eval_time: 5m30s
        exp_samples: []
  - name: TollgateFollowerLags
    interval: 30s
    input_series:
      - {series: 'tollgate_raft_follower_lag_entries{instance="n1",member="n2"}', values: '20000x40'}
      - {series: 'tollgate_raft_follower_lag_entries{instance="n1",member="n3"}', values: '9000x40'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateFollowerLags",alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{labels: '{alertname="TollgateFollowerLags"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateFollowerLags",alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{labels: '{alertname="TollgateFollowerLags", instance="n1", member="n2", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateFollowerLags",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateDiskSlow
    interval: 30s
    input_series:
      - {series: 'tollgate_raft_fsync_duration_seconds_bucket{instance="n1",le="0.512"}', values: '0x60'}
      - {series: 'tollgate_raft_fsync_duration_seconds_bucket{instance="n1",le="1.024"}', values: '0+10x60'}
      - {series: 'tollgate_raft_fsync_duration_seconds_bucket{instance="n1",le="+Inf"}', values: '0+10x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateDiskSlow",alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{alertname="TollgateDiskSlow"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateDiskSlow",alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{alertname="TollgateDiskSlow", instance="n1", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateDiskSlow",alertstate="firing"}'
        eval_time: 2m
        exp_samples: []
  - name: TollgateTimeStandsStill
    interval: 30s
    input_series:
      - {series: 'tollgate_cluster_time_behind_seconds{instance="n1"}', values: '3600x20'}
      - {series: 'tollgate_cluster_time_behind_seconds{instance="n2"}', values: '0x20'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateTimeStandsStill",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{alertname="TollgateTimeStandsStill"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateTimeStandsStill",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{alertname="TollgateTimeStandsStill", instance="n1", severity="critical"}', value: 1}]
  - name: TollgateForeignClaim
    interval: 30s
    input_series:
      - {series: 'tollgate_cluster_claims_total{instance="n1"}', values: '0x10 1x10'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateForeignClaim",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateForeignClaim"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateForeignClaim",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateForeignClaim", instance="n1", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateForeignClaim",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateServerErrors
    interval: 30s
    input_series:
      - {series: 'tollgate_proxy_requests_total{domain="shop",endpoint="GET /a",class="2xx",code="200",instance="n1"}', values: '0+90x60'}
      - {series: 'tollgate_proxy_requests_total{domain="shop",endpoint="GET /a",class="5xx",code="502",instance="n1"}', values: '0+10x60'}
      - {series: 'tollgate_proxy_requests_total{domain="well",endpoint="GET /a",class="2xx",code="200",instance="n1"}', values: '0+90x60'}
      - {series: 'tollgate_proxy_requests_total{domain="well",endpoint="GET /a",class="5xx",code="502",instance="n1"}', values: '0+1x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateServerErrors",alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{alertname="TollgateServerErrors"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateServerErrors",alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{alertname="TollgateServerErrors", domain="shop", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateServerErrors",alertstate="firing"}'
        eval_time: 3m
        exp_samples: []
  - name: TollgateEndpointServerFails
    interval: 30s
    input_series:
      - {series: 'tollgate_proxy_upstream_requests_total{domain="shop",endpoint="GET /a",code="200",target="a:80",instance="n1"}', values: '0+90x60'}
      - {series: 'tollgate_proxy_upstream_requests_total{domain="shop",endpoint="GET /a",code="50200",target="a:80",instance="n1"}', values: '0+10x60'}
      - {series: 'tollgate_proxy_upstream_requests_total{domain="shop",endpoint="GET /a",code="500",target="b:80",instance="n1"}', values: '0+10x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateEndpointServerFails",alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{alertname="TollgateEndpointServerFails"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateEndpointServerFails",alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{alertname="TollgateEndpointServerFails", domain="shop", severity="warning", target="a:80"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateEndpointServerFails",alertstate="firing"}'
        eval_time: 3m
        exp_samples: []
  - name: TollgateTargetOut
    interval: 30s
    input_series:
      - {series: 'tollgate_proxy_target_healthy{domain="shop",target="a:80",instance="n1"}', values: '0x60'}
      - {series: 'tollgate_proxy_target_healthy{domain="shop",target="a:80",instance="n2"}', values: '0x60'}
      - {series: 'tollgate_proxy_target_healthy{domain="shop",target="b:80",instance="n1"}', values: '0x60'}
      - {series: 'tollgate_proxy_target_healthy{domain="shop",target="b:80",instance="n2"}', values: '1x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateTargetOut",alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{labels: '{alertname="TollgateTargetOut"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateTargetOut",alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{labels: '{alertname="TollgateTargetOut", domain="shop", severity="warning", target="a:80"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateTargetOut",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgatePanics
    interval: 30s
    input_series:
      - {series: 'tollgate_proxy_panics_total{instance="n1"}', values: '0x10 1x10'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgatePanics",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgatePanics"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgatePanics",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgatePanics", instance="n1", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgatePanics",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateQuotaUndecided
    interval: 30s
    input_series:
      - {series: 'tollgate_proxy_refusals_total{domain="shop",endpoint="GET /a",code="50300",instance="n1"}', values: '0+5x30'}
      - {series: 'tollgate_proxy_refusals_total{domain="shop",endpoint="GET /a",code="20004",instance="n2"}', values: '0+5x30'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateQuotaUndecided",alertstate="firing"})'
        eval_time: 5m
        exp_samples: [{labels: '{alertname="TollgateQuotaUndecided"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateQuotaUndecided",alertstate="firing"})'
        eval_time: 5m
        exp_samples: [{labels: '{alertname="TollgateQuotaUndecided", instance="n1", severity="critical"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateQuotaUndecided",alertstate="firing"}'
        eval_time: 30s
        exp_samples: []
  - name: TollgateQuotaUnitsLost
    interval: 30s
    input_series:
      - {series: 'tollgate_quota_units_lost_total{instance="n1"}', values: '0x10 7x10'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateQuotaUnitsLost",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateQuotaUnitsLost"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateQuotaUnitsLost",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateQuotaUnitsLost", instance="n1", severity="info"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateQuotaUnitsLost",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateQuotaNearlyUsed
    interval: 30s
    input_series:
      - {series: 'tollgate_quota_used{domain="shop",endpoint="GET /a",window="60",instance="n1"}', values: '95x20'}
      - {series: 'tollgate_quota_maximum{domain="shop",endpoint="GET /a",window="60",instance="n1"}', values: '100x20'}
      - {series: 'tollgate_quota_used{domain="shop",endpoint="",window="60",instance="n1"}', values: '95x20'}
      - {series: 'tollgate_quota_maximum{domain="shop",endpoint="",window="60",instance="n1"}', values: '1000x20'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateQuotaNearlyUsed",alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{labels: '{alertname="TollgateQuotaNearlyUsed"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateQuotaNearlyUsed",alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{labels: '{alertname="TollgateQuotaNearlyUsed", domain="shop", endpoint="GET /a", severity="info", window="60"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateQuotaNearlyUsed",alertstate="firing"}'
        eval_time: 30s
        exp_samples: []
  - name: TollgateQuotaNearlyUsed says how long its window is
    interval: 30s
    input_series:
      - {series: 'tollgate_quota_used{domain="shop",endpoint="GET /a",window="60",instance="n1"}', values: '95x20'}
      - {series: 'tollgate_quota_maximum{domain="shop",endpoint="GET /a",window="60",instance="n1"}', values: '100x20'}
      - {series: 'tollgate_quota_used{domain="shop",endpoint="GET /a",window="month Europe/Berlin",instance="n1"}', values: '95x20'}
      - {series: 'tollgate_quota_maximum{domain="shop",endpoint="GET /a",window="month Europe/Berlin",instance="n1"}', values: '100x20'}
    alert_rule_test:
      - eval_time: 3m
        alertname: TollgateQuotaNearlyUsed
        exp_alerts:
          - exp_labels: {domain: shop, endpoint: GET /a, severity: info, window: "60"}
            exp_annotations:
              summary: "The quota for shop GET /a per 60 s is 95% used"
              description: "Once it is exhausted, requests are rejected with error 20004 until the window ends. If it is a spending cap, they go to the next target."
          - exp_labels: {domain: shop, endpoint: GET /a, severity: info, window: month Europe/Berlin}
            exp_annotations:
              summary: "The quota for shop GET /a per month Europe/Berlin is 95% used"
              description: "Once it is exhausted, requests are rejected with error 20004 until the window ends. If it is a spending cap, they go to the next target."
  - name: TollgateConnectionsFull
    interval: 30s
    input_series:
      - {series: 'tollgate_proxy_connections_refused_total{instance="n1",reason="full"}', values: '0x10 3x10'}
      - {series: 'tollgate_proxy_connections_refused_total{instance="n2",reason="client"}', values: '0x10 3x10'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateConnectionsFull",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateConnectionsFull"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateConnectionsFull",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateConnectionsFull", instance="n1", reason="full", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateConnectionsFull",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateFilesRunOut
    interval: 30s
    input_series:
      - {series: 'process_open_fds{job="tollgate",instance="n1"}', values: '900x20'}
      - {series: 'process_max_fds{job="tollgate",instance="n1"}', values: '1000x20'}
      - {series: 'process_open_fds{job="tollgate",instance="n2"}', values: '90x20'}
      - {series: 'process_max_fds{job="tollgate",instance="n2"}', values: '1000x20'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateFilesRunOut",alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="TollgateFilesRunOut"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateFilesRunOut",alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="TollgateFilesRunOut", instance="n1", job="tollgate", severity="warning"}', value: 1}]
  - name: TollgateAccessLogDrops
    interval: 30s
    input_series:
      - {series: 'tollgate_access_log_dropped_total{instance="n1",reason="full"}', values: '0x10 3x10'}
      - {series: 'tollgate_access_log_dropped_total{instance="n1",reason="failed"}', values: '0x20'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateAccessLogDrops",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateAccessLogDrops"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateAccessLogDrops",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateAccessLogDrops", instance="n1", reason="full", severity="info"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateAccessLogDrops",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateTracesLost
    interval: 30s
    input_series:
      - {series: 'tollgate_trace_spans_total{instance="n1",state="failed"}', values: '0x10 3x10'}
      - {series: 'tollgate_trace_spans_total{instance="n1",state="sent"}', values: '0x10 3x10'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateTracesLost",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateTracesLost"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateTracesLost",alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="TollgateTracesLost", instance="n1", severity="info", state="failed"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateTracesLost",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgatePrepaidUnitsLost
    interval: 30s
    input_series:
      - {series: 'tollgate_quota_prepaid_lost_units{instance="n1",domain="llm"}', values: '0x4 100x20 0x10'}
      - {series: 'tollgate_quota_prepaid_lost_units{instance="n2",domain="llm"}', values: '0x5 100x19 0x10'}
      - {series: 'tollgate_quota_prepaid_lost_units{instance="n1",domain="paused"}', values: '0x10 100x4 0x20'}
    promql_expr_test:
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgatePrepaidUnitsLost",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="TollgatePrepaidUnitsLost", domain="llm", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgatePrepaidUnitsLost",alertstate="firing"}'
        eval_time: 6m
        exp_samples: []
      - expr: 'ALERTS{alertname="TollgatePrepaidUnitsLost",alertstate="firing"}'
        eval_time: 15m
        exp_samples: []
  - name: TollgateKeysNotFetched
    interval: 30s
    input_series:
      - {series: 'tollgate_proxy_key_set_failures_total{instance="n1",provider="https://login.example"}', values: '0x10 1+1x20'}
      - {series: 'tollgate_proxy_key_set_failures_total{instance="n2",provider="https://login.example"}', values: '0x10 1x20'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateKeysNotFetched",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="TollgateKeysNotFetched"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateKeysNotFetched",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="TollgateKeysNotFetched", instance="n1", provider="https://login.example", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateKeysNotFetched",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateCertificateNotOrdered
    interval: 30s
    input_series:
      - {series: 'tollgate_acme_order_failures{host="a.example",instance="n1"}', values: '0x4 3x30'}
      - {series: 'tollgate_acme_order_failures{host="a.example",instance="n2"}', values: '0x4 3x30'}
      - {series: 'tollgate_acme_order_failures{host="b.example",instance="n1"}', values: '2x40'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateCertificateNotOrdered",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="TollgateCertificateNotOrdered"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateCertificateNotOrdered",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="TollgateCertificateNotOrdered", host="a.example", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateCertificateNotOrdered",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateCertificateEnds
    interval: 30s
    input_series:
      - {series: 'tollgate_acme_certificate_ends_seconds{host="a.example",instance="n1"}', values: '86400x60'}
      - {series: 'tollgate_acme_order_failures{host="a.example",instance="n1"}', values: '1x60'}
      - {series: 'tollgate_acme_certificate_ends_seconds{host="b.example",instance="n1"}', values: '86400x60'}
      - {series: 'tollgate_acme_order_failures{host="b.example",instance="n1"}', values: '0x60'}
      - {series: 'tollgate_acme_certificate_ends_seconds{host="c.example",instance="n1"}', values: '864000x60'}
      - {series: 'tollgate_acme_order_failures{host="c.example",instance="n1"}', values: '1x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateCertificateEnds",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TollgateCertificateEnds"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateCertificateEnds",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TollgateCertificateEnds", host="a.example", severity="critical"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateCertificateEnds",alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: TollgateCertificateFileEnds
    interval: 30s
    input_series:
      - {series: 'tollgate_certificate_ends_seconds{use="clients",domain="",file="/a.pem",instance="n1"}', values: '864000x60'}
      - {series: 'tollgate_certificate_ends_seconds{use="clients",domain="",file="/b.pem",instance="n1"}', values: '8640000x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateCertificateFileEnds",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TollgateCertificateFileEnds"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateCertificateFileEnds",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TollgateCertificateFileEnds", file="/a.pem", instance="n1", severity="warning", use="clients"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateCertificateFileEnds",alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: TollgateFileBroken
    interval: 30s
    input_series:
      - {series: 'tollgate_file_broken_since_seconds{setting="admin-token-file",instance="n1"}', values: '0x10 300x20'}
      - {series: 'tollgate_file_broken_since_seconds{setting="tls-cert",instance="n1"}', values: '0x30'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertname="TollgateFileBroken",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="TollgateFileBroken"}', value: 1}]
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateFileBroken",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="TollgateFileBroken", instance="n1", setting="admin-token-file", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateFileBroken",alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: TollgateUsageNotDelivered
    interval: 30s
    input_series:
      - {series: 'tollgate_usage_webhook_failing_since_seconds{instance="n1"}', values: '0x10 300x60'}
      - {series: 'tollgate_usage_webhook_failing_since_seconds{instance="n2"}', values: '0x20 600x20 0x30'}
    promql_expr_test:
      - expr: 'max without (__name__, alertstate) (ALERTS{alertname="TollgateUsageNotDelivered",alertstate="firing"})'
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TollgateUsageNotDelivered", instance="n1", severity="warning"}', value: 1}]
      - expr: 'ALERTS{alertname="TollgateUsageNotDelivered",alertstate="firing"}'
        eval_time: 15m
        exp_samples: []
