# Alerts for Prometheus. Without the Prometheus Operator, add this file to `rule_files`. The chart makes a PrometheusRule of it.
#
# `runbook_url` is a path in this repository. The value `monitoring.runbookBaseUrl` of the chart precedes it.
groups:
  - name: mycelium
    rules:
      - alert: MyceliumWeightsOld
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_weights_age_blocks)
          > max by (cluster, network, kind, namespace, name) (mycelium_node_activity_cutoff_blocks) / 2
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The weights of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} are older than half of the activity cutoff"
          description: "The last weights are {{ $value }} blocks old. When they reach the activity cutoff, the validator earns no more dividends."
          runbook_url: docs/runbooks/MyceliumWeightsOld.md
      - alert: MyceliumWeightsLate
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_weights_age_blocks)
          > max by (cluster, network, kind, namespace, name) (mycelium_node_weights_due_blocks)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is late with its weights"
          description: "The last weights are {{ $value }} blocks old, more than its usual time and its warm-up explain."
          runbook_url: docs/runbooks/MyceliumWeightsLate.md
      - alert: MyceliumRolledBack
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_rolled_back) == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} was rolled back"
          description: "A change did not work, and the last working pod runs again. `kubectl describe` shows the cause."
          runbook_url: docs/runbooks/MyceliumRolledBack.md
      - alert: MyceliumUpdateStuck
        expr: >-
          max by (cluster, network, kind, namespace, name, reason) (mycelium_node_problem{reason=~"DownloadFailed|RollbackFailed"}) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A change of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is stuck: {{ $labels.reason }}"
          description: "The next image cannot be pulled, or neither the new pod nor the old one works. `kubectl mycelium why` shows the cause."
          runbook_url: docs/runbooks/MyceliumUpdateStuck.md
      - alert: MyceliumNotSigning
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_signing) == 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} does not sign"
          description: "For 10 minutes, no sidecar has held the signing lease of the hotkey. The node cannot publish its axon, and may set no weights."
          runbook_url: docs/runbooks/MyceliumNotSigning.md
      - alert: MyceliumWalletHookMissing
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_wallet_hook_missing) == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The program of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} runs without the hook"
          description: "The wallet has no key, so the program cannot sign. The condition WalletHook has the fix."
          runbook_url: docs/runbooks/MyceliumWalletHookMissing.md
      - alert: MyceliumSignatureRefused
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_wallet_refused) == 1
        labels:
          severity: warning
        annotations:
          summary: "A signature for the program of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} was refused"
          description: "The program may continue with wrong results. The condition WalletRequests has the reason."
          runbook_url: docs/runbooks/MyceliumSignatureRefused.md
      - alert: MyceliumPermitLost
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_validator_permit) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has no validator permit"
          description: "The weights of the validator have no effect, and it earns no dividends."
          runbook_url: docs/runbooks/MyceliumPermitLost.md
      - alert: MyceliumCloseToPruning
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_replaced_after_registrations) < 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is close to losing its UID"
          description: "The chain replaces this neuron after {{ $value }} more registrations on the subnet."
          runbook_url: docs/runbooks/MyceliumCloseToPruning.md
      - alert: MyceliumUnregistered
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_registered) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The hotkey of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not registered"
          description: "The hotkey has no UID on the subnet, so the node earns nothing."
          runbook_url: docs/runbooks/MyceliumUnregistered.md
      - alert: MyceliumNoLeader
        expr: >-
          max by (cluster, network) (mycelium_network_has_leader) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The validators of Network {{ $labels.network }} have no leader"
          description: "The group of validators accepts no writes."
          runbook_url: docs/runbooks/MyceliumNoLeader.md
      - alert: MyceliumChainStalled
        expr: >-
          max by (cluster, network) (mycelium_network_chain_synced) == 0
          or max by (cluster, network) (mycelium_network_chain_age_seconds) > 300
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The chain data of Network {{ $labels.network }} is not current"
          description: "No endpoint of the Network returns new blocks, so validators cannot set weights."
          runbook_url: docs/runbooks/MyceliumChainStalled.md
      - alert: MyceliumAxonUnreachable
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_axon_reachable) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The axon of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is unreachable"
          description: "The operator cannot connect to the address that the chain shows to peers."
          runbook_url: docs/runbooks/MyceliumAxonUnreachable.md
      - alert: MyceliumAxonSilent
        expr: >-
          label_join(
          max by (cluster, network, kind, namespace, name) (mycelium_node_axon_gate)
          and max by (cluster, network, kind, namespace, name) (mycelium_node_axon_reachable) == 1,
          "pod", "-", "kind", "name")
          and on (cluster, namespace, pod) mycelium_sidecar_build_info
          unless on (cluster, namespace, pod) (
          increase(mycelium_sidecar_axon_requests_total{result="ok"}[10m]) > 0
          or mycelium_sidecar_axon_requests_total{result="ok"} unless mycelium_sidecar_axon_requests_total offset 10m)
        for: 110m
        labels:
          severity: warning
        annotations:
          summary: "The axon of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} gets no verified request"
          description: "For two hours, the axon gate has passed no request to the program. A firewall may block the validators."
          runbook_url: docs/runbooks/MyceliumAxonSilent.md
      - alert: MyceliumCommitNotRevealed
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_reveal_overdue) == 1
          or max by (cluster, network, kind, namespace, name) (mycelium_node_commit_lost) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The chain has not revealed the weights of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }}"
          description: "The chain has dropped committed weights, or reveals them late. Until it applies newer ones, the previous weights count."
          runbook_url: docs/runbooks/MyceliumCommitNotRevealed.md
      - alert: MyceliumFeeUnpaid
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_fee_unpaid) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} cannot pay a fee"
          description: "The last submission failed, because the account has too little TAO for the fee."
          runbook_url: docs/runbooks/MyceliumFeeUnpaid.md
      - alert: MyceliumSnapshotFailed
        expr: >-
          max by (cluster, namespace, pod) (mycelium_sidecar_snapshot_failed) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot write snapshots of the store"
          description: "The condition SnapshotsWritten of the Validator has the reason."
          runbook_url: docs/runbooks/MyceliumSnapshotFailed.md
      - alert: MyceliumStoreFull
        expr: >-
          max by (cluster, namespace, pod) (mycelium_sidecar_store_volume_full == 1
          or mycelium_sidecar_store_size_bytes / mycelium_sidecar_store_quota_bytes > 0.9)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The store of {{ $labels.namespace }}/{{ $labels.pod }} is almost full"
          description: "A full store refuses new values. Reads and deletes still work."
          runbook_url: docs/runbooks/MyceliumStoreFull.md
      - alert: MyceliumNotReady
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_ready) == 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not ready"
          description: "`kubectl describe` shows the first problem to fix in the condition Ready."
          runbook_url: docs/runbooks/MyceliumNotReady.md
      - alert: MyceliumEndpointInsufficient
        expr: >-
          avg by (cluster) (avg_over_time(mycelium_network_endpoint_sufficient[1h])) < 0.5
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The rate limit of the chain endpoint is too low for the fleet"
          description: "Metagraphs are old, and calls of programs can time out. The fleet needs its own node."
          runbook_url: docs/runbooks/MyceliumEndpointInsufficient.md
      - alert: MyceliumOperatorDown
        expr: >-
          absent(mycelium_network_chain_synced)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "No operator exports metrics"
          description: "Without the operator, the other alerts of Mycelium do not fire. Running validators and miners continue to work."
          runbook_url: docs/runbooks/MyceliumOperatorDown.md
