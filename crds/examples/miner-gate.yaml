# A miner behind the axon gate, which forwards only verified requests. Mycelium publishes the load balancer's address on chain.
apiVersion: mycelium.network/v1alpha1
kind: Miner
metadata:
  name: miner-2
spec:
  hotkeySecretRef:
    name: miner-2-hotkey
  axon:
    exposure: LoadBalancer
    port: 8091
    publish: true
    gate:
      port: 9103
      upstreamPort: 8000
      schemes: [Btauth, FiberEncrypted]
  template:
    spec:
      containers:
        - name: miner
          image: registry.example.com/my-subnet/miner:1.4.2
