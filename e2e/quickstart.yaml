# Three validators and two miners on subnet 1 of the development chain. Two of their hotkeys also run unmodified programs on subnets 2 and 3.
# The hotkeys are public, so never use them on another chain.
# Their coldkeys are the development accounts //Alice to //Eve.
# This chain is 48 times as fast as the public one, so the validators of subnet 1 have a higher rate limit for weights than the default.
apiVersion: v1
kind: Namespace
metadata:
  name: quickstart
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: Secret
metadata:
  name: val-1-hotkey
  namespace: quickstart
stringData:
  # A hotkey file, as in ~/.bittensor/wallets/NAME/hotkeys.
  hotkey: |
    {"accountId": "0xa803952453b707923a82544eaab2bf6d82d1044d9b9d0b72707117a374763a0e", "publicKey": "0xa803952453b707923a82544eaab2bf6d82d1044d9b9d0b72707117a374763a0e", "secretSeed": "0xcb6719a2e39fc80814cbdf094827ff74a199b7e03e235ee5ff25f9c8cb22fe6c", "ss58Address": "5Frzxz1qmyABhyEUNVTpmBGzd2UvmEPYmojApuLmmWkoNJFZ"}
---
apiVersion: v1
kind: Secret
metadata:
  name: val-2-hotkey
  namespace: quickstart
stringData:
  # A hotkey file, as in ~/.bittensor/wallets/NAME/hotkeys.
  hotkey: |
    {"accountId": "0x0a4e9397eaab2cf3488f5a9d41c791e68232de8829c9be084e36b1ac217e012f", "publicKey": "0x0a4e9397eaab2cf3488f5a9d41c791e68232de8829c9be084e36b1ac217e012f", "secretSeed": "0x0f84a0304206c63e6ed6391d6079771b4d9ce79bbb2ec952e855dc7b54ab9d0a", "ss58Address": "5CJDgHRwD7K11TvwoydcRNcNsejdogCmRRPgiKNyBeistBt5"}
---
apiVersion: v1
kind: Secret
metadata:
  name: val-3-hotkey
  namespace: quickstart
stringData:
  # A hotkey file, as in ~/.bittensor/wallets/NAME/hotkeys.
  hotkey: |
    {"accountId": "0x761c3e53e625eff43c9a12a5a297868f0c1aba16f8ee921d4c30027e4006e10e", "publicKey": "0x761c3e53e625eff43c9a12a5a297868f0c1aba16f8ee921d4c30027e4006e10e", "secretSeed": "0xa5cbf9500d071ed8989424ae48d99ce1405ca9c7cf820422bbaaf6f44ec17fd0", "ss58Address": "5EjZu1qgmynDHYvMZMczJvs1xVyDzTd3KHdsMcqJWGNozei3"}
---
apiVersion: v1
kind: Secret
metadata:
  name: miner-1-hotkey
  namespace: quickstart
stringData:
  # A hotkey file, as in ~/.bittensor/wallets/NAME/hotkeys.
  hotkey: |
    {"accountId": "0xb6e815e1839543d4e75655866886ae7171fde836f4b3d03f2dc2293faa0f3909", "publicKey": "0xb6e815e1839543d4e75655866886ae7171fde836f4b3d03f2dc2293faa0f3909", "secretSeed": "0x5423075cef1f998f4bf94fb52f9db15329754094ae1516a81992aa70a0f2fadb", "ss58Address": "5GCXWsxB5sFPD7jAEw8rtMS2ejJS9nCVJJuxUALWBt6WQcMU"}
---
apiVersion: v1
kind: Secret
metadata:
  name: miner-2-hotkey
  namespace: quickstart
stringData:
  # A hotkey file, as in ~/.bittensor/wallets/NAME/hotkeys.
  hotkey: |
    {"accountId": "0x728f10f5313a1dc9565a63587879f8986d9139e3cb9c673db1c9e587f76c7a05", "publicKey": "0x728f10f5313a1dc9565a63587879f8986d9139e3cb9c673db1c9e587f76c7a05", "secretSeed": "0x66d06882cc58b2abcb0c7261046f618327c277b7c8d9302fdbfd8a2baa5f445b", "ss58Address": "5EeupFpgU25WmxytQV3hRwCvpo2urwTAXZjHrMD6gTtR6GZW"}
---
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-1
  namespace: quickstart
