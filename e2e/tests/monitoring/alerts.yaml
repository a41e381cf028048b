# Tests of charts/mycelium/monitoring/alerts.yaml: `promtool test rules e2e/tests/monitoring/alerts.yaml`.
rule_files: [../../../charts/mycelium/monitoring/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: A healthy fleet fires no alert
    interval: 1m
    input_series:
      - { series: 'mycelium_network_chain_synced{network="default", pod="o"}', values: 1x60 }
      - { series: 'mycelium_network_chain_age_seconds{network="default", pod="o"}', values: 12x60 }
      - { series: 'mycelium_network_has_leader{network="default", pod="o"}', values: 1x60 }
      - { series: 'mycelium_node_ready{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 1x60 }
      - { series: 'mycelium_node_signing{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 1x60 }
      - { series: 'mycelium_node_registered{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 1x60 }
      - { series: 'mycelium_node_validator_permit{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 1x60 }
      - { series: 'mycelium_node_weights_age_blocks{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 2500x60 }
      - { series: 'mycelium_node_weights_age_limit_blocks{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 2500x60 }
      - { series: 'mycelium_node_replaced_after_registrations{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 5x60 }
      - { series: 'mycelium_node_axon_reachable{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 1x60 }
      - { series: 'mycelium_node_reveal_overdue{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 0x60 }
      - { series: 'mycelium_node_commit_lost{network="default", kind="validator", namespace="a", name="v", mechanism="0", pod="o"}', values: 0x60 }
      - { series: 'mycelium_node_fee_unpaid{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 0x60 }
      - { series: 'mycelium_node_wallet_hook_missing{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 0x60 }
      - { series: 'mycelium_node_wallet_refused{network="default", kind="validator", namespace="a", name="v", pod="o"}', values: 0x60 }
      - { series: 'mycelium_sidecar_snapshot_failed{namespace="a", pod="validator-v"}', values: 0x60 }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 60m, exp_samples: [] }

  - name: Each problem fires its alert after its time
    interval: 1m
    input_series:
      - { series: 'mycelium_network_chain_synced{network="default"}', values: 0x60 }
      - { series: 'mycelium_network_has_leader{network="default"}', values: 0x60 }
      - { series: 'mycelium_node_ready{network="default", kind="validator", namespace="a", name="v"}', values: 0x60 }
      - { series: 'mycelium_node_signing{network="default", kind="validator", namespace="a", name="v"}', values: 0x60 }
      - { series: 'mycelium_node_registered{network="default", kind="validator", namespace="a", name="v"}', values: 0x60 }
      - { series: 'mycelium_node_validator_permit{network="default", kind="validator", namespace="a", name="v"}', values: 0x60 }
      - { series: 'mycelium_node_weights_age_blocks{network="default", kind="validator", namespace="a", name="v"}', values: 2501x60 }
      - { series: 'mycelium_node_weights_age_limit_blocks{network="default", kind="validator", namespace="a", name="v"}', values: 2500x60 }
      - { series: 'mycelium_node_replaced_after_registrations{network="default", kind="validator", namespace="a", name="v"}', values: 4x60 }
      - { series: 'mycelium_node_axon_reachable{network="default", kind="validator", namespace="a", name="v"}', values: 0x60 }
      - { series: 'mycelium_node_reveal_overdue{network="default", kind="validator", namespace="a", name="v"}', values: 1x60 }
      - { series: 'mycelium_node_fee_unpaid{network="default", kind="validator", namespace="a", name="v"}', values: 1x60 }
      - { series: 'mycelium_sidecar_snapshot_failed{namespace="a", pod="validator-v"}', values: 1x70 }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="MyceliumFeeUnpaid"}', value: 1 }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="MyceliumAxonUnreachable"}', value: 1 }
          - { labels: '{alertname="MyceliumChainStalled"}', value: 1 }
          - { labels: '{alertname="MyceliumCommitNotRevealed"}', value: 1 }
          - { labels: '{alertname="MyceliumFeeUnpaid"}', value: 1 }
          - { labels: '{alertname="MyceliumNoLeader"}', value: 1 }
          - { labels: '{alertname="MyceliumPermitLost"}', value: 1 }
          - { labels: '{alertname="MyceliumUnregistered"}', value: 1 }
          - { labels: '{alertname="MyceliumWeightsOld"}', value: 1 }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing", alertname=~"MyceliumNotSigning|MyceliumCloseToPruning|MyceliumNotReady"})'
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="MyceliumCloseToPruning"}', value: 1 }
          - { labels: '{alertname="MyceliumNotReady"}', value: 1 }
          - { labels: '{alertname="MyceliumNotSigning"}', value: 1 }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing", alertname="MyceliumSnapshotFailed"})'
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="MyceliumSnapshotFailed"}', value: 1 }

  - name: Late weights fire long before the cutoff, and a rollback at once
    interval: 1m
    input_series:
      - { series: 'mycelium_node_weights_age_blocks{network="default", kind="validator", namespace="a", name="v"}', values: 700+5x20 }
      - { series: 'mycelium_node_weights_due_blocks{network="default", kind="validator", namespace="a", name="v"}', values: 720x20 }
      - { series: 'mycelium_node_weights_age_limit_blocks{network="default", kind="validator", namespace="a", name="v"}', values: 2500x20 }
      - { series: 'mycelium_node_rolled_back{network="default", kind="validator", namespace="a", name="v"}', values: 1x9 0x10 }
      - { series: 'mycelium_network_chain_synced{network="default"}', values: 1x20 }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="MyceliumRolledBack"}', value: 1 }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="MyceliumWeightsLate"}', value: 1 }

  - name: Weights in every epoch are on time with a cutoff of one epoch
    interval: 1m
    input_series:
      - { series: 'mycelium_node_weights_age_blocks{network="default", kind="validator", namespace="a", name="v"}', values: 0+5x160 }
      - { series: 'mycelium_node_weights_age_limit_blocks{network="default", kind="validator", namespace="a", name="v"}', values: 720x160 }
      - { series: 'mycelium_node_activity_cutoff_blocks{network="default", kind="validator", namespace="a", name="v"}', values: 360x160 }
      - { series: 'mycelium_network_chain_synced{network="default"}', values: 1x160 }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 80m, exp_samples: [] }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 150m
        exp_samples:
          - { labels: '{alertname="MyceliumWeightsOld"}', value: 1 }

  - name: A change that is stuck fires, and other problems have their own alerts
    interval: 1m
    input_series:
      - { series: 'mycelium_node_problem{network="default", kind="validator", namespace="a", name="v", reason="DownloadFailed"}', values: 1x20 }
      - { series: 'mycelium_node_problem{network="default", kind="validator", namespace="a", name="v", reason="NoOwnWeights"}', values: 1x20 }
      - { series: 'mycelium_network_chain_synced{network="default"}', values: 1x20 }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="MyceliumUpdateStuck"}', value: 1 }

  - name: A gate without verified requests fires, whether it has had any or not
    interval: 1m
    input_series:
      - { series: 'mycelium_node_axon_reachable{network="default", kind="miner", namespace="a", name="never"}', values: 1x150 }
      - { series: 'mycelium_node_axon_gate{network="default", kind="miner", namespace="a", name="never"}', values: 1x150 }
      - { series: 'mycelium_sidecar_build_info{namespace="a", pod="miner-never"}', values: 1x150 }
      - { series: 'mycelium_node_axon_reachable{network="default", kind="miner", namespace="a", name="stopped"}', values: 1x150 }
      - { series: 'mycelium_node_axon_gate{network="default", kind="miner", namespace="a", name="stopped"}', values: 1x150 }
      - { series: 'mycelium_sidecar_build_info{namespace="a", pod="miner-stopped"}', values: 1x150 }
      - { series: 'mycelium_sidecar_axon_requests_total{namespace="a", pod="miner-stopped", result="ok"}', values: 0+1x5 5x145 }
      - { series: 'mycelium_node_axon_reachable{network="default", kind="miner", namespace="a", name="busy"}', values: 1x150 }
      - { series: 'mycelium_node_axon_gate{network="default", kind="miner", namespace="a", name="busy"}', values: 1x150 }
      - { series: 'mycelium_sidecar_build_info{namespace="a", pod="miner-busy"}', values: 1x150 }
      - { series: 'mycelium_sidecar_axon_requests_total{namespace="a", pod="miner-busy", result="ok"}', values: 0+1x150 }
      - { series: 'mycelium_node_axon_reachable{network="default", kind="miner", namespace="a", name="first"}', values: 1x150 }
      - { series: 'mycelium_node_axon_gate{network="default", kind="miner", namespace="a", name="first"}', values: 1x150 }
      - { series: 'mycelium_sidecar_build_info{namespace="a", pod="miner-first"}', values: 1x150 }
      - { series: 'mycelium_sidecar_axon_requests_total{namespace="a", pod="miner-first", result="ok"}', values: _x60 1x90 }
      - { series: 'mycelium_node_axon_reachable{network="default", kind="miner", namespace="a", name="plain"}', values: 1x150 }
      - { series: 'mycelium_sidecar_build_info{namespace="a", pod="miner-plain"}', values: 1x150 }
    promql_expr_test:
      - expr: 'count by (name) (ALERTS{alertstate="firing", alertname="MyceliumAxonSilent"})'
        eval_time: 130m
        exp_samples:
          - { labels: '{name="never"}', value: 1 }
          - { labels: '{name="stopped"}', value: 1 }

  - name: A lost commit of one mechanism fires, also without a sidecar
    interval: 1m
    input_series:
      - { series: 'mycelium_node_commit_lost{network="default", kind="validator", namespace="a", name="v", mechanism="0"}', values: 0x10 }
      - { series: 'mycelium_node_commit_lost{network="default", kind="validator", namespace="a", name="v", mechanism="1"}', values: 1x10 }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing", alertname="MyceliumCommitNotRevealed"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="MyceliumCommitNotRevealed"}', value: 1 }

  - name: A refusal fires at once, and a missing hook after five minutes
    interval: 1m
    input_series:
      - { series: 'mycelium_node_wallet_hook_missing{network="default", kind="validator", namespace="a", name="v"}', values: 1x10 }
      - { series: 'mycelium_node_wallet_refused{network="default", kind="validator", namespace="a", name="v"}', values: 1x10 }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 0m
        exp_samples:
          - { labels: '{alertname="MyceliumSignatureRefused"}', value: 1 }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="MyceliumSignatureRefused"}', value: 1 }
          - { labels: '{alertname="MyceliumWalletHookMissing"}', value: 1 }

  - name: A second signer fires one alert, which outlasts the pause
    interval: 1m
    input_series:
      - { series: 'mycelium_node_problem{network="default", kind="validator", namespace="a", name="v", reason="ForeignSigner"}', values: 1x4 stale }
      - { series: 'mycelium_node_problem{network="default", kind="validator", namespace="a", name="v", reason="ForeignSignerSeen"}', values: _x5 1x10 }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing", alertname="MyceliumSecondSigner"})'
        eval_time: 0m
        exp_samples:
          - { labels: '{alertname="MyceliumSecondSigner"}', value: 1 }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing", alertname="MyceliumSecondSigner"})'
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="MyceliumSecondSigner"}', value: 1 }

  - name: A store is almost full, and the volume of another one
    interval: 1m
    input_series:
      - { series: 'mycelium_network_chain_synced{network="default", pod="o"}', values: 1x60 }
      - { series: 'mycelium_sidecar_store_size_bytes{namespace="a", pod="full"}', values: 95x60 }
      - { series: 'mycelium_sidecar_store_quota_bytes{namespace="a", pod="full"}', values: 100x60 }
      - { series: 'mycelium_sidecar_store_volume_full{namespace="a", pod="full"}', values: 0x60 }
      - { series: 'mycelium_sidecar_store_size_bytes{namespace="a", pod="disk"}', values: 5x60 }
      - { series: 'mycelium_sidecar_store_quota_bytes{namespace="a", pod="disk"}', values: 100x60 }
      - { series: 'mycelium_sidecar_store_volume_full{namespace="a", pod="disk"}', values: 1x60 }
      - { series: 'mycelium_sidecar_store_size_bytes{namespace="a", pod="healthy"}', values: 50x60 }
      - { series: 'mycelium_sidecar_store_quota_bytes{namespace="a", pod="healthy"}', values: 100x60 }
      - { series: 'mycelium_sidecar_store_volume_full{namespace="a", pod="healthy"}', values: 0x60 }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="MyceliumStoreFull"}', value: 2 }

  - name: A restart of the operator neither ends an alert nor starts another one
    interval: 1m
    input_series:
      - { series: 'mycelium_network_chain_synced{network="default", pod="old"}', values: 1x7 stale }
      - { series: 'mycelium_network_chain_synced{network="default", pod="new"}', values: _x8 1x20 }
      - { series: 'mycelium_node_signing{network="default", kind="miner", namespace="a", name="m", pod="old"}', values: 0x7 stale }
      - { series: 'mycelium_node_signing{network="default", kind="miner", namespace="a", name="m", pod="new"}', values: _x8 0x20 }
    alert_rule_test:
      - alertname: MyceliumNotSigning
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, network: default, kind: miner, namespace: a, name: m }
            exp_annotations:
              summary: miner a/m is not signing
              description: No sidecar has held the hotkey's signing Lease for 10 minutes. The axon cannot be published, and a validator may be unable to set weights.
              runbook_url: docs/runbooks/MyceliumNotSigning.md

  - name: An endpoint that is too slow most of the time fires one alert for all Networks
    interval: 1m
    input_series:
      - { series: 'mycelium_network_endpoint_sufficient{network="a"}', values: 0x30 1x5 0x40 }
      - { series: 'mycelium_network_endpoint_sufficient{network="b"}', values: 0x75 }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="MyceliumEndpointInsufficient", alertstate="firing"}', eval_time: 59m, exp_samples: [] }
      - expr: 'count(ALERTS{alertname="MyceliumEndpointInsufficient", alertstate="firing"})'
        eval_time: 61m
        exp_samples:
          - { labels: '{}', value: 1 }

  - name: Without an operator, only one alert can fire
    interval: 1m
    input_series:
      - { series: 'mycelium_network_chain_synced{network="default"}', values: 1x5 stale }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 16m
        exp_samples:
          - { labels: 'ALERTS{alertname="MyceliumOperatorDown", alertstate="firing", severity="critical"}', value: 1 }
