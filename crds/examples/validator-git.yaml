# Runs a subnet's validator from its git repository, follows the default branch, and rolls back commits that fail.
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata:
  name: val-git
spec:
  hotkeySecretRef:
    name: val-git-hotkey
  wallet: {}
  source:
    repository: https://git.example/my-subnet.git
  updates: {}
  template:
    spec:
      containers:
        - name: validator
          # The image must contain git, so a `slim` one does not work.
          image: python:3.12
          command: [python, neurons/validator.py, --netuid, "$(NETUID)"]