spec:
  hotkeySecretRef:
    name: val-1-hotkey
  storage:
    size: 256Mi
  signer: { policy: { rates: { weights: { burst: 4, everySeconds: 10 } } } }
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: validator
          image: localhost/mycelium/example:dev
          command: [python3, /opt/mycelium/examples/validator.py]
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
---
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-2
  namespace: quickstart
spec:
  hotkeySecretRef:
    name: val-2-hotkey
  storage:
    size: 256Mi
  signer: { policy: { rates: { weights: { burst: 4, everySeconds: 10 } } } }
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: validator
          image: localhost/mycelium/example:dev
          command: [python3, /opt/mycelium/examples/validator.py]
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
---
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-3
  namespace: quickstart
spec:
  hotkeySecretRef:
    name: val-3-hotkey
  storage:
    size: 256Mi
  signer: { policy: { rates: { weights: { burst: 4, everySeconds: 10 } } } }
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: validator
          image: localhost/mycelium/example:dev
          command: [python3, /opt/mycelium/examples/validator.py]
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
---
apiVersion: mycelium.network/v1alpha1
kind: Miner
metadata:
  name: miner-1
  namespace: quickstart
spec:
  hotkeySecretRef:
    name: miner-1-hotkey
  axon: { exposure: ClusterIP, publish: true }
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: miner
          image: localhost/mycelium/example:dev
          command: [python3, /opt/mycelium/examples/miner.py]
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
---
apiVersion: mycelium.network/v1alpha1
kind: Miner
metadata:
  name: miner-2
  namespace: quickstart
spec:
  hotkeySecretRef:
    name: miner-2-hotkey
  axon: { exposure: ClusterIP, publish: true }
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: miner
          image: localhost/mycelium/example:dev
          command: [python3, /opt/mycelium/examples/miner.py]
          # This miner answers half of each request, and earns half as much.
          env: [{ name: EFFORT, value: "0.5" }]
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
---
# Subnets 2 and 3 run the programs of e2e/subnet/v11, which import only `bittensor`. `wallet` gives them a wallet without a key, and
# `state` keeps the scores. The chart has created the Network `default` for subnet 1. All Networks reach the chain through the gateway.
apiVersion: mycelium.network/v1alpha1
kind: Network
metadata:
  name: subnet-2
spec:
  netuid: 2
  allowPrivateAddresses: true
---
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-sn2
  namespace: quickstart
spec:
  networkRef:
    name: subnet-2
  hotkeySecretRef:
    name: val-1-hotkey
  wallet: {}
  state: { size: 64Mi }
  storage:
    size: 256Mi
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: validator
          image: localhost/mycelium/bittensor-11:dev
          args: [python3, validator.py]
          resources:
            requests: { cpu: 10m, memory: 96Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
---
apiVersion: mycelium.network/v1alpha1
kind: Miner
metadata:
  name: miner-sn2
  namespace: quickstart
spec:
  networkRef:
    name: subnet-2
  hotkeySecretRef:
    name: miner-1-hotkey
  wallet: {}
  axon: { exposure: ClusterIP, publish: true }
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: miner
          image: localhost/mycelium/bittensor-11:dev
          # The sidecar publishes the address of the Service in place of this one.
          args: [python3, miner.py, --axon.external_ip=127.0.0.2]
          resources:
            requests: { cpu: 10m, memory: 96Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
---
apiVersion: mycelium.network/v1alpha1
kind: Network
metadata:
  name: subnet-3
spec:
  netuid: 3
  allowPrivateAddresses: true
---
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-sn3
  namespace: quickstart
spec:
  networkRef:
    name: subnet-3
  hotkeySecretRef:
    name: val-1-hotkey
  wallet: {}
  state: { size: 64Mi }
  storage:
    size: 256Mi
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: validator
          image: localhost/mycelium/bittensor-11:dev
          args: [python3, validator.py]
          resources:
            requests: { cpu: 10m, memory: 96Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
---
apiVersion: mycelium.network/v1alpha1
kind: Miner
metadata:
  name: miner-sn3
  namespace: quickstart
spec:
  networkRef:
    name: subnet-3
  hotkeySecretRef:
    name: miner-1-hotkey
  wallet: {}
  axon: { exposure: ClusterIP, publish: true }
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 5
      containers:
        - name: miner
          image: localhost/mycelium/bittensor-11:dev
          # The sidecar publishes the address of the Service in place of this one.
          args: [python3, miner.py, --axon.external_ip=127.0.0.2]
          resources:
            requests: { cpu: 10m, memory: 96Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
