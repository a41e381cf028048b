apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-1
spec:
  hotkeySecretRef:
    name: val-1-hotkey
  storage:
    size: 2Gi
  watchdog:
    restartBeforeCutoff: true
  template:
    spec:
      containers:
        - name: validator
          image: registry.example.com/my-subnet/validator:1.4.2
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
