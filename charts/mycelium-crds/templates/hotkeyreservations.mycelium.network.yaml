# Generated from crds/src by `make generate`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: hotkeyreservations.mycelium.network
spec:
  group: mycelium.network
  names:
    categories:
    - bittensor
    kind: HotkeyReservation
    plural: hotkeyreservations
    shortNames:
    - hkr
    singular: hotkeyreservation
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.hotkey
      name: Hotkey
      type: string
    - jsonPath: .spec.netuid
      name: Netuid
      type: integer
    - jsonPath: .spec.holder.kind
      name: Kind
      type: string
    - jsonPath: .spec.holder.namespace
      name: Namespace
      type: string
    - jsonPath: .spec.holder.name
      name: Name
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          Reserves a hotkey for one Validator or Miner, to prevent two processes from
          signing with it on the same subnet. The operator creates and deletes these objects.
        properties:
          spec:
            description: |-
              Reservation of a hotkey for one Validator or Miner.

              The object's name is a hash of the genesis hash, netuid and hotkey. Object creation is atomic, so only one resource
              can reserve a hotkey on a subnet.
            properties:
              genesisHash:
                description: Genesis hash of the chain.
                type: string
              holder:
                description: The Validator or Miner that is allowed to use the hotkey.
                properties:
                  kind:
                    description: "Kind of the resource: `Validator` or `Miner`."
                    type: string
                  name:
                    description: Name of the resource.
                    type: string
                  namespace:
                    description: Namespace of the resource.
                    type: string
                  uid:
                    description: >-
                      Kubernetes UID of the resource. It changes if the resource is deleted and
                      recreated.
                    type: string
                required:
                - kind
                - name
                - namespace
                - uid
                type: object
              hotkey:
                description: SS58 address of the hotkey.
                type: string
              netuid:
                description: >-
                  ID of the subnet on which the holder may use the hotkey. A reservation without
                  it has no effect, and is deleted when the holder's pod is replaced.
                format: uint16
                maximum: 65535.0
                minimum: 0.0
                nullable: true
                type: integer
            required:
            - genesisHash
            - holder
            - hotkey
            type: object
            x-kubernetes-validations:
            - message: "a HotkeyReservation cannot be changed: delete the Validator or Miner in spec.holder to free the hotkey"
              rule: self == oldSelf
        required:
        - spec
        title: HotkeyReservation
        type: object
    served: true
    storage: true
