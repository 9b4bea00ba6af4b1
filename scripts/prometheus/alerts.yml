# Prometheus alert rules for Tollgate. They expect the nodes to be scraped as the job "tollgate".
# docs/reference/metrics.md describes the metrics, and alerts_test.yml shows when each alert fires.
groups:
  - name: tollgate cluster
    rules:
      - alert: TollgateNodeDown
        expr: up{job="tollgate"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: "Prometheus cannot scrape the node. If a majority of the voters is down, quota decisions and deploys stop."
      - alert: TollgateNoLeader
        expr: tollgate_raft_leader_known == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          description: "Requests that the node cannot admit from a lease fail with HTTP 503 (error 50300), unless their API fails open."
      - alert: TollgateStateDiverged
        expr: tollgate_state_diverged > 0
        labels: {severity: critical}
        annotations:
          summary: "The replica on {{ $labels.instance }} has diverged from the leader's"
          description: "The node is not ready and makes no quota decisions. Remove it from the cluster, wipe its data directory and let it rejoin."
      - alert: TollgateFollowerStalled
        expr: tollgate_raft_stalled_followers > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} followers are not accepting entries from {{ $labels.instance }}"
          description: "They are reachable but falling behind. Check their disks and the network between the nodes."
      - alert: TollgateFollowerLags
        expr: tollgate_raft_follower_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A follower is {{ $value }} entries behind {{ $labels.instance }}"
          description: "It would be slow to take over as leader until it catches up."
      - alert: TollgateDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(tollgate_raft_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Disk writes on {{ $labels.instance }} take {{ $value | humanizeDuration }} at p99"
          description: "If a write takes longer than --disk-timeout, a leader exits so that another node can take over."
      - alert: TollgateTimeStandsStill
        expr: tollgate_cluster_time_behind_seconds > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Cluster time is frozen for another {{ $value | humanizeDuration }}"
          description: "A leader before {{ $labels.instance }} had a clock that ran far ahead, so no quota window ends until real time catches up. If you cannot wait, restore a backup into a new cluster and reset the quotas there."
      - alert: TollgateForeignClaim
        expr: increase(tollgate_cluster_claims_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Another cluster treats {{ $labels.instance }} as its member"
          description: "Two clusters list the same address. Look for a node that was wiped or moved without running tollgate leave."

  - name: tollgate calls
    rules:
      - alert: TollgateServerErrors
        expr: >-
          sum by (domain) (rate(tollgate_proxy_requests_total{class="5xx"}[5m]))
          / sum by (domain) (rate(tollgate_proxy_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests to {{ $labels.domain }} fail with a 5xx status"
          description: "tollgate_proxy_refusals_total shows how many of these errors come from the gateway itself, and why."
      - alert: TollgateEndpointServerFails
        expr: >-
          sum by (domain, target) (rate(tollgate_proxy_upstream_requests_total{code=~"[0-9]{5}"}[5m]))
          / sum by (domain, target) (rate(tollgate_proxy_upstream_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Backend {{ $labels.target }} of {{ $labels.domain }} fails to respond to {{ $value | humanizePercentage }} of requests"
          description: "See the nodes' logs for the cause."
      - alert: TollgateTargetOut
        expr: max by (domain, target) (tollgate_proxy_target_healthy) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Backend {{ $labels.target }} of {{ $labels.domain }} is out of rotation on every node"
          description: "It is failing its health check, or was ejected after consecutive errors."
      - alert: TollgateKeysNotFetched
        expr: increase(tollgate_proxy_key_set_failures_total[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot fetch signing keys from {{ $labels.provider }}"
          description: "Tokens signed with new keys are rejected with HTTP 401 (error 20002). If the node has never fetched the keys, all tokens fail with HTTP 503 (error 50302). See the node's log for the cause."
      - alert: TollgatePanics
        expr: increase(tollgate_proxy_panics_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} returned internal errors (error 50000)"
          description: "This is a bug. Please report it with the stack trace from the node's log."

  - name: tollgate quotas
    rules:
      - alert: TollgateQuotaUndecided
        expr: sum by (instance) (rate(tollgate_proxy_refusals_total{code="50300"}[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting requests because it cannot get quota decisions"
          description: "The cluster has lost quorum, or takes longer than --quota-wait to decide."
      - alert: TollgateQuotaUnitsLost
        expr: increase(tollgate_quota_units_lost_total[10m]) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} leased units were lost with a node"
          description: "They count as used until their windows end."
      - alert: TollgateQuotaNearlyUsed
        expr: max by (domain, endpoint, window) (tollgate_quota_used / tollgate_quota_maximum) > 0.9
        for: 1m
        labels: {severity: info}
        annotations:
          summary: "The quota for {{ $labels.domain }} {{ $labels.endpoint }} per {{ $labels.window }}{{ if match \"^[0-9]+$\" $labels.window }} s{{ end }} is {{ $value | humanizePercentage }} used"
          description: "Once it is exhausted, requests are rejected with error 20004 until the window ends. If it is a spending cap, they go to the next target."

  - name: tollgate node
    rules:
      - alert: TollgateConnectionsFull
        expr: increase(tollgate_proxy_connections_refused_total{reason="full"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections"
          description: "The node has reached --max-conns."
      - alert: TollgateFilesRunOut
        expr: process_open_fds{job="tollgate"} / process_max_fds{job="tollgate"} > 0.8 or increase(tollgate_proxy_accept_pauses_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors"
          description: "Raise the open file limit, or lower --max-conns."
      - alert: TollgateAccessLogDrops
        expr: sum by (instance, reason) (increase(tollgate_access_log_dropped_total[10m])) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} is dropping access log lines ({{ $labels.reason }})"
          description: "If the reason is full, the log cannot keep up with the traffic. If it is failed, see the node's log for the write error."
      - alert: TollgateCertificateNotOrdered
        expr: max by (host) (tollgate_acme_order_failures) >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Certificate orders for {{ $labels.host }} are failing"
          description: "{{ $value }} orders have failed. Run tollgate certificates to see the error. The previous certificate stays in use until it expires."
      - alert: TollgateCertificateEnds
        expr: max by (host) (tollgate_acme_certificate_ends_seconds) - time() < 3 * 86400 and max by (host) (tollgate_acme_order_failures) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The certificate for {{ $labels.host }} is missing or expires within three days, and orders are failing"
          description: "Run tollgate certificates to see the error."
      - alert: TollgateCertificateFileEnds
        expr: tollgate_certificate_ends_seconds - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A certificate on {{ $labels.instance }} has expired or expires within 14 days: {{ $labels.file }}{{ $labels.domain }}"
          description: "Replace the file, or the certificate in the API's configuration. Run tollgate certificates to list them all."
      - alert: TollgateFileBroken
        expr: tollgate_file_broken_since_seconds > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its --{{ $labels.setting }} file"
          description: "The previous contents stay in use until the node restarts. See /readyz for the error."
      - alert: TollgateTracesLost
        expr: increase(tollgate_trace_spans_total{state="failed"}[10m]) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} cannot export spans"
          description: "The collector at --otlp-endpoint is not accepting them."
      - alert: TollgateUsageNotDelivered
        expr: tollgate_usage_webhook_failing_since_seconds > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot deliver usage records to --usage-webhook"
          description: "Records are queued until the receiver accepts them. See the node's log for its response."
      - alert: TollgatePrepaidUnitsLost
        expr: max by (domain) (tollgate_quota_prepaid_lost_units) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The consumers of {{ $labels.domain }} have lost prepaid units with a failed node"
          description: "{{ $value }} units are lost. List them with tollgate balance {{ $labels.domain }} --lost, and give them back with tollgate balance refund {{ $labels.domain }}."
