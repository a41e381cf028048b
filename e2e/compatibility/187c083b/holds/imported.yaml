apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: validator-first-volumes
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: "256Mi"
- apiVersion: mycelium.network/v1alpha1
  kind: Validator
  metadata:
    name: first
  spec:
    hotkeySecretRef:
      name: hotkey
    networkRef:
      name: default
    state:
      path: /scores
      size: "256Mi"
    template:
      spec:
        containers:
        - name: main
          image: localhost/mycelium/example:dev
          args:
          - "-c"
          - "\nimport contextlib, http.client, os, socket, time\nwith open(\"/scores/starts\", \"a\") as starts:\n    starts.write(\"x\")\nwhile True:\n    with contextlib.suppress(OSError, http.client.HTTPException):\n        connection = http.client.HTTPConnection(\"sidecar\")\n        connection.sock = socket.socket(socket.AF_UNIX)\n        connection.sock.connect(os.environ[\"MYCELIUM_SOCKET\"])\n        connection.request(\"POST\", \"/v1/weights\", '{\"uids\": [3], \"weights\": [1]}', {\"Content-Type\": \"application/json\"})\n        print(connection.getresponse().status, flush=True)\n    time.sleep(5)\n"
          volumeMounts:
          - name: volumes
            mountPath: /root/.bittensor/miners
            subPath: main+root+.bittensor+miners
          - name: first-start
            mountPath: /var/run/first-start
            readOnly: true
        terminationGracePeriodSeconds: 1
        volumes:
        - name: volumes
          persistentVolumeClaim:
            claimName: validator-first-volumes
        - name: first-start
          configMap:
            name: validator-first-state-restored
    wallet:
      name: default
      hotkey: default
      path: "~/.bittensor/wallets"
    watchdog:
      restartBeforeCutoff: true
