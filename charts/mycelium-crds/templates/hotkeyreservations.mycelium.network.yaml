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
          Reserves a hotkey for one Validator or Miner, so that no second process signs
          with the hotkey on a subnet. The operator creates and deletes these objects.
        properties:
          spec:
            description: |-
              Reservation of a hotkey for one Validator or Miner.

              The name is a hash of genesis hash, netuid and hotkey. If two resources use the same hotkey, only one of them can
              create the object, because creating an object is atomic.
            properties:
              genesisHash:
                description: Genesis hash of the chain.
                type: string
              holder:
                description: The Validator or Miner that may run the hotkey.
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
                      Kubernetes uid of the resource. A resource that is deleted and created again
                      has a new uid.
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
                description: |-
                  Id of the subnet on which the holder may run the hotkey. Absent in a reservation of an earlier release, whose
                  holder alone signs with the hotkey.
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
