# Alerts for clusters of Quorate. docs/monitoring.md says how to load them, and what to do about each.
groups:
  - name: quorate
    rules:
      - alert: QuorateNoQuorum
        expr: max by (cluster) (quorate_node_role{role="leader"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'No node of the cluster {{ $labels.cluster }} leads: nothing is written.'
          runbook_url: docs/monitoring.md#quoratenoquorum

      # Only the leader is asked: others may have lost connections that it has.
      - alert: QuorateNoSpareVoter
        expr: |
          quorate_voters_connected <= floor(quorate_voters_recorded / 2)
            and quorate_voters_recorded > 2
            and ignoring (role) quorate_node_role{role="leader"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'The cluster {{ $labels.cluster }} loses its quorum if one more voter fails.'
          runbook_url: docs/monitoring.md#quoratenosparevoter

      - alert: QuorateStateDiverged
        expr: quorate_node_state{state="quarantined"} == 1
        labels: {severity: critical}
        annotations:
          summary: 'The state of {{ $labels.instance }} differs from that of a majority: it serves nothing.'
          runbook_url: docs/monitoring.md#quoratestatediverged

      - alert: QuorateFollowerBehind
        expr: quorate_follower_lag_entries > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.follower }} is {{ $value }} entries behind the leader.'
          runbook_url: docs/monitoring.md#quoratefollowerbehind

      - alert: QuorateDiskSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, instance, le) (rate(quorate_disk_flush_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'One flush in a hundred takes {{ $value | humanizeDuration }} on the disk of {{ $labels.instance }}.'
          runbook_url: docs/monitoring.md#quoratediskslow

      - alert: QuorateDiskFillsUp
        expr: predict_linear(quorate_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.instance }} will be full within 4 hours.'
          runbook_url: docs/monitoring.md#quoratediskfillsup

      - alert: QuorateFilesQuarantined
        expr: quorate_quarantine_bytes > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has quarantined {{ $value | humanize1024 }}B of files that it cannot trust.'
          runbook_url: docs/monitoring.md#quoratefilesquarantined

      - alert: QuorateIssuerKeysUnreadable
        expr: quorate_issuers_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot read the keys of a token issuer.'
          runbook_url: docs/monitoring.md#quorateissuerkeysunreadable

      - alert: QuorateCertificateExpires
        expr: quorate_certificate_remaining_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: 'The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.'
          runbook_url: docs/monitoring.md#quoratecertificateexpires

      # Only nodes that have a separate certificate for browsers report this metric.
      - alert: QuorateWebCertificateExpires
        expr: quorate_web_certificate_remaining_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: 'The web certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.'
          runbook_url: docs/monitoring.md#quoratewebcertificateexpires

      # A limit of 0 means that the cluster has none.
      - alert: QuorateStateNearLimit
        expr: max by (cluster) (quorate_state_bytes / (quorate_state_limit_bytes > 0)) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The cluster {{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its state limit.'
          runbook_url: docs/monitoring.md#quoratestatenearlimit

      # The lag is 0 while nothing waits for an upload, so an idle cluster does not raise this alert. Below feature level 8,
      # each new leader counts the lag from 0, so failures count too.
      - alert: QuorateBackupBehind
        expr: max by (cluster) (quorate_backup_lag_seconds) > 300 or sum by (cluster) (rate(quorate_backup_failures_total[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The backup of the cluster {{ $labels.cluster }} keeps failing, or is 10 minutes behind.'
          runbook_url: docs/monitoring.md#quoratebackupbehind

      # A failed expiry is repeated only after an hour. A single failure leaves the window before the alert fires.
      - alert: QuorateBackupFails
        expr: sum by (cluster) (increase(quorate_backup_failures_total[70m])) > 0
        for: 90m
        labels: {severity: warning}
        annotations:
          summary: 'Snapshots, deletions or uploads in the backup of the cluster {{ $labels.cluster }} fail repeatedly.'
          runbook_url: docs/monitoring.md#quoratebackupfails

      - alert: QuorateBackupGap
        expr: sum by (cluster) (increase(quorate_backup_gaps_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: 'The backup of the cluster {{ $labels.cluster }} has a gap.'
          runbook_url: docs/monitoring.md#quoratebackupgap

      - alert: QuorateOverloaded
        expr: sum by (cluster, instance) (rate(quorate_requests_refused_total{code="502"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has refused requests for 5 minutes, as it is overloaded.'
          runbook_url: docs/monitoring.md#quorateoverloaded

      # Fewer sessions that are behind are slow clients, which QuorateSessionsLag reports.
      - alert: QuorateSessionsBehind
        expr: quorate_sessions_behind >= 10 and quorate_sessions_behind_oldest_seconds > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Many sessions of {{ $labels.instance }} do not catch up.'
          runbook_url: docs/monitoring.md#quoratesessionsbehind

      # The memory for large messages falls below 32 MiB only after the journal has given way.
      - alert: QuorateMemoryFull
        expr: quorate_buffer_limit_bytes > 0 and quorate_buffer_limit_bytes < 32 * 1024 * 1024
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The state and the clients of {{ $labels.instance }} fill its memory.'
          runbook_url: docs/monitoring.md#quoratememoryfull

      - alert: QuorateSocketsFull
        expr: increase(quorate_limit_refusals_total{limit="socket_bytes"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} disconnects clients, because their socket buffers exceed its memory.'
          runbook_url: docs/monitoring.md#quoratesocketsfull

      - alert: QuorateLoginsWaiting
        expr: quorate_logins_waiting_oldest_seconds > 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Clients wait seconds for their logins on {{ $labels.instance }}.'
          runbook_url: docs/monitoring.md#quorateloginswaiting

      - alert: QuorateSessionsLag
        expr: rate(quorate_sessions_lagged_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Clients of {{ $labels.instance }} read more slowly than their topics change.'
          runbook_url: docs/monitoring.md#quoratesessionslag

      # Every program has this metric: the second one tells a node from the others.
      - alert: QuorateRestartsOften
        expr: changes(process_start_time_seconds[1h]) > 2 and on (job, instance) quorate_build_info
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has restarted {{ $value }} times within an hour.'
          runbook_url: docs/monitoring.md#quoraterestartsoften

      - alert: QuorateClockDiffers
        expr: abs(quorate_clock_offset_seconds) >= 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The clock of {{ $labels.instance }} differs from the common time by {{ $value | humanizeDuration }}.'
          runbook_url: docs/monitoring.md#quorateclockdiffers

      # All nodes report the figures of each queue. The minimum ignores a node that is cut off and still sees finished jobs.
      # A webhook without a file has its own alert.
      - alert: QuorateQueueBehind
        expr: |
          min by (cluster, queue) (quorate_queue_oldest_job_seconds) > 600
            unless max by (cluster, queue) (quorate_webhook_configured) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A job of the queue {{ $labels.queue }} has been due for {{ $value | humanizeDuration }}.'
          runbook_url: docs/monitoring.md#quoratequeuebehind

      - alert: QuorateQueueDeadJobs
        expr: max by (cluster, queue) (quorate_queue_jobs{state="dead"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The queue {{ $labels.queue }} has dead jobs: {{ $value }}.'
          runbook_url: docs/monitoring.md#quoratequeuedeadjobs

      # The count is replicated. On a node that replays its log, it falls and rises again, which `increase` would take for losses.
      - alert: QuorateQueueDropsJobs
        expr: |
          max by (cluster, queue) (quorate_queue_dropped_total)
            > (
              max by (cluster, queue) (max_over_time(quorate_queue_dropped_total[10m] offset 15m))
                or 0 * max by (cluster, queue) (quorate_queue_dropped_total)
            )
        labels: {severity: warning}
        annotations:
          summary: 'The queue {{ $labels.queue }} was full and has lost jobs.'
          runbook_url: docs/monitoring.md#quoratequeuedropsjobs

      # Each node counts the refusals of its own clients, without the name of the queue.
      - alert: QuorateQueueRefusesPublishers
        expr: sum by (cluster) (increase(quorate_limit_refusals_total{limit=~"queue_jobs|queue_bytes|job_bytes"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: 'A full queue of the cluster {{ $labels.cluster }} refuses publishers.'
          runbook_url: docs/monitoring.md#quoratequeuerefusespublishers

      - alert: QuorateWebhookNotConfigured
        expr: max by (cluster, queue) (quorate_webhook_configured) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'No node has a valid file for the webhook of the queue {{ $labels.queue }}.'
          runbook_url: docs/monitoring.md#quoratewebhooknotconfigured
