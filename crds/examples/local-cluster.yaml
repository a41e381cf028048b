# A validator that you can apply as is to the cluster created by `make up`, with or without kind:
#
#   kubectl apply -f crds/examples/local-cluster.yaml
#   kubectl mycelium status
#
# It joins subnet 3 of the development chain, and runs e2e/subnet/v11/validator.py, which only uses the Bittensor SDK.
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: example
spec:
  networkRef:
    name: subnet-3
  hotkeySecretRef:
    name: example-hotkey
  # Give the validator a wallet without the private key. The sidecar signs for it.
  wallet: {}
  # Store the scores on a persistent volume.
  state:
    size: 64Mi
  template:
    spec:
      containers:
        - name: validator
          image: localhost/mycelium/bittensor-11:dev
          args: [python3, validator.py]
---
apiVersion: v1
kind: Secret
metadata:
  name: example-hotkey
stringData:
  # This seed is public. Never use it on testnet or mainnet.
  hotkey: "0xe1fd864e41775050e7b3560df59b9d3c3f0a914f48970b4255e1ee3c83aa871f"
---
# Registers the hotkey and stakes enough for a validator permit. On a real network, you do this with btcli.
apiVersion: batch/v1
kind: Job
metadata:
  name: example-registration
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      initContainers:
        - name: register
          image: localhost/mycelium/devchain:dev
          args:
            - tx
            - register
            - --url=ws://mycelium-devchain.mycelium-system:9944
            - --netuid=3
            - --hotkey=5CS3rvD28SEmFi3MXCc7JHYjxsYYL7jDTPV9hoZ5mjdPXBNd
      containers:
        - name: stake
          image: localhost/mycelium/devchain:dev
          args:
            - tx
            - add-stake
            - --amount=10000
            - --url=ws://mycelium-devchain.mycelium-system:9944
            - --netuid=3
            - --hotkey=5CS3rvD28SEmFi3MXCc7JHYjxsYYL7jDTPV9hoZ5mjdPXBNd
