# A validator with an encrypted hotkey file, a strict signing policy and custom sidecar settings.
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-2
spec:
  hotkey: 5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY
  hotkeySecretRef:
    name: val-2-hotkey
    key: hotkey
    passwordKey: password
  signer:
    policy:
      calls: [SetWeights, CommitWeights]
      domains:
        - name: scores
          form: Raw
          prefix: "scores:"
      rates:
        weights:
          burst: 2
          everySeconds: 60
      weights:
        minCount: 8
        maxShare: 0.2
    # Ignore signatures from a previous server that was shut down before this block.
    acceptForeignBefore: 4512345
  sidecar:
    env:
      - name: MYCELIUM_REQUEST_AGE_MAX_S
        value: "30"
    caBundle:
      name: company-ca
    otlpEndpoint: http://collector.monitoring:4317
    probeIntervalSeconds: 300
  failoverAfterSeconds: 300
  watchdog:
    restartBeforeCutoff: true
  template:
    spec:
      containers:
        - name: validator
          image: registry.example.com/my-subnet/validator:1.4.2
