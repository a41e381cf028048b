# Runs a subnet's image unmodified. The validator uses a wallet without the private key and stores scores on a persistent volume.
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-4
spec:
  hotkeySecretRef:
    name: val-4-hotkey
  wallet: {}
  template:
    spec:
      containers:
        - name: validator
          image: registry.example.com/my-subnet/validator:1.4.2
          args: [--netuid, "$(NETUID)"]
