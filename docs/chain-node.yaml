# A lite node of the main network. gateway.md describes it.
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: subtensor, namespace: mycelium-system }
spec:
  serviceName: subtensor
  selector:
    matchLabels: { app.kubernetes.io/name: subtensor }
  template:
    metadata:
      labels: { app.kubernetes.io/name: subtensor }
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: node
          image: ghcr.io/raofoundation/subtensor:latest
          # The image's entry script needs root.
          command: [node-subtensor]
          args:
            - --base-path=/data
            - --chain=/home/subtensor/chainspecs/raw_spec_finney.json
            - --sync=warp
            - --database=paritydb
            - --db-cache=4096
            - --trie-cache-size=2048
            - --no-mdns
            - --rpc-external
            - --rpc-cors=all
            - --bootnodes=/dns/bootnode.finney.chain.opentensor.ai/tcp/30333/ws/p2p/12D3KooWRwbMb85RWnT8DSXSYMWQtuDwh4LJzndoRrTDotTR5gDC
          ports:
            - { name: rpc, containerPort: 9944 }
            - { name: peers, containerPort: 30333 }
          # There is no liveness probe: a node can stand still for minutes, and the gateway then uses the next endpoint.
          readinessProbe:
            httpGet: { path: /health/readiness, port: rpc }
          resources:
            requests: { cpu: "4", memory: 16Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 200Gi }
---
# RPC, only inside the cluster.
apiVersion: v1
kind: Service
metadata: { name: subtensor, namespace: mycelium-system }
spec:
  selector: { app.kubernetes.io/name: subtensor }
  ports:
    - { name: rpc, port: 9944 }
---
# Other nodes connect to port 30333 of the machine, also during the sync.
apiVersion: v1
kind: Service
metadata: { name: subtensor-peers, namespace: mycelium-system }
spec:
  type: NodePort
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: subtensor }
  ports:
    - { name: peers, port: 30333, nodePort: 30333 }
