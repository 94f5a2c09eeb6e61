# Alert rules for baton-validator. Each cluster needs a scrape job of its own, whose name begins with "validator".
# cmd/validator/OPERATING.md explains the reasons of baton_validator_problem.
groups:
  - name: baton-validator
    rules:
      # A double sign is near, or has happened.
      - alert: ValidatorOtherSigner
        expr: max by (job) (baton_validator_problem{reason="foreign_signature"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "Another signer has used the key of {{ $labels.job }}"
          description: "Stop it and delete its key. `baton-validator status` shows the height of its vote."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatorothersigner"

      # The validator misses blocks, whatever the cause is.
      - alert: ValidatorNotSigning
        expr: min by (job, chain) (baton_validator_silence_seconds) > 30 and on (job) min by (job) (baton_validator_verdict) == 2
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} does not sign {{ $labels.chain }}"
          description: "`baton-validator status` has the reason."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatornotsigning"
      - alert: ValidatorAllDown
        expr: max by (job) (up{job=~"validator.*"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No signer of {{ $labels.job }} answers"
          description: "Check the machines, and the network from Prometheus to them."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatoralldown"

      # One signer needs an operator. The others may still sign.
      - alert: ValidatorFault
        expr: baton_validator_problem{reason=~"unreadable_state|no_leader|not_imported|silent"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} signs nothing: {{ $labels.reason }}"
          description: "Run `baton-validator status` there."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatorfault"
      - alert: ValidatorWarning
        expr: baton_validator_problem{reason=~"performance|machine_down|members|other_key|node_down|unwatched"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.reason }}"
          description: "Run `baton-validator status` there."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatorwarning"
      - alert: ValidatorSignerDown
        expr: up{job=~"validator.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The signer {{ $labels.instance }} does not answer"
          description: "The next failure may stop the validator."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatorsignerdown"

      # The validator signs, but not always in time.
      - alert: ValidatorMissesVotes
        expr: sum by (job, chain) (increase(baton_validator_requests_total{result="missed"}[10m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests for {{ $labels.chain }} get no decision"
          description: "Check the network between the machines, and raftify.performance."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatormissesvotes"
      - alert: ValidatorSlow
        expr: histogram_quantile(0.9, sum by (job, chain, le) (rate(baton_validator_decision_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Decisions for {{ $labels.chain }} are slow"
          description: "Votes may come too late for their block. Check the disks and the network."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatorslow"

      # Prometheus renames a metric's label to exported_NAME if the target has a label with the same name.
      - alert: ValidatorLabelConflict
        expr: >-
          count by (job) (baton_validator_problem{exported_reason!=""}
          or baton_validator_requests_total{exported_result!=""} or baton_validator_requests_total{exported_chain!=""})
        labels: {severity: warning}
        annotations:
          summary: "A target label named reason, result or chain interferes with the alerts for {{ $labels.job }}"
          description: "Rename the target label, or set honor_labels: true in the scrape job."
          runbook_url: "https://github.com/baton-ha/baton/blob/main/node/docs/TROUBLESHOOTING.md#validatorlabelconflict"
