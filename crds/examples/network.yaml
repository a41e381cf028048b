apiVersion: mycelium.network/v1alpha1
kind: Network
metadata:
  name: default
spec:
  netuid: 1
  chain:
    endpoints:
      - wss://entrypoint-finney.opentensor.ai:443
      - wss://lite.sub.latent.to:443
    archiveEndpoints:
      - wss://archive.chain.opentensor.ai:443
    genesisHash: "0x2f0555cc76fc2840a25a6ea3b9637146806f1f44b090c175ffde2a7e5ab36c03"
  minimumStake: 1000
  tiers:
    - name: gold
      minimumStake: 100000
      weight: 100
    - name: silver
      minimumStake: 10000
      weight: 10
  group:
    voters: 5
  store:
    bindings:
      - to: miner
        read: [jobs/]
        write: ["results/{hotkey}/"]
    deny:
      - to: 5CiPPseXPECbkjWCa6MnjNokrgYjMqmKndv2rSnekmSK2DjL
        keys: [results/]
    remote:
      group: 8a5e1c0f72d94b36
      validators:
        - hotkey: 5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY
          address: store.example:9101
    snapshots:
      intervalSeconds: 3600
      keep: 48
    tlsSecret: store-tls
  sidecar:
    imagePullSecrets:
      - name: registry-credentials
    otlpEndpoint: http://collector.monitoring:4317
  rollout:
    minersAtOnce: 5
