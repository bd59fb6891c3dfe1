# Alerts for Gramme. Name this file under `rule_files` in prometheus.yml, and scrape the metrics-port of each node in a
# job named gramme, and that of each proxy in a job named gramme-proxy.
# `critical`: clients fail or data is at risk. `warning`: look at it today.
groups:
  - name: gramme-nodes
    rules:
      - alert: GrammeNodeDown
        expr: up{job="gramme"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: gramme status says whether its process or its machine is down. Start it again, and it catches up on the writes that it has missed. If its machine is lost, replace it (docs/MEMBERS.md).
      - alert: GrammePeerMissing
        expr: gramme_members_missing > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} does not reach all members'
          description: A node or a link is down. gramme status shows who sees whom.
      - alert: GrammeKeepsRestarting
        expr: changes(process_start_time_seconds{job="gramme"}[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} keeps restarting'
          description: gramme status --events says whether it was stopped or has crashed, and its log says why.
      - alert: GrammeWeakGuard
        expr: gramme_weak_guards > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has a safety directive that can not take effect'
          description: gramme status names the directive.
      - alert: GrammeClockWrong
        expr: gramme_clock_trouble == 1 or abs(gramme_clock_error_seconds) >= 2
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} finds a clock wrong'
          description: gramme status names the node. Set its clock before a second one goes wrong too.

  - name: gramme-disks
    rules:
      - alert: GrammeDiskGettingFull
        expr: gramme_disk_used_ratio >= 0.8 or gramme_disk_full_in_seconds < 6 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} is getting full
          description: Enlarge the disk, remove other files, or delete keys.
      - alert: GrammeDiskAboutToBeFull
        expr: >-
          (gramme_disk_used_ratio >= 0.8 and gramme_disk_full_in_seconds < 3600)
          or (gramme_disk_used_ratio >= 0.95 and gramme_disk_free_bytes < 2 ^ 30)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The disk of {{ $labels.instance }} is about to be full
          description: Make room now. On a full disk the node takes no writes.
      - alert: GrammeDiskRefusesWrites
        expr: gramme_disk_refuses == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} takes no writes'
          description: Its disk is full or failing, and its log says which. Other nodes coordinate its keys meanwhile. docs/TROUBLE.md#when-a-disk-fails says what to do.
      - alert: GrammeDamage
        expr: gramme_disk_damaged == 1 or gramme_keys_damaged > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has damage that it does not heal'
          description: Its log names the damage, and docs/TROUBLE.md#damage says what to do.
      - alert: GrammeKeysHealed
        expr: increase(gramme_keys_healed_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has replaced damaged keys'
          description: The keys were restored from other replicas, but its disk may be failing.

  - name: gramme-replicas
    rules:
      - alert: GrammeWritesFail
        expr: rate(gramme_writes_refused_total[2m]) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} refuses writes with {{ $labels.code }}'
          description: gramme status names the cause, and docs/reference/ERRORS.md explains the code. With NOREPLICAS, start or reconnect the replicas.
      - alert: GrammeWritesLackCopies
        expr: rate(gramme_writes_degraded_total[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} acknowledges writes with fewer copies than W'
          description: Until the other replicas are back, one more failure may lose these writes.
      - alert: GrammeHintsPileUp
        expr: deriv(gramme_hints_held[10m]) > 0 and gramme_hints_held > 1000 and gramme_members_missing == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} keeps ever more keys for a replica that is up'
          description: That replica does not accept the writes that it has missed. gramme status names it; look at its disk.
      - alert: GrammeRepairStarved
        expr: >-
          gramme_background_share <= 0.2 and (gramme_hints_held > 0 or gramme_partitions_moving > 0)
          and gramme_members_missing == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: Repair at {{ $labels.instance }} gives way to clients all the time
          description: Add capacity, or set background-latency-ms to 0 for a while.
      - alert: GrammeGroupNotServed
        expr: gramme_group_state{state="serving"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The group {{ $labels.group }} is not served at {{ $labels.instance }}
          description: gramme status says what it waits for.
      - alert: GrammeGroupLacksVoter
        expr: gramme_group_voters_up < gramme_group_voters
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The group {{ $labels.group }} lacks a voter
          description: The next failure may stop the group.
      - alert: GrammeSiteUnreachable
        expr: gramme_site_state{state="unreachable"} == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} does not reach the site {{ $labels.site }}'
          description: Writes made meanwhile are in this site only. gramme status says more.
      - alert: GrammeSiteBehind
        expr: gramme_site_lag_seconds > 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The site {{ $labels.site }} is {{ $value | humanizeDuration }} behind
          description: If this site were lost now, the writes of that period would be lost with it. Look at the link between the two.

  - name: gramme-clients
    rules:
      # 0.262144 is the end of a bucket; they double from 0.000128 on
      - alert: GrammeSlow
        expr: >-
          rate(gramme_request_duration_seconds_bucket{le="0.262144"}[5m])
          / ignoring (le) rate(gramme_request_duration_seconds_count[5m]) < 0.99
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 1 % of the requests at {{ $labels.instance }} take over a quarter of a second
          description: gramme status names what they wait for.
      - alert: GrammeBusy
        expr: gramme_main_thread_busy_ratio > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The main thread of {{ $labels.instance }} is busy for {{ $value | humanizePercentage }} of the time
          description: The node is nearly full. docs/CLUSTER.md#when-a-node-is-full says what helps.
      - alert: GrammeStalls
        expr: rate(gramme_wait_duration_seconds_sum{cause="stall"}[5m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is stalled for {{ $value | humanizePercentage }} of the time'
          description: Look for slow commands (SLOWLOG GET), and at the processors and swap of its machine.
      - alert: GrammeManySiblings
        expr: rate(gramme_reads_with_10_or_more_siblings_total[10m]) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: Keys at {{ $labels.instance }} have ten siblings or more
          description: A program writes with DSET and no context. DYNAMO SIBLINGS finds the keys.
      - alert: GrammeLargeContexts
        expr: rate(gramme_changes_with_large_contexts_total[10m]) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Keys with large contexts are written again and again at {{ $labels.instance }}
          description: Each such write costs more than usual. docs/MONITORING.md#large-contexts says how contexts grow.

  - name: gramme-certificates
    rules:
      - alert: GrammeCertificateExpires
        expr: gramme_tls_certificate_expires_in_seconds < 30 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The certificate of {{ $labels.instance }} expires within 30 days, or has expired
          description: Clients and other nodes refuse an expired certificate. docs/SECURITY.md says how to renew it.

  - name: gramme-proxies
    rules:
      - alert: GrammeProxyDown
        expr: up{job="gramme-proxy"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The proxy at {{ $labels.instance }} does not answer
          description: The programs on its machine can't reach the cluster. Start it again, and read why it has ended with journalctl -u gramme-proxy.
      - alert: GrammeProxyHasNoNode
        expr: gramme_proxy_ready == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The proxy at {{ $labels.instance }} finds no node that takes commands
          description: Its log names the cause for each node. If gramme status is well, check the firewall and the certificates on the proxy's machine.
      - alert: GrammeProxyWritesInDoubt
        expr: increase(gramme_proxy_in_doubt_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: The proxy at {{ $labels.instance }} could not learn whether some writes have run
          description: Their programs have got INDOUBT. gramme status --events shows which nodes have failed, and docs/reference/ERRORS.md#connect-and-the-proxy has the other causes.
      - alert: GrammeProxyDropsClients
        expr: increase(gramme_proxy_dropped_clients_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: The proxy at {{ $labels.instance }} has refused or closed clients ({{ $labels.reason }})
          description: Its log names the limit or the cause, and docs/PROXY.md#when-something-is-wrong has the remedies.
