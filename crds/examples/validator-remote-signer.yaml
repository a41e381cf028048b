# A validator whose hotkey is stored outside the cluster. A remote signer signs messages, and a delegate account submits weights.
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-3
spec:
  hotkey: 5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY
  signer:
    remote:
      address: signer.example:9102
      id: 3f0c8c1d5f2b7d8e9a6b4c3d2e1f0a9b8c7d6e5f4a3b2c1d0e9f8a7b6c5d4e3f
      identitySecretRef:
        name: val-3-identity
    delegate:
      secretRef:
        name: val-3-delegate
      grant: Weights
    policyRef:
      name: signer-policy
  watchdog:
    restartBeforeCutoff: true
  template:
    spec:
      containers:
        - name: validator
          image: registry.example.com/my-subnet/validator:1.4.2
