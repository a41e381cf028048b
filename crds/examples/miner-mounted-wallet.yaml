# A miner that needs direct access to its hotkey and starts containers through the host's Docker socket. Run it on a dedicated
# Kubernetes node.
apiVersion: mycelium.network/v1alpha1
kind: Miner
metadata:
  name: miner-3
spec:
  hotkeySecretRef:
    name: miner-3-hotkey
  wallet:
    mode: Mounted
    name: miner
    hotkey: default
    path: /app/wallets
  state:
    path: /app/data
    size: 10Gi
  allowHostAccess: true
  axon:
    exposure: HostPort
  template:
    spec:
      nodeSelector:
        kubernetes.io/hostname: miner-3
      containers:
        - name: miner
          image: registry.example.com/my-subnet/miner:1.4.2
          volumeMounts:
            - name: docker
              mountPath: /var/run/docker.sock
      volumes:
        - name: docker
          hostPath:
            path: /var/run/docker.sock
            type: Socket
