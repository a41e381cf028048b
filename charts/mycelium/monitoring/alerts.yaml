# Alerts for Prometheus. Without the Prometheus Operator, add this file to `rule_files`. The chart makes a PrometheusRule of it.
#
# `runbook_url` is a path in this repository. The value `monitoring.runbookBaseUrl` of the chart precedes it.
groups:
  - name: mycelium
    rules:
      - alert: MyceliumWeightsOld
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_weights_age_blocks)
          > max by (cluster, network, kind, namespace, name) (mycelium_node_weights_age_limit_blocks)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has not set weights for more than half the activity cutoff"
          description: "The latest weights are {{ $value }} blocks old. The validator stops earning dividends when their age reaches the activity cutoff."
          runbook_url: docs/runbooks/MyceliumWeightsOld.md
      - alert: MyceliumWeightsLate
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_weights_age_blocks)
          > max by (cluster, network, kind, namespace, name) (mycelium_node_weights_due_blocks)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is late setting weights"
          description: "The latest weights are {{ $value }} blocks old, which is more than expected from the validator's usual interval and warm-up time."
          runbook_url: docs/runbooks/MyceliumWeightsLate.md
      - alert: MyceliumRolledBack
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_rolled_back) == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} was rolled back"
          description: "A change failed, so the operator rolled back to the last working revision. Run `kubectl describe` to see the cause."
          runbook_url: docs/runbooks/MyceliumRolledBack.md
      - alert: MyceliumUpdateStuck
        expr: >-
          max by (cluster, network, kind, namespace, name, reason) (mycelium_node_problem{reason=~"DownloadFailed|RollbackFailed"}) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "An update to {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is stuck: {{ $labels.reason }}"
          description: "Either the new image cannot be pulled, or both the update and its rollback failed. Run `kubectl mycelium why` to see the cause."
          runbook_url: docs/runbooks/MyceliumUpdateStuck.md
      - alert: MyceliumNotSigning
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_signing) == 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not signing"
          description: "No sidecar has held the hotkey's signing Lease for 10 minutes. The axon cannot be published, and a validator may be unable to set weights."
          runbook_url: docs/runbooks/MyceliumNotSigning.md
      - alert: MyceliumSecondSigner
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_problem{reason=~"ForeignSigner|ForeignSignerSeen"}) == 1
        labels:
          severity: warning
        annotations:
          summary: "Another process has used the hotkey of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }}"
          description: "It changed the weights, the axon or the commitment on the same subnet within the last day. Run `kubectl mycelium why` for details."
          runbook_url: docs/runbooks/MyceliumSecondSigner.md
      - alert: MyceliumWalletHookMissing
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_wallet_hook_missing) == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is running without the wallet hook"
          description: "The wallet contains no private key, so your code cannot sign without the hook. See the WalletHook condition for the fix."
          runbook_url: docs/runbooks/MyceliumWalletHookMissing.md
      - alert: MyceliumSignatureRefused
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_wallet_refused) == 1
        labels:
          severity: warning
        annotations:
          summary: "A signing request from {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} was refused"
          description: "The validator or miner may continue running with incorrect results. See the WalletRequests condition for the reason."
          runbook_url: docs/runbooks/MyceliumSignatureRefused.md
      - alert: MyceliumPermitLost
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_validator_permit) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has no validator permit"
          description: "Without a permit, the validator's weights are ignored and it does not earn dividends."
          runbook_url: docs/runbooks/MyceliumPermitLost.md
      - alert: MyceliumCloseToPruning
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_replaced_after_registrations) < 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is close to losing its UID"
          description: "This neuron will be next in line for deregistration after {{ $value }} more registrations on the subnet."
          runbook_url: docs/runbooks/MyceliumCloseToPruning.md
      - alert: MyceliumUnregistered
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_registered) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The hotkey of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not registered"
          description: "The hotkey has no UID on the subnet, so it does not earn emissions."
          runbook_url: docs/runbooks/MyceliumUnregistered.md
      - alert: MyceliumNoLeader
        expr: >-
          max by (cluster, network) (mycelium_network_has_leader) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The validator group in Network {{ $labels.network }} has no leader"
          description: "The shared store cannot accept writes until the validators elect a leader."
          runbook_url: docs/runbooks/MyceliumNoLeader.md
      - alert: MyceliumChainStalled
        expr: >-
          max by (cluster, network) (mycelium_network_chain_synced) == 0
          or max by (cluster, network) (mycelium_network_chain_age_seconds) > 300
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Chain data for Network {{ $labels.network }} is out of date"
          description: "None of the Network's endpoints is returning new blocks, so validators cannot set weights."
          runbook_url: docs/runbooks/MyceliumChainStalled.md
      - alert: MyceliumAxonUnreachable
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_axon_reachable) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The axon of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is unreachable"
          description: "The operator cannot connect to the axon address published on chain."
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
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not receiving verified axon requests"
          description: "The axon gate has not forwarded a request to your container for two hours. A firewall may be blocking validators."
          runbook_url: docs/runbooks/MyceliumAxonSilent.md
      - alert: MyceliumCommitNotRevealed
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_reveal_overdue) == 1
          or max by (cluster, network, kind, namespace, name) (mycelium_node_commit_lost) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A weight commit from {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has not been revealed"
          description: "The chain dropped the weight commit or is late revealing it. The previous weights remain in effect until newer ones are applied."
          runbook_url: docs/runbooks/MyceliumCommitNotRevealed.md
      - alert: MyceliumFeeUnpaid
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_fee_unpaid) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} cannot pay a transaction fee"
          description: "The last extrinsic failed because the paying account does not have enough TAO for the fee."
          runbook_url: docs/runbooks/MyceliumFeeUnpaid.md
      - alert: MyceliumSnapshotFailed
        expr: >-
          max by (cluster, namespace, pod) (mycelium_sidecar_snapshot_failed) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot write store snapshots"
          description: "See the Validator's SnapshotsWritten condition for the reason."
          runbook_url: docs/runbooks/MyceliumSnapshotFailed.md
      - alert: MyceliumStoreFull
        expr: >-
          max by (cluster, namespace, pod) (mycelium_sidecar_store_volume_full == 1
          or mycelium_sidecar_store_size_bytes / mycelium_sidecar_store_quota_bytes > 0.9)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The store on {{ $labels.namespace }}/{{ $labels.pod }} is almost full"
          description: "Once the store is full, it rejects new values. Reads and deletes continue to work."
          runbook_url: docs/runbooks/MyceliumStoreFull.md
      - alert: MyceliumNotReady
        expr: >-
          max by (cluster, network, kind, namespace, name) (mycelium_node_ready) == 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not ready"
          description: "Run `kubectl describe` and check the Ready condition for the first problem to fix."
          runbook_url: docs/runbooks/MyceliumNotReady.md
      - alert: MyceliumEndpointInsufficient
        expr: >-
          avg by (cluster) (avg_over_time(mycelium_network_endpoint_sufficient[1h])) < 0.5
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Reading the chain is slow or rate-limited"
          description: "Metagraphs are stale and chain calls may time out. Unless the server is overloaded, run your own subtensor node."
          runbook_url: docs/runbooks/MyceliumEndpointInsufficient.md
      - alert: MyceliumOperatorDown
        expr: >-
          absent(mycelium_network_chain_synced)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The Mycelium operator is not exporting metrics"
          description: "Alerts based on the operator's metrics cannot fire while it is down. Running validators and miners continue to work."
          runbook_url: docs/runbooks/MyceliumOperatorDown.md
