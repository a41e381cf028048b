apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: data-validator-a
  spec: {}
- apiVersion: mycelium.network/v1alpha1
  kind: Validator
  metadata:
    name: a
    namespace: default
  spec:
    sidecar:
      image: sidecar
    state:
      path: /data
    suspend: true
    template:
      spec:
        containers:
        - name: main
          image: subnet:1
