# promtool test rules alerts_test.yaml
#
# Each case has one fault and expects one alert; the first has none. ALERTS is what Prometheus records of its alerts.
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  - name: a cluster without faults
    interval: 15s
    input_series:
      - {series: 'quorate_node_role{cluster="prod", instance="n1", role="leader"}', values: '1x480'}
      - {series: 'quorate_node_role{cluster="prod", instance="n2", role="leader"}', values: '0x480'}
      - {series: 'quorate_voters_recorded{cluster="prod", instance="n1"}', values: '3x480'}
      - {series: 'quorate_voters_connected{cluster="prod", instance="n1"}', values: '2x480'}
      - {series: 'quorate_node_state{cluster="prod", instance="n1", state="quarantined"}', values: '0x480'}
      - {series: 'quorate_follower_lag_entries{cluster="prod", instance="n1", follower="n2"}', values: '0 5000 3x478'}
      - {series: 'quorate_disk_flush_seconds_bucket{cluster="prod", instance="n1", le="0.01"}', values: '0+10x480'}
      - {series: 'quorate_disk_flush_seconds_bucket{cluster="prod", instance="n1", le="+Inf"}', values: '0+10x480'}
      - {series: 'quorate_disk_free_bytes{cluster="prod", instance="n1"}', values: '100e9-1e6x480'}
      - {series: 'quorate_quarantine_bytes{cluster="prod", instance="n1"}', values: '0x480'}
      - {series: 'quorate_certificate_remaining_seconds{cluster="prod", instance="n1"}', values: '7776000-15x480'}
      - {series: 'quorate_web_certificate_remaining_seconds{cluster="prod", instance="n1"}', values: '7776000-15x480'}
      - {series: 'quorate_state_bytes{cluster="prod", instance="n1"}', values: '790e6x480'}
      - {series: 'quorate_state_limit_bytes{cluster="prod", instance="n1"}', values: '1000e6x480'}
      # This cluster has no state limit.
      - {series: 'quorate_state_bytes{cluster="lab", instance="n9"}', values: '790e6x480'}
      - {series: 'quorate_state_limit_bytes{cluster="lab", instance="n9"}', values: '0x480'}
      - {series: 'quorate_requests_refused_total{cluster="prod", instance="n1", code="502"}', values: '0x100 7x380'}
      - {series: 'quorate_sessions_lagged_total{cluster="prod", instance="n1"}', values: '0x100 1x380'}
      - {series: 'process_start_time_seconds{cluster="prod", instance="n1", job="quorate"}', values: '1x100 2x380'}
      - {series: 'quorate_build_info{cluster="prod", instance="n1", job="quorate"}', values: '1x480'}
      # A cluster of one node has no spare voter, which is no fault. Another program may restart as often as it likes.
      - {series: 'quorate_node_role{cluster="lab", instance="n9", role="leader"}', values: '1x480'}
      - {series: 'quorate_voters_recorded{cluster="lab", instance="n9"}', values: '1x480'}
      - {series: 'quorate_voters_connected{cluster="lab", instance="n9"}', values: '0x480'}
      - {series: 'process_start_time_seconds{instance="web", job="web"}', values: '0+1x480'}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[2h])', eval_time: 2h}

  - name: no node leads
    interval: 1m
    input_series:
      - {series: 'quorate_node_role{cluster="prod", instance="n1", role="leader"}', values: '1 1 0x10'}
      - {series: 'quorate_node_role{cluster="prod", instance="n2", role="leader"}', values: '0x12'}
    alert_rule_test:
      - {alertname: QuorateNoQuorum, eval_time: 1m}
      - alertname: QuorateNoQuorum
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: critical}
            exp_annotations:
              summary: 'No node of the cluster prod leads: nothing is written.'
              runbook_url: docs/monitoring.md#quoratenoquorum

  - name: one of three voters is away, and one sees fewer than the leader
    interval: 1m
    input_series:
      - {series: 'quorate_node_role{cluster="prod", instance="n1", role="leader"}', values: '1x20'}
      - {series: 'quorate_node_role{cluster="prod", instance="n2", role="leader"}', values: '0x20'}
      - {series: 'quorate_voters_recorded{cluster="prod", instance="n1"}', values: '3x20'}
      - {series: 'quorate_voters_recorded{cluster="prod", instance="n2"}', values: '3x20'}
      - {series: 'quorate_voters_connected{cluster="prod", instance="n1"}', values: '2x10 1x10'}
      - {series: 'quorate_voters_connected{cluster="prod", instance="n2"}', values: '1x20'}
    alert_rule_test:
      - {alertname: QuorateNoSpareVoter, eval_time: 10m}
      - alertname: QuorateNoSpareVoter
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: critical}
            exp_annotations:
              summary: 'The cluster prod loses its quorum if one more voter fails.'
              runbook_url: docs/monitoring.md#quoratenosparevoter

  - name: a node has another state than the majority
    interval: 1m
    input_series:
      - {series: 'quorate_node_state{cluster="prod", instance="n1", state="quarantined"}', values: '0 0 1x10'}
    alert_rule_test:
      - {alertname: QuorateStateDiverged, eval_time: 1m}
      - alertname: QuorateStateDiverged
        eval_time: 3m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, state: quarantined, severity: critical}
            exp_annotations:
              summary: 'The state of n1 differs from that of a majority: it serves nothing.'
              runbook_url: docs/monitoring.md#quoratestatediverged

  - name: a follower stays behind
    interval: 1m
    input_series:
      - {series: 'quorate_follower_lag_entries{cluster="prod", instance="n1", follower="n3"}', values: '0x5 1001x20'}
    alert_rule_test:
      - {alertname: QuorateFollowerBehind, eval_time: 10m}
      - alertname: QuorateFollowerBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, follower: n3, severity: warning}
            exp_annotations:
              summary: 'n3 is 1001 entries behind the leader.'
              runbook_url: docs/monitoring.md#quoratefollowerbehind

  - name: two of a hundred flushes take longer than 50 ms
    interval: 1m
    input_series:
      - {series: 'quorate_disk_flush_seconds_bucket{cluster="prod", instance="n1", le="0.05"}', values: '0+98x30'}
      - {series: 'quorate_disk_flush_seconds_bucket{cluster="prod", instance="n1", le="0.1"}', values: '0+100x30'}
      - {series: 'quorate_disk_flush_seconds_bucket{cluster="prod", instance="n1", le="+Inf"}', values: '0+100x30'}
    alert_rule_test:
      - {alertname: QuorateDiskSlow, eval_time: 5m}
      - alertname: QuorateDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'One flush in a hundred takes 75ms on the disk of n1.'
              runbook_url: docs/monitoring.md#quoratediskslow

  - name: a disk loses 10 GB an hour and has 30
    interval: 1m
    input_series:
      - {series: 'quorate_disk_free_bytes{cluster="prod", instance="n1"}', values: '40e9-166666667x120'}
    alert_rule_test:
      - {alertname: QuorateDiskFillsUp, eval_time: 5m}
      - alertname: QuorateDiskFillsUp
        eval_time: 1h
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: critical}
            exp_annotations:
              summary: 'The disk of n1 will be full within 4 hours.'
              runbook_url: docs/monitoring.md#quoratediskfillsup

  - name: damaged files
    interval: 1m
    input_series:
      - {series: 'quorate_quarantine_bytes{cluster="prod", instance="n1"}', values: '0 0 67108864x10'}
    alert_rule_test:
      - {alertname: QuorateFilesQuarantined, eval_time: 1m}
      - alertname: QuorateFilesQuarantined
        eval_time: 3m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'n1 has quarantined 64MiB of files that it cannot trust.'
              runbook_url: docs/monitoring.md#quoratefilesquarantined

  - name: the keys of a token issuer cannot be read
    interval: 1m
    input_series:
      - {series: 'quorate_issuers_failing{cluster="prod", instance="n1"}', values: '0 1x10'}
    alert_rule_test:
      - {alertname: QuorateIssuerKeysUnreadable, eval_time: 4m}
      - alertname: QuorateIssuerKeysUnreadable
        eval_time: 7m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'n1 cannot read the keys of a token issuer.'
              runbook_url: docs/monitoring.md#quorateissuerkeysunreadable

  - name: a certificate expires in less than 14 days
    interval: 1m
    input_series:
      - {series: 'quorate_certificate_remaining_seconds{cluster="prod", instance="n1"}', values: '1209660-60x10'}
    alert_rule_test:
      - {alertname: QuorateCertificateExpires, eval_time: 1m}
      - alertname: QuorateCertificateExpires
        eval_time: 2m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'The certificate of n1 expires in 13d 23h 59m 0s.'
              runbook_url: docs/monitoring.md#quoratecertificateexpires

  - name: the certificate for browsers expires long before the node's certificate
    interval: 1m
    input_series:
      - {series: 'quorate_certificate_remaining_seconds{cluster="prod", instance="n1"}', values: '3060000000-60x10'}
      - {series: 'quorate_web_certificate_remaining_seconds{cluster="prod", instance="n1"}', values: '1209660-60x10'}
    alert_rule_test:
      - {alertname: QuorateWebCertificateExpires, eval_time: 1m}
      - alertname: QuorateWebCertificateExpires
        eval_time: 2m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'The web certificate of n1 expires in 13d 23h 59m 0s.'
              runbook_url: docs/monitoring.md#quoratewebcertificateexpires

  - name: the state grows beyond 80 % of its limit
    interval: 1m
    input_series:
      - {series: 'quorate_state_bytes{cluster="prod", instance="n1"}', values: '800e6x10 850e6x10'}
      - {series: 'quorate_state_bytes{cluster="prod", instance="n2"}', values: '800e6x10 840e6x10'}
      - {series: 'quorate_state_limit_bytes{cluster="prod", instance="n1"}', values: '1000e6x21'}
      - {series: 'quorate_state_limit_bytes{cluster="prod", instance="n2"}', values: '1000e6x21'}
    alert_rule_test:
      - {alertname: QuorateStateNearLimit, eval_time: 14m}
      - alertname: QuorateStateNearLimit
        eval_time: 20m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The cluster prod uses 85% of its state limit.'
              runbook_url: docs/monitoring.md#quoratestatenearlimit

  - name: requests are refused all the time
    interval: 1m
    input_series:
      - {series: 'quorate_requests_refused_total{cluster="prod", instance="n1", code="502"}', values: '0x5 1+3x20'}
    alert_rule_test:
      - {alertname: QuorateOverloaded, eval_time: 8m}
      - alertname: QuorateOverloaded
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'n1 has refused requests for 5 minutes, as it is overloaded.'
              runbook_url: docs/monitoring.md#quorateoverloaded

  - name: a cluster is idle for an hour, then busy, and then its backup store fails for 15 minutes
    interval: 1m
    input_series:
      - {series: 'quorate_backup_lag_seconds{cluster="prod", instance="n1"}', values: '0x59 9x19 0+60x15 3x10'}
      - {series: 'quorate_backup_lag_seconds{cluster="prod", instance="n2"}', values: '0x110'}
    alert_rule_test:
      - {alertname: QuorateBackupBehind, eval_time: 59m}
      - {alertname: QuorateBackupBehind, eval_time: 89m}
      - alertname: QuorateBackupBehind
        eval_time: 92m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The backup of the cluster prod keeps failing, or is 10 minutes behind.'
              runbook_url: docs/monitoring.md#quoratebackupbehind
      - {alertname: QuorateBackupBehind, eval_time: 97m}

  - name: one upload fails, and later all uploads of two leaders in turn
    interval: 1m
    input_series:
      - {series: 'quorate_backup_failures_total{cluster="prod", instance="n1"}', values: '0 1x18 1+6x4 25x10'}
      - {series: 'quorate_backup_failures_total{cluster="prod", instance="n2"}', values: '0x23 0+6x10'}
    alert_rule_test:
      - {alertname: QuorateBackupBehind, eval_time: 7m}
      - alertname: QuorateBackupBehind
        eval_time: 28m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The backup of the cluster prod keeps failing, or is 10 minutes behind.'
              runbook_url: docs/monitoring.md#quoratebackupbehind

  # RETRY_PAUSES in src/node/archive/service.rs doubles from 250 ms to 10 s: six failures in 15 s, and then six a minute.
  - name: the backup store refuses all requests from minute 10 to minute 20
    interval: 15s
    input_series:
      - {series: 'quorate_backup_failures_total{cluster="prod", instance="n1"}', values: '0x40 6+1.5x38 64x640'}
    alert_rule_test:
      - {alertname: QuorateBackupBehind, eval_time: 15m}
      - alertname: QuorateBackupBehind
        eval_time: 16m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The backup of the cluster prod keeps failing, or is 10 minutes behind.'
              runbook_url: docs/monitoring.md#quoratebackupbehind
      - {alertname: QuorateBackupBehind, eval_time: 24m}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertname=~"QuorateBackupFails", alertstate="firing"}[3h])', eval_time: 3h}

  # Each attempt takes REQUEST_PATIENCE (120 s, store.rs), and a pause of up to 10 s follows.
  - name: the backup store does not answer from minute 10 on
    interval: 15s
    input_series:
      - series: 'quorate_backup_failures_total{cluster="prod", instance="n1"}'
        values: '0x47 1x7 2x7 3x7 4x7 5x8 6x7 7x8 8x8 9x7 10x8'
    alert_rule_test:
      - {alertname: QuorateBackupBehind, eval_time: 16m}
      - alertname: QuorateBackupBehind
        eval_time: 18m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The backup of the cluster prod keeps failing, or is 10 minutes behind.'
              runbook_url: docs/monitoring.md#quoratebackupbehind
      - alertname: QuorateBackupBehind
        eval_time: 32m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The backup of the cluster prod keeps failing, or is 10 minutes behind.'
              runbook_url: docs/monitoring.md#quoratebackupbehind

  # The new leader inherits the age of the last report, and counts a failure every 10 s.
  - name: a node without the backup store leads from minute 10 to minute 30
    interval: 15s
    input_series:
      - {series: 'quorate_backup_failures_total{cluster="prod", instance="n1"}', values: '0x160'}
      - {series: 'quorate_backup_failures_total{cluster="prod", instance="n2"}', values: '0x39 0+1.5x80 120x40'}
      - {series: 'quorate_backup_lag_seconds{cluster="prod", instance="n2"}', values: '0x39 30+15x80 0x40'}
    alert_rule_test:
      - {alertname: QuorateBackupBehind, eval_time: 15m}
      - alertname: QuorateBackupBehind
        eval_time: 16m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The backup of the cluster prod keeps failing, or is 10 minutes behind.'
              runbook_url: docs/monitoring.md#quoratebackupbehind
      - {alertname: QuorateBackupBehind, eval_time: 34m}

  # SNAPSHOT_PAUSE_MAX in src/node/archive/uploader.rs is 5 minutes.
  - name: backup snapshots fail from minute 10 to minute 100
    interval: 15s
    input_series:
      - series: 'quorate_backup_failures_total{cluster="prod", instance="n1"}'
        values: '0x39 1x19 2x19 3x19 4x19 5x19 6x19 7x19 8x19 9x19 10x19 11x19 12x19 13x19 14x19 15x19 16x19 17x19 18x19 19x320'
    alert_rule_test:
      - {alertname: QuorateBackupFails, eval_time: 99m}
      - alertname: QuorateBackupFails
        eval_time: 101m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'Snapshots, deletions or uploads in the backup of the cluster prod fail repeatedly.'
              runbook_url: docs/monitoring.md#quoratebackupfails
      - {alertname: QuorateBackupFails, eval_time: 171m}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertname=~"QuorateBackupBehind", alertstate="firing"}[3h])', eval_time: 3h}

  # REVIEW_INTERVAL_MAX in src/node/archive/uploader.rs is 60 minutes. The third attempt also waits 120 s for an answer.
  - name: the expiry of backup objects fails three times from minute 10 on
    interval: 15s
    input_series:
      - {series: 'quorate_backup_failures_total{cluster="prod", instance="n1"}', values: '0x39 1x239 2x247 3x320'}
    alert_rule_test:
      - {alertname: QuorateBackupFails, eval_time: 99m}
      - alertname: QuorateBackupFails
        eval_time: 101m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'Snapshots, deletions or uploads in the backup of the cluster prod fail repeatedly.'
              runbook_url: docs/monitoring.md#quoratebackupfails
      - alertname: QuorateBackupFails
        eval_time: 190m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'Snapshots, deletions or uploads in the backup of the cluster prod fail repeatedly.'
              runbook_url: docs/monitoring.md#quoratebackupfails
      - {alertname: QuorateBackupFails, eval_time: 203m}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertname=~"QuorateBackupBehind", alertstate="firing"}[3h])', eval_time: 3h}

  - name: a single failure of the backup never alerts, even if the node restarts later
    interval: 15s
    input_series:
      - {series: 'quorate_backup_failures_total{cluster="prod", instance="n1"}', values: '0x39 1x239 0x440'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertname=~"QuorateBackup.*", alertstate="firing"}[3h])', eval_time: 3h}

  - name: the backup continues after a gap in minute 10
    interval: 15s
    input_series:
      - {series: 'quorate_backup_gaps_total{cluster="prod", instance="n1"}', values: '0x39 1x260'}
    alert_rule_test:
      - {alertname: QuorateBackupGap, eval_time: 9m}
      - alertname: QuorateBackupGap
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The backup of the cluster prod has a gap.'
              runbook_url: docs/monitoring.md#quoratebackupgap
      - alertname: QuorateBackupGap
        eval_time: 69m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: warning}
            exp_annotations:
              summary: 'The backup of the cluster prod has a gap.'
              runbook_url: docs/monitoring.md#quoratebackupgap
      - {alertname: QuorateBackupGap, eval_time: 71m}

  - name: a fleet does not recover on n1, and does on n2, where one slow client stays behind
    interval: 1m
    input_series:
      - {series: 'quorate_sessions_behind{cluster="prod", instance="n1"}', values: '0 5000x9'}
      - {series: 'quorate_sessions_behind_oldest_seconds{cluster="prod", instance="n1"}', values: '0+60x10'}
      - {series: 'quorate_logins_waiting_oldest_seconds{cluster="prod", instance="n1"}', values: '0 9x9'}
      - {series: 'quorate_sessions_behind{cluster="prod", instance="n2"}', values: '0 5000 1x8'}
      - {series: 'quorate_sessions_behind_oldest_seconds{cluster="prod", instance="n2"}', values: '0+60x10'}
      - {series: 'quorate_logins_waiting_oldest_seconds{cluster="prod", instance="n2"}', values: '0 9 0x8'}
    alert_rule_test:
      - alertname: QuorateSessionsBehind
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'Many sessions of n1 do not catch up.'
              runbook_url: docs/monitoring.md#quoratesessionsbehind
      - alertname: QuorateLoginsWaiting
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'Clients wait seconds for their logins on n1.'
              runbook_url: docs/monitoring.md#quorateloginswaiting

  - name: the memory of n1 stays full, and the memory of n2 is full for a moment
    interval: 1m
    input_series:
      - {series: 'quorate_buffer_limit_bytes{cluster="prod", instance="n1"}', values: '33554432 20971520x9'}
      - {series: 'quorate_buffer_limit_bytes{cluster="prod", instance="n2"}', values: '33554432x4 20971520 33554432x4'}
    alert_rule_test:
      - alertname: QuorateMemoryFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'The state and the clients of n1 fill its memory.'
              runbook_url: docs/monitoring.md#quoratememoryfull

  - name: a burst of uploads overflows the socket buffers of n1
    interval: 1m
    input_series:
      - {series: 'quorate_limit_refusals_total{cluster="prod", instance="n1", limit="socket_bytes"}', values: '0x3 900x10'}
      - {series: 'quorate_limit_refusals_total{cluster="prod", instance="n2", limit="locks"}', values: '0x3 900x10'}
    alert_rule_test:
      - {alertname: QuorateSocketsFull, eval_time: 12m}
      - alertname: QuorateSocketsFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, limit: socket_bytes, severity: warning}
            exp_annotations:
              summary: 'n1 disconnects clients, because their socket buffers exceed its memory.'
              runbook_url: docs/monitoring.md#quoratesocketsfull

  - name: sessions fall behind again and again
    interval: 1m
    input_series:
      - {series: 'quorate_sessions_lagged_total{cluster="prod", instance="n1"}', values: '0x5 1+1x30'}
    alert_rule_test:
      - {alertname: QuorateSessionsLag, eval_time: 15m}
      - alertname: QuorateSessionsLag
        eval_time: 25m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, severity: warning}
            exp_annotations:
              summary: 'Clients of n1 read more slowly than their topics change.'
              runbook_url: docs/monitoring.md#quoratesessionslag

  - name: a node restarts three times
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{cluster="prod", instance="n1", job="quorate"}', values: '1 1 2 2 3 3 4x10'}
      - {series: 'quorate_build_info{cluster="prod", instance="n1", job="quorate"}', values: '1x20'}
    alert_rule_test:
      - {alertname: QuorateRestartsOften, eval_time: 5m}
      - alertname: QuorateRestartsOften
        eval_time: 7m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n1, job: quorate, severity: warning}
            exp_annotations:
              summary: 'n1 has restarted 3 times within an hour.'
              runbook_url: docs/monitoring.md#quoraterestartsoften

  - name: one clock is slightly ahead, and another falls behind until it is corrected
    interval: 1m
    input_series:
      - {series: 'quorate_clock_offset_seconds{cluster="prod", instance="n1"}', values: '1.5x10'}
      - {series: 'quorate_clock_offset_seconds{cluster="prod", instance="n2"}', values: '0 0 -120x3 0x4'}
    alert_rule_test:
      - {alertname: QuorateClockDiffers, eval_time: 2m}
      - alertname: QuorateClockDiffers
        eval_time: 4m
        exp_alerts:
          - exp_labels: {cluster: prod, instance: n2, severity: warning}
            exp_annotations:
              summary: 'The clock of n2 differs from the common time by 2m 0s.'
              runbook_url: docs/monitoring.md#quorateclockdiffers
      - {alertname: QuorateClockDiffers, eval_time: 7m}

  - name: a job stays in its queue, and then only on a node that is cut off
    interval: 1m
    input_series:
      - {series: 'quorate_queue_oldest_job_seconds{cluster="prod", instance="n1", queue="crm"}', values: '0+60x20 0x10'}
      - {series: 'quorate_queue_oldest_job_seconds{cluster="prod", instance="n2", queue="crm"}', values: '0+60x30'}
    alert_rule_test:
      - {alertname: QuorateQueueBehind, eval_time: 15m}
      - {alertname: QuorateQueueBehind, eval_time: 25m}
      - alertname: QuorateQueueBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {cluster: prod, queue: crm, severity: warning}
            exp_annotations:
              summary: 'A job of the queue crm has been due for 20m 0s.'
              runbook_url: docs/monitoring.md#quoratequeuebehind

  - name: a queue has dead jobs
    interval: 1m
    input_series:
      - {series: 'quorate_queue_jobs{cluster="prod", instance="n1", queue="crm", state="dead"}', values: '0 2x10'}
      - {series: 'quorate_queue_jobs{cluster="prod", instance="n2", queue="crm", state="dead"}', values: '0 2x10'}
      - {series: 'quorate_queue_jobs{cluster="prod", instance="n1", queue="mail", state="waiting"}', values: '9x10'}
    alert_rule_test:
      - {alertname: QuorateQueueDeadJobs, eval_time: 5m}
      - alertname: QuorateQueueDeadJobs
        eval_time: 7m
        exp_alerts:
          - exp_labels: {cluster: prod, queue: crm, severity: warning}
            exp_annotations:
              summary: 'The queue crm has dead jobs: 2.'
              runbook_url: docs/monitoring.md#quoratequeuedeadjobs

  - name: a node replays old losses, and later the queue drops a job
    interval: 1m
    input_series:
      - {series: 'quorate_queue_dropped_total{cluster="prod", instance="n1", queue="crm"}', values: '7x49 8x30'}
      - {series: 'quorate_queue_dropped_total{cluster="prod", instance="n2", queue="crm"}', values: '7x30 3 7x17 8x30'}
    alert_rule_test:
      - {alertname: QuorateQueueDropsJobs, eval_time: 33m}
      - {alertname: QuorateQueueDropsJobs, eval_time: 70m}
      - alertname: QuorateQueueDropsJobs
        eval_time: 52m
        exp_alerts:
          - exp_labels: {cluster: prod, queue: crm, severity: warning}
            exp_annotations:
              summary: 'The queue crm was full and has lost jobs.'
              runbook_url: docs/monitoring.md#quoratequeuedropsjobs

  - name: a new queue drops jobs before its first scrape
    interval: 1m
    input_series:
      - {series: 'quorate_queue_dropped_total{cluster="prod", instance="n1", queue="crm"}', values: '_x5 4x30'}
      - {series: 'quorate_queue_dropped_total{cluster="prod", instance="n2", queue="crm"}', values: '_x5 4x30'}
    alert_rule_test:
      - {alertname: QuorateQueueDropsJobs, eval_time: 25m}
      - alertname: QuorateQueueDropsJobs
        eval_time: 6m
        exp_alerts:
          - exp_labels: {cluster: prod, queue: crm, severity: warning}
            exp_annotations:
              summary: 'The queue crm was full and has lost jobs.'
              runbook_url: docs/monitoring.md#quoratequeuedropsjobs

  - name: a full queue refuses the publishers of two nodes
    interval: 1m
    input_series:
      - {series: 'quorate_limit_refusals_total{cluster="prod", instance="n1", limit="queue_jobs"}', values: '0x10 3x20'}
      - {series: 'quorate_limit_refusals_total{cluster="prod", instance="n2", limit="job_bytes"}', values: '0x10 1x20'}
      - {series: 'quorate_limit_refusals_total{cluster="prod", instance="n1", limit="queues"}', values: '0+1x30'}
    alert_rule_test:
      - {alertname: QuorateQueueRefusesPublishers, eval_time: 9m}
      - {alertname: QuorateQueueRefusesPublishers, eval_time: 20m}
      - alertname: QuorateQueueRefusesPublishers
        eval_time: 12m
        exp_alerts:
          - exp_labels: {cluster: prod, severity: critical}
            exp_annotations:
              summary: 'A full queue of the cluster prod refuses publishers.'
              runbook_url: docs/monitoring.md#quoratequeuerefusespublishers

  - name: the last node loses the file of a webhook, which also delays its jobs
    interval: 1m
    input_series:
      - {series: 'quorate_webhook_configured{cluster="prod", instance="n1", queue="crm"}', values: '1x9 0x30'}
      - {series: 'quorate_webhook_configured{cluster="prod", instance="n2", queue="crm"}', values: '0x40'}
      - {series: 'quorate_queue_oldest_job_seconds{cluster="prod", instance="n1", queue="crm"}', values: '0x9 0+60x30'}
    alert_rule_test:
      - {alertname: QuorateWebhookNotConfigured, eval_time: 14m}
      - {alertname: QuorateQueueBehind, eval_time: 30m}
      - alertname: QuorateWebhookNotConfigured
        eval_time: 30m
        exp_alerts:
          - exp_labels: {cluster: prod, queue: crm, severity: warning}
            exp_annotations:
              summary: 'No node has a valid file for the webhook of the queue crm.'
              runbook_url: docs/monitoring.md#quoratewebhooknotconfigured
