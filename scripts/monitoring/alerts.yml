# Alert rules for Prometheus. They fit clusters of any size. Each cluster needs a scrape job of its own, whose name
# begins with "baton". TROUBLESHOOTING.md explains the reasons of baton_health.
groups:
  - name: baton
    rules:
      # The chain is stalled.
      - alert: BatonNoLeader
        expr: max by (job) (baton_role{role="leader"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader"
          description: "No transaction becomes final. `baton status` names the missing machines."
      - alert: BatonAllDown
        expr: max by (job) (up{job=~"baton.*"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers"
          description: "Check the machines, and the network from Prometheus to them."
      - alert: BatonStalled
        expr: max by (job) (baton_health{reason="stalled"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Transactions wait in {{ $labels.job }}, and no block becomes final"
          description: "Run `baton status` and `baton doctor`."
      - alert: BatonHalted
        expr: baton_halted == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is halted"
          description: "Possible split brain: a second cluster is running the same chain. Run `baton recover show`."

      # The chain has lost blocks, or has begun again.
      - alert: BatonHeightFell
        expr: max by (job) (baton_height) < max by (job) (max_over_time(baton_height[7d]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} has the height that the chain had before"
          description: "Stop the clients. Start the nodes that have their data, or see RECOVERY.md."

      # A node needs an operator.
      - alert: BatonNodeFault
        expr: baton_health{reason=~"crashed|frozen|removed|replaced|no_majority|recovering|cut_off|large_packets|stuck|peer_link|other_chain|other_cluster|code_missing|processor_key|disk_full|disk_failing|damaged|index"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.reason }}"
          description: "`baton status` on that machine has the details and the next step."
      - alert: BatonNodeProblem
        expr: baton_health{reason=~"no_cluster|no_leader|behind|slow|udp_lost|disk_low|clock|application|backup|certificate|index_behind|webhook|bridge|other_program|nondeterminism|handler|killed|query|scheduled|replica"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.reason }}"
          description: "`baton status` on that machine has the details and the next step."
      - alert: BatonAlarm
        expr: increase(baton_alarms_total{kind=~"election|replication|old_dir"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has raised an alarm of the kind {{ $labels.kind }}"
          description: "Read the errors in the log of that node."
      - alert: BatonNodeDown
        expr: up{job=~"baton.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Check `systemctl status baton` there."

      # The next failure may stop the chain.
      - alert: BatonVoterSilent
        expr: (baton_voters_alive < baton_voters) and on (job, instance) baton_role{role="leader"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A voter of {{ $labels.job }} does not answer the leader"
          description: "`baton status` names it."
      - alert: BatonNoReserve
        expr: (baton_failures_tolerated == 0) and (baton_voters >= 3) and on (job, instance) baton_role{role="leader"} == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "One more failure stops {{ $labels.job }}"
          description: "Start the silent machines, or run `baton member replace`."
      - alert: BatonLeaderFlapping
        expr: sum by (job) (increase(baton_elections_won_total[10m])) > 6
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} changes again and again"
          description: "`baton history` has the reasons, and `baton doctor` recommends a timing."
      - alert: BatonDiskFillsUp
        expr: predict_linear(baton_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          description: "Enlarge it, or set retention.blocks."
      - alert: BatonRestarts
        expr: changes(baton_start_time_seconds[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} starts again and again"
          description: "Read its log."
      - alert: BatonLogLinesLost
        expr: increase(baton_log_lines_lost_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost log lines"
          description: "The reader of its log is too slow, or has ended."
      - alert: BatonBackupOld
        # A chain without blocks has nothing to back up.
        expr: >-
          time() - max by (job) (baton_backup_timestamp_seconds) > 3600
          and max by (job) (baton_backup_configured) == 1 unless max by (job) (baton_height) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no good backup of the last hour"
          description: "Read `journalctl -u baton-backup` on the nodes."
      - alert: BatonBackupOld
        expr: max by (job) (baton_backup_configured) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} makes no backups"
          description: "Set up backups: see BACKUP.md."
