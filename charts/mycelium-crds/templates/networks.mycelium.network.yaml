# Generated from crds/src by `make generate`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: networks.mycelium.network
spec:
  group: mycelium.network
  names:
    categories:
    - bittensor
    kind: Network
    plural: networks
    shortNames:
    - mnet
    singular: network
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .spec.netuid
      name: Netuid
      type: integer
    - jsonPath: .status.chain.block
      name: Block
      type: integer
    - jsonPath: .status.chain.specVersion
      name: Spec
      type: integer
    - jsonPath: .status.validators
      name: Validators
      type: integer
    - jsonPath: .status.miners
      name: Miners
      type: integer
    - jsonPath: .status.group.leaderName
      name: Leader
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.chain.endpoint
      name: Endpoint
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A subnet of a chain, and the common settings of its validators and miners.
        properties:
          spec:
            description: Desired state of the Network.
            properties:
              allowPrivateAddresses:
                default: false
                description: |-
                  Accept private and loopback axon addresses, short probe intervals, and the chain's own key for timelocked weights. For
                  networks that are not on the internet. Default: false.
                type: boolean
              chain:
                default: {}
                description: "Endpoints and identity of the chain. Default: the chain of the gateway."
                properties:
                  archiveEndpoints:
                    description: |-
                      WebSocket endpoints of archive nodes (`wss://` or `ws://`), at most 8. The sidecars use them only for old
                      blocks, whose state the nodes of `endpoints` have discarded. Default: none, so requests for old blocks fail.
                    items:
                      maxLength: 512
                      minLength: 6
                      type: string
                    maxItems: 8
                    type: array
                    x-kubernetes-validations:
                    - message: "chain.archiveEndpoints contains an invalid endpoint: each endpoint must start with ws:// or wss://"
                      rule: >-
                        self.all(endpoint, endpoint.startsWith('ws://') ||
                        endpoint.startsWith('wss://'))
                  endpoints:
                    description: |-
                      WebSocket endpoints of the chain (`wss://` or `ws://`), at most 8, in order of preference. Each pod connects to them
                      by itself. Default: the gateway, which all Networks share (`gateway` in the chart).
                    items:
                      maxLength: 512
                      minLength: 6
                      type: string
                    maxItems: 8
                    type: array
                    x-kubernetes-validations:
                    - message: "chain.endpoints contains an invalid endpoint: each endpoint must start with ws:// or wss://"
                      rule: >-
                        self.all(endpoint, endpoint.startsWith('ws://') ||
                        endpoint.startsWith('wss://'))
                  genesisHash:
                    description: |-
                      Expected genesis hash of the chain: `0x` and 64 hexadecimal digits. The nodes stay on their chain until an endpoint
                      serves the subnet on a chain with this hash. Default: the genesis hash of the first chain that the operator reads.
                    nullable: true
                    pattern: ^0x[0-9a-f]{64}$
                    type: string
                  subnetRegisteredAt:
                    description: |-
                      Block in which the subnet was registered. If the chain gives the netuid to another subnet, the nodes submit nothing until
                      this field has the block that the condition `ChainSynced` names. Default: the first subnet that the operator reads.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              group:
                default:
                  timing: Lan
                  voters: 3
                description: Raft group of the validators.
                properties:
                  abandon:
                    description: |-
                      Id of a group that has lost its majority for good, as in `status.group.clusterId`. The validator with the newest data
                      starts a new group with this data, and the others join it. Changes that only the lost validators have are gone.
                      The condition `LeaderElected` shows the complete command when this is necessary. Ignored while the group has a leader, and
                      for all other ids. After a change of `join`, it lets the validators leave a group whose store has keys. Default: none.
                    maxLength: 64
                    nullable: true
                    type: string
                  addresses:
                    description: >-
                      Addresses at which the owners in `external` reach the Validators of this
                      Network, at most 64. Each Validator needs one.
                    items:
                      description: Validator with its address for other clusters.
                      properties:
                        address:
                          description: >-
                            Host and port at which other clusters reach port 9101 of the validator, such as
                            `store.example:9101`.
                          maxLength: 260
                          pattern: ^.+:[1-9][0-9]{0,4}$
                          type: string
                        hotkey:
                          description: SS58 address of the hotkey. All other hotkeys at this address are rejected.
                          pattern: ^[1-9A-HJ-NP-Za-km-z]{47,48}$
                          type: string
                      required:
                      - address
                      - hotkey
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - hotkey
                    x-kubernetes-list-type: map
                  external:
                    description: |-
                      Validators of other owners that may join this group, at most 32. Each of them can read all keys. Default: none.

                      Example: `[{hotkey: 5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty, address: "partner.example:9101"}]`
                    items:
                      description: Validator of another owner in the group.
                      properties:
                        address:
                          description: >-
                            Host and port at which all members reach port 9101 of the validator, such as
                            `partner.example:9101`.
                          maxLength: 260
                          pattern: ^.+:[1-9][0-9]{0,4}$
                          type: string
                        hotkey:
                          description: SS58 address of the hotkey.
                          pattern: ^[1-9A-HJ-NP-Za-km-z]{47,48}$
                          type: string
                        vote:
                          default: false
                          description: |-
                            Whether the validator may vote and lead. A voter can damage the store, so trust its owner. Default: false, so it only
                            receives the data.
                          type: boolean
                      required:
                      - address
                      - hotkey
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - hotkey
                    x-kubernetes-list-type: map
                  join:
                    description: |-
                      Group of another owner that the Validators join. Its founder decides on members, votes, tiers, minimum stake and the rules of
                      the store. Default: the Validators form their own group.
                    nullable: true
                    properties:
                      id:
                        description: "Id of the group: `status.group.clusterId` of the founder's Network."
                        maxLength: 63
                        minLength: 1
                        pattern: ^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                        type: string
                      validators:
                        description: "Validators of the founder, 1 to 64: its `group.addresses`. These hotkeys are trusted to sign the list of members."
                        items:
                          description: Validator with its address for other clusters.
                          properties:
                            address:
                              description: >-
                                Host and port at which other clusters reach port 9101 of the validator, such as
                                `store.example:9101`.
                              maxLength: 260
                              pattern: ^.+:[1-9][0-9]{0,4}$
                              type: string
                            hotkey:
                              description: SS58 address of the hotkey. All other hotkeys at this address are rejected.
                              pattern: ^[1-9A-HJ-NP-Za-km-z]{47,48}$
                              type: string
                          required:
                          - address
                          - hotkey
                          type: object
                        maxItems: 64
                        minItems: 1
                        type: array
                    required:
                    - id
                    - validators
                    type: object
                  timing:
                    default: Lan
                    description: |-
                      Time after which a silent leader is replaced:

                      - `Lan`: 1 second, for validators in one cluster or region.
                      - `Wan`: 5 seconds, for validators in several regions.

                      Can only be changed to `Wan`. The store is then unavailable for some seconds. Default: `Lan`.
                    enum:
                    - Lan
                    - Wan
                    type: string
                    x-kubernetes-validations:
                    - message: "group.timing cannot be changed back to Lan: create a new Network with that value"
                      rule: self == oldSelf || self == 'Wan'
                  voters:
                    default: 3
                    description: "Number of voters: 3, 5 or 7. The other validators are learners. Default: 3."
                    format: uint8
                    maximum: 255.0
                    minimum: 0.0
                    type: integer
                    x-kubernetes-validations:
                    - message: group.voters must be 3, 5 or 7
                      rule: self in [3, 5, 7]
                type: object
                x-kubernetes-validations:
                - message: "group has join and external: only the founder of a group lists members, so remove one of them"
                  rule: "!has(self.join) || !has(self.external) || size(self.external) == 0"
                - message: "a group with several owners needs more time for its messages: set group.timing to Wan"
                  rule: >-
                    self.timing == 'Wan' || (!has(self.join) && (!has(self.external) ||
                    size(self.external) == 0))
              local:
                description: "Deprecated: use `allowPrivateAddresses`. Private addresses are accepted if one of the two fields is true."
                nullable: true
                type: boolean
              minimumStake:
                default: "0"
                description: "Minimum stake weight of an accepted validator, in alpha. Default: 0."
                maximum: 18446744073.0
                minimum: 0.0
                nullable: false
                pattern: ^[0-9]{1,10}(\.[0-9]{1,9})?$
                x-kubernetes-int-or-string: true
              netuid:
                description: "Id of the subnet, 0 to 65535. Cannot be changed: create a new Network for another subnet."
                format: uint16
                maximum: 65535.0
                minimum: 0.0
                type: integer
                x-kubernetes-validations:
                - message: "netuid cannot be changed: create a new Network for another subnet"
                  rule: self == oldSelf
              rollout:
                description: >-
                  How fast changes of the Network, and new versions of the sidecar, reach the
                  nodes.
                nullable: true
                properties:
                  minersAtOnce:
                    description: |-
                      Number of miners that a change takes down at the same time. One miner tries each change first. Validators always restart one after the other. Default: 10 percent
                      of the miners, but at least one.
                    format: uint32
                    maximum: 10000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  paused:
                    description: |-
                      Stop the rollout: no pod restarts because of a change of the Network or a new version of the sidecar. Changes of a
                      single Validator or Miner still apply. Default: false.
                    type: boolean
                type: object
              sidecar:
                default: {}
                description: Default settings of the sidecars. A Validator or Miner can override them.
                properties:
                  caBundle:
                    description: |-
                      ConfigMap with certificates of your own authorities in PEM format, which the sidecar accepts in addition to the
                      public ones. The ConfigMap must be in the namespace of the node. Default key: `ca.crt`.

                      Example: `{name: company-ca}`
                    nullable: true
                    properties:
                      key:
                        description: "Key in the Secret or ConfigMap. Default: see the field with this reference."
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      name:
                        description: Name of the Secret or ConfigMap.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  env:
                    description: |-
                      Environment variables of the sidecar, such as those of a proxy. The variables `MYCELIUM_…` of
                      `mycelium-sidecar run --help` set options that have no field here.

                      Example: `[{name: HTTPS_PROXY, value: "http://proxy.example:3128"}]`
                    items:
                      description: EnvVar represents an environment variable present in a Container.
                      properties:
                        name:
                          description: Name of the environment variable. Must be a C_IDENTIFIER.
                          type: string
                        value:
                          description: "Variable references $(VAR_NAME) are expanded using the previously defined environment variables in the container and any service environment variables. If a variable cannot be resolved, the reference in the input string will be unchanged. Double $$ are reduced to a single $, which allows for escaping the $(VAR_NAME) syntax: i.e. \"$$(VAR_NAME)\" will produce the string literal \"$(VAR_NAME)\". Escaped references will never be expanded, regardless of whether the variable exists or not. Defaults to \"\"."
                          type: string
                        valueFrom:
                          description: >-
                            Source for the environment variable's value. Cannot be used if value is not
                            empty.
                          properties:
                            configMapKeyRef:
                              description: Selects a key of a ConfigMap.
                              properties:
                                key:
                                  description: The key to select.
                                  type: string
                                name:
                                  description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                                  type: string
                                optional:
                                  description: Specify whether the ConfigMap or its key must be defined
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                            fieldRef:
                              description: "Selects a field of the pod: supports metadata.name, metadata.namespace, `metadata.labels['<KEY>']`, `metadata.annotations['<KEY>']`, spec.nodeName, spec.serviceAccountName, status.hostIP, status.podIP, status.podIPs."
                              properties:
                                apiVersion:
                                  description: Version of the schema the FieldPath is written in terms of, defaults to "v1".
                                  type: string
                                fieldPath:
                                  description: Path of the field to select in the specified API version.
                                  type: string
                              required:
                              - fieldPath
                              type: object
                            resourceFieldRef:
                              description: "Selects a resource of the container: only resources limits and requests (limits.cpu, limits.memory, limits.ephemeral-storage, requests.cpu, requests.memory and requests.ephemeral-storage) are currently supported."
                              properties:
                                containerName:
                                  description: "Container name: required for volumes, optional for env vars"
                                  type: string
                                divisor:
                                  description: Specifies the output format of the exposed resources, defaults to "1"
                                  nullable: true
                                  x-kubernetes-int-or-string: true
                                resource:
                                  description: "Required: resource to select"
                                  type: string
                              required:
                              - resource
                              type: object
                            secretKeyRef:
                              description: Selects a key of a secret in the pod's namespace
                              properties:
                                key:
                                  description: The key of the secret to select from.  Must be a valid secret key.
                                  type: string
                                name:
                                  description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                                  type: string
                                optional:
                                  description: Specify whether the Secret or its key must be defined
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                          type: object
                      required:
                      - name
                      type: object
                    maxItems: 64
                    type: array
                  image:
                    description: "Image of the sidecar. Default: the operator's default image."
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  imagePullPolicy:
                    description: When the kubelet pulls an image.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    nullable: true
                    type: string
                  imagePullSecrets:
                    description: |-
                      Secrets with the credentials of the registry of `image`. Each Secret must be in the namespaces of the nodes.

                      Example: `[{name: registry-credentials}]`
                    items:
                      description: >-
                        LocalObjectReference contains enough information to let you locate the
                        referenced object inside the same namespace.
                      properties:
                        name:
                          description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 16
                    type: array
                  otlpEndpoint:
                    description: |-
                      OTLP collector (gRPC) for traces. Default: no traces.

                      Example: `http://collector.monitoring:4317`
                    maxLength: 512
                    minLength: 8
                    nullable: true
                    pattern: ^https?://.+
                    type: string
                  probeIntervalSeconds:
                    description: |-
                      Seconds between two probes of the same axon. 0 turns the probes off. Minimum 60, unless the Network allows private
                      addresses. Default: 60.

                      Example: `300`
                    format: uint32
                    maximum: 86400.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  resources:
                    description: |-
                      Resource requests and limits of the sidecar. Default: requests of 50m CPU and 64Mi memory, and a limit of 256Mi
                      memory.
                    nullable: true
                    properties:
                      claims:
                        description: |-
                          Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                          This is an alpha field and requires enabling the DynamicResourceAllocation feature gate.

                          This field is immutable. It can only be set for containers.
                        items:
                          description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                          properties:
                            name:
                              description: >-
                                Name must match the name of one entry in pod.spec.resourceClaims of the Pod
                                where this field is used. It makes that resource available inside a container.
                              type: string
                            request:
                              description: >-
                                Request is the name chosen for a request in the referenced claim. If empty,
                                everything from the claim is made available, otherwise only the result of this
                                request.
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      limits:
                        additionalProperties:
                          description: |-
                            Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                            The serialization format is:

                            ``` <quantity>        ::= <signedNumber><suffix>

                            	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                            <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                            	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                            <decimalSI>       ::= m | "" | k | M | G | T | P | E

                            	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                            <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                            No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                            When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                            Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                            - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                            The sign will be omitted unless the number is negative.

                            Examples:

                            - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                            Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                            Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                            This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                          x-kubernetes-int-or-string: true
                        description: "Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                        type: object
                      requests:
                        additionalProperties:
                          description: |-
                            Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                            The serialization format is:

                            ``` <quantity>        ::= <signedNumber><suffix>

                            	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                            <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                            	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                            <decimalSI>       ::= m | "" | k | M | G | T | P | E

                            	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                            <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                            No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                            When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                            Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                            - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                            The sign will be omitted unless the number is negative.

                            Examples:

                            - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                            Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                            Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                            This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                          x-kubernetes-int-or-string: true
                        description: "Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                        type: object
                    type: object
                type: object
              store:
                description: Access to the keys of the validators' store.
                properties:
                  bindings:
                    description: "Additional rights, at most 64. Default: none."
                    items:
                      description: |-
                        Rights of a role or a hotkey. A prefix is the start of a key: `{hotkey}` and `{uid}` stand for the caller, and the empty prefix
                        means all keys. `{uid}` needs a separator after it, such as `/`. Its keys are deleted when the UID gets another hotkey.
                      properties:
                        read:
                          description: Prefixes of the keys that the callers may read, at most 32.
                          items:
                            maxLength: 256
                            pattern: ^([^{}]|\{hotkey\}|\{uid\})*$
                            type: string
                          maxItems: 32
                          type: array
                        to:
                          description: |-
                            Role (`validator`, `miner` or `observer`) or SS58 address of a hotkey. The roles above a role get the same rights. Validators
                            are above miners, and miners above observers, which are all other callers. `validator` includes those of other owners.
                          pattern: ^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$
                          type: string
                        write:
                          description: Prefixes of the keys that the callers may read and change, at most 32.
                          items:
                            maxLength: 256
                            pattern: ^([^{}]|\{hotkey\}|\{uid\})*$
                            type: string
                          maxItems: 32
                          type: array
                      required:
                      - to
                      type: object
                    maxItems: 64
                    type: array
                  deny:
                    description: "Keys that some callers can neither read nor change, at most 64. A denial wins over all rights. Default: none."
                    items:
                      description: Keys that a role or a hotkey cannot use.
                      properties:
                        keys:
                          description: Prefixes of the keys, at most 32.
                          items:
                            maxLength: 256
                            pattern: ^([^{}]|\{hotkey\}|\{uid\})*$
                            type: string
                          maxItems: 32
                          minItems: 1
                          type: array
                        to:
                          description: >-
                            Role (`owner`, `validator`, `miner` or `observer`) or SS58 address of a hotkey.
                            The roles below a role lose the same rights.
                          pattern: ^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$
                          type: string
                      required:
                      - keys
                      - to
                      type: object
                    maxItems: 64
                    type: array
                  limits:
                    description: |-
                      Limits of roles or hotkeys, at most 64. Default: 10000 keys with 4096 KiB and 1000 requests per second for validators,
                      and 100 keys with 64 KiB and 50 requests per second for miners and observers. Owners have no limits.
                    items:
                      description: How much a caller may store, and how often it may send requests.
                      properties:
                        keys:
                          description: "Maximum number of keys of each caller. Default: the limit of the role."
                          format: uint32
                          minimum: 0.0
                          nullable: true
                          type: integer
                        kibibytes:
                          description: "Maximum size of the keys and values of each caller, in KiB. Default: the limit of the role."
                          format: uint32
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requestsPerSecond:
                          description: "Maximum number of requests per second of each caller to each validator. Default: the limit of the role."
                          format: uint32
                          minimum: 1.0
                          nullable: true
                          type: integer
                        to:
                          description: >-
                            Role (`owner`, `validator`, `miner` or `observer`) or SS58 address of a hotkey.
                            Limits of a hotkey win over those of its role.
                          pattern: ^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$
                          type: string
                      required:
                      - to
                      type: object
                    maxItems: 64
                    type: array
                  owners:
                    description: "SS58 addresses of hotkeys that may read and change all keys, at most 16. Default: none."
                    items:
                      pattern: ^[1-9A-HJ-NP-Za-km-z]{47,48}$
                      type: string
                    maxItems: 16
                    type: array
                  remote:
                    description: |-
                      Store that the Miners of this Network use, for a cluster without the Validators of this store. Default: the store of the
                      Network's own Validators.
                    nullable: true
                    properties:
                      forValidators:
                        description: "Whether the containers of the Validators use this store too, instead of that of their own group. Default: false."
                        type: boolean
                      group:
                        description: "Id of the group: `status.group.clusterId` of the Network in the other cluster."
                        maxLength: 253
                        minLength: 1
                        type: string
                      validators:
                        description: >-
                          Validators of the group, 1 to 64. If one of them fails, the Miners use the next
                          one.
                        items:
                          description: Validator with its address for other clusters.
                          properties:
                            address:
                              description: >-
                                Host and port at which other clusters reach port 9101 of the validator, such as
                                `store.example:9101`.
                              maxLength: 260
                              pattern: ^.+:[1-9][0-9]{0,4}$
                              type: string
                            hotkey:
                              description: SS58 address of the hotkey. All other hotkeys at this address are rejected.
                              pattern: ^[1-9A-HJ-NP-Za-km-z]{47,48}$
                              type: string
                          required:
                          - address
                          - hotkey
                          type: object
                        maxItems: 64
                        minItems: 1
                        type: array
                    required:
                    - group
                    - validators
                    type: object
                  retentionBlocks:
                    description: |-
                      Number of blocks after which the keys and leases of a deregistered hotkey are deleted. Keys in `shared/` stay. Default: 7200,
                      which is one day.
                    format: uint32
                    minimum: 1.0
                    nullable: true
                    type: integer
                  sizeMiB:
                    description: |-
                      Size of all keys and values in MiB, 8 to 1024. Miners and validators of other owners can use half of it together. Above 64,
                      the sidecars of Validators get 4 times this size as their memory limit, and volumes of 16 times this size, unless
                      `sidecar.resources` or `storage.size` has another value. A new memory limit restarts the validators one after the other.
                      Delete keys before you lower the size. Default: 64.
                    format: uint32
                    maximum: 1024.0
                    minimum: 8.0
                    nullable: true
                    type: integer
                  snapshots:
                    description: |-
                      Snapshots of all keys, which each validator writes on a schedule. Default: none.

                      Example: `{intervalSeconds: 3600, keep: 48}`
                    nullable: true
                    properties:
                      claim:
                        description: |-
                          Volume claim for the snapshots, in the namespace of the validators. It needs the access mode `ReadWriteMany`, because
                          all validators mount it. A change restarts the validators one after the other. Default: the volume of each validator.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      intervalSeconds:
                        default: 86400
                        description: "Seconds between two snapshots, 60 to 2592000. Default: 86400, which is one day."
                        format: uint32
                        maximum: 2592000.0
                        minimum: 60.0
                        type: integer
                      keep:
                        default: 7
                        description: "Number of snapshots that each validator keeps, 1 to 1000. Default: 7."
                        format: uint32
                        maximum: 1000.0
                        minimum: 1.0
                        type: integer
                    type: object
                  tlsSecret:
                    description: |-
                      Secret with `tls.crt` and `tls.key`, in the namespace of the validators. With this certificate, etcd clients can read the
                      store on port 9101 with a token of `mycelium-sidecar store token`. Another name restarts the validators one after the other,
                      and a renewed certificate does not. Default: tokens are not accepted.
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                type: object
              tiers:
                default: []
                description: |-
                  Stake tiers of the validators, at most 8. If the leader of the group fails, a validator of the tier with the
                  highest weight takes over. Default: no tiers, so only the stake counts.
                items:
                  description: >-
                    A stake tier. A validator belongs to the tier with the highest weight whose
                    minimum stake it reaches.
                  properties:
                    minimumStake:
                      description: Minimum stake weight of the tier, in alpha.
                      maximum: 18446744073.0
                      minimum: 0.0
                      nullable: false
                      pattern: ^[0-9]{1,10}(\.[0-9]{1,9})?$
                      x-kubernetes-int-or-string: true
                    name:
                      description: Name of the tier, shown in status and logs.
                      maxLength: 63
                      minLength: 1
                      type: string
                    weight:
                      description: >-
                        Election weight, 0 to 1000000. Validators of a tier with a higher weight
                        campaign for leadership first.
                      format: uint32
                      maximum: 1000000.0
                      minimum: 0.0
                      type: integer
                  required:
                  - minimumStake
                  - name
                  - weight
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              verificationTtlSeconds:
                default: 60
                description: |-
                  Age in seconds at which a sidecar checks for newer chain data before it verifies a validator, 1 to 86400. While the
                  chain cannot be read, the last data stays valid for one hour. Default: 60.
                format: uint32
                maximum: 86400.0
                minimum: 1.0
                type: integer
            required:
            - netuid
            type: object
          status:
            description: Observed state of the Network.
            nullable: true
            properties:
              chain:
                description: State of the chain.
                nullable: true
                properties:
                  block:
                    description: Block of the newest metagraph. Updated at least once per tempo.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  endpoint:
                    description: WebSocket endpoint in use.
                    nullable: true
                    type: string
                  endpointsHash:
                    description: >-
                      Hash of the endpoints that the nodes use. The condition `EndpointsAccepted`
                      shows whether they are those of the spec.
                    nullable: true
                    type: string
                  genesisHash:
                    description: Genesis hash of the chain that the Network uses.
                    nullable: true
                    type: string
                  neurons:
                    description: Number of neurons on the subnet.
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  specVersion:
                    description: Spec version of the chain's runtime.
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  subnetRegisteredAt:
                    description: Block in which the subnet of this Network was registered.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tempo:
                    description: Number of blocks between two epochs.
                    format: uint16
                    maximum: 65535.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              conditions:
                description: Conditions of the Network. `Ready` gives the first problem to fix.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              group:
                description: >-
                  Raft group of the validators. Absent until a registered validator can bootstrap
                  the group.
                nullable: true
                properties:
                  bootstrapMember:
                    default: ""
                    description: SS58 address of the hotkey that may bootstrap the group.
                    type: string
                  bootstrapped:
                    default: false
                    description: >-
                      Whether the group has been bootstrapped. After that, validators can only join
                      the group.
                    type: boolean
                  clusterId:
                    description: Id of the group.
                    type: string
                  founded:
                    description: "Deprecated: use `bootstrapped`."
                    nullable: true
                    type: boolean
                  founder:
                    description: "Deprecated: use `bootstrapMember`."
                    nullable: true
                    type: string
                  hasKeys:
                    default: false
                    description: >-
                      Whether the replicated store contains keys. A group without keys is replaced
                      without a question if it loses its majority.
                    type: boolean
                  joinedThrough:
                    description: Validators of the founder, if the group is that of another owner.
                    items:
                      description: Validator with its address for other clusters.
                      properties:
                        address:
                          description: >-
                            Host and port at which other clusters reach port 9101 of the validator, such as
                            `store.example:9101`.
                          maxLength: 260
                          pattern: ^.+:[1-9][0-9]{0,4}$
                          type: string
                        hotkey:
                          description: SS58 address of the hotkey. All other hotkeys at this address are rejected.
                          pattern: ^[1-9A-HJ-NP-Za-km-z]{47,48}$
                          type: string
                      required:
                      - address
                      - hotkey
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                  leader:
                    description: SS58 address of the leader's hotkey.
                    nullable: true
                    type: string
                  leaderName:
                    description: "`namespace/name` of the leader, if the leader is a Validator of this cluster."
                    nullable: true
                    type: string
                  leaderlessSince:
                    description: Time since which the group has had no leader.
                    format: date-time
                    nullable: true
                    type: string
                  members:
                    description: Validators that may join the group.
                    items:
                      description: A validator that may join the group.
                      properties:
                        address:
                          description: "`host:port` at which the other validators reach this validator's sidecar."
                          type: string
                        hotkey:
                          description: SS58 address of the validator's hotkey.
                          type: string
                        name:
                          description: "`namespace/name` of the Validator."
                          type: string
                        replica:
                          description: Number of the replica. Absent for replica 0.
                          format: uint8
                          maximum: 255.0
                          minimum: 0.0
                          nullable: true
                          type: integer
                      required:
                      - address
                      - hotkey
                      - name
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                  previous:
                    description: Ids of the groups that this one replaces, oldest first.
                    items:
                      type: string
                    type: array
                  term:
                    default: 0
                    description: Raft term of the group.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  voters:
                    description: The last known voters.
                    items:
                      description: A voter of the group.
                      properties:
                        hotkey:
                          description: SS58 address of the validator's hotkey.
                          type: string
                        name:
                          description: "`namespace/name` of the Validator, also if it was deleted."
                          nullable: true
                          type: string
                      required:
                      - hotkey
                      type: object
                    type: array
                    x-kubernetes-list-map-keys:
                    - hotkey
                    x-kubernetes-list-type: map
                required:
                - clusterId
                type: object
              miners:
                default: 0
                description: Number of Miners in this Network.
                format: uint32
                minimum: 0.0
                type: integer
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              validators:
                default: 0
                description: Number of Validators in this Network.
                format: uint32
                minimum: 0.0
                type: integer
            type: object
        required:
        - spec
        title: Network
        type: object
        x-kubernetes-validations:
        - message: "metadata.name contains a dot: use letters, digits and dashes"
          rule: "!self.metadata.name.contains('.')"
        - message: "metadata.name is too long: use at most 54 characters"
          rule: size(self.metadata.name) <= 54
    served: true
    storage: true
    subresources:
      status: {}
