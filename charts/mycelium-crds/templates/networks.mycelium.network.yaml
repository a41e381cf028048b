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
        description: >-
          A Bittensor subnet on a specific chain, with the settings shared by its
          validators and miners.
        properties:
          spec:
            description: Desired state of the Network.
            properties:
              allowPrivateAddresses:
                default: false
                description: |-
                  Allow private and loopback axon addresses and short probe intervals, and trust the key that the chain reports
                  for timelocked weights. Intended for private networks. Default: false.
                type: boolean
              chain:
                default: {}
                description: "Endpoints and identity of the chain. Default: the chain that the gateway connects to."
                properties:
                  archiveEndpoints:
                    description: |-
                      Up to 8 WebSocket endpoints of archive nodes (`wss://` or `ws://`). Sidecars use them only for old blocks that
                      the subtensor nodes in `endpoints` have pruned. Default: none, so requests for old blocks fail.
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
                      Up to 8 WebSocket chain endpoints (`wss://` or `ws://`), in order of preference. Each pod connects to them
                      directly. Default: the gateway shared by all Networks (`gateway` in the chart values).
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
                      Expected genesis hash of the chain: `0x` followed by 64 hexadecimal digits. Validators and miners remain on
                      their current chain until an endpoint serves the subnet on a chain with this hash. Default: the genesis hash of
                      the first chain that the operator reads.
                    nullable: true
                    pattern: ^0x[0-9a-f]{64}$
                    type: string
                  subnetRegisteredAt:
                    description: |-
                      Block in which the subnet was registered. If the netuid is reassigned to a different subnet, validators and
                      miners stop submitting extrinsics until you set this field to the block shown in the `ChainSynced` condition.
                      Default: the registration block that the operator first observes.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              group:
                default:
                  timing: Lan
                  voters: 3
                description: Configures the validators' Raft group.
                properties:
                  abandon:
                    description: |-
                      Recovers from a permanent loss of quorum. Set it to the group ID in `status.group.clusterId`; the
                      `LeaderElected` condition shows the full command when it is needed. The validator with the most recent data
                      starts a new group from that data, and the others join it. Writes that reached only the lost validators are
                      lost. Ignored if the group has a leader or the ID does not match.

                      After you change `join`, this field also confirms that the validators may leave a group whose store is not
                      empty. Default: none.
                    maxLength: 64
                    nullable: true
                    type: string
                  addresses:
                    description: |-
                      Up to 64 addresses that the members in `external` use to reach this Network's Validators. Every Validator needs
                      an entry.
                    items:
                      description: A validator and the address that other clusters use to reach it.
                      properties:
                        address:
                          description: >-
                            Host and port that other clusters use to reach the validator's port 9101, for
                            example `store.example:9101`.
                          maxLength: 260
                          pattern: ^.+:[1-9][0-9]{0,4}$
                          type: string
                        hotkey:
                          description: >-
                            SS58 address of the validator's hotkey. A peer that presents a different hotkey
                            at this address is rejected.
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
                      Up to 32 validators run by other owners that are allowed to join this group. They can read every key in the
                      store. Default: none.

                      Example: `[{hotkey: 5FHneW46xGXgs5mUiveU4sbTyGBzmstUspZC92UhjJM694ty, address: "partner.example:9101"}]`
                    items:
                      description: A group member run by another owner.
                      properties:
                        address:
                          description: >-
                            Host and port that all members use to reach the validator's port 9101, for
                            example `partner.example:9101`.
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
                            Allow the validator to vote and become leader. A voter can corrupt the store, so enable this only for owners you
                            trust. Default: false, so the validator only replicates the data.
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
                      Makes the Validators join another owner's group. That group's founder controls membership, voting rights, tiers,
                      the minimum stake and the store's access rules. Default: the Validators form their own group.
                    nullable: true
                    properties:
                      id:
                        description: Group ID, from `status.group.clusterId` in the founder's Network.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                        type: string
                      validators:
                        description: |-
                          The founder's validators, copied from the founder's `group.addresses` (1 to 64 entries). These hotkeys are
                          trusted to sign the membership list.
                        items:
                          description: A validator and the address that other clusters use to reach it.
                          properties:
                            address:
                              description: >-
                                Host and port that other clusters use to reach the validator's port 9101, for
                                example `store.example:9101`.
                              maxLength: 260
                              pattern: ^.+:[1-9][0-9]{0,4}$
                              type: string
                            hotkey:
                              description: >-
                                SS58 address of the validator's hotkey. A peer that presents a different hotkey
                                at this address is rejected.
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
                      How long the group waits before replacing an unresponsive leader:

                      - `Lan`: 1 second, for validators in one cluster or region.
                      - `Wan`: 5 seconds, for validators in several regions.

                      You can change `Lan` to `Wan`, but not back. The change makes the store unavailable for a few seconds.
                      Default: `Lan`.
                    enum:
                    - Lan
                    - Wan
                    type: string
                    x-kubernetes-validations:
                    - message: "group.timing cannot be changed back to Lan: create a new Network with that value"
                      rule: self == oldSelf || self == 'Wan'
                  voters:
                    default: 3
                    description: "Number of voting members: 3, 5 or 7. The remaining validators are non-voting learners. Default: 3."
                    format: uint8
                    maximum: 255.0
                    minimum: 0.0
                    type: integer
                    x-kubernetes-validations:
                    - message: group.voters must be 3, 5 or 7
                      rule: self in [3, 5, 7]
                type: object
                x-kubernetes-validations:
                - message: "group.join and group.external are mutually exclusive: only the founder of a group lists members, so remove one of them"
                  rule: "!has(self.join) || !has(self.external) || size(self.external) == 0"
                - message: "a group with several owners needs longer timeouts: set group.timing to Wan"
                  rule: >-
                    self.timing == 'Wan' || (!has(self.join) && (!has(self.external) ||
                    size(self.external) == 0))
              local:
                description: "Deprecated: use `allowPrivateAddresses`. Private addresses are allowed if either field is true."
                nullable: true
                type: boolean
              minimumStake:
                default: "0"
                description: |-
                  Minimum stake weight, in alpha, that a validator needs to become ready, to use the store and to pass an axon
                  gate. It does not affect which weights the chain accepts. Default: 0.
                maximum: 18446744073.0
                minimum: 0.0
                nullable: false
                pattern: ^[0-9]{1,10}(\.[0-9]{1,9})?$
                x-kubernetes-int-or-string: true
              netuid:
                description: "Subnet ID, 0 to 65535. Cannot be changed: create a separate Network for each subnet."
                format: uint16
                maximum: 65535.0
                minimum: 0.0
                type: integer
                x-kubernetes-validations:
                - message: "netuid cannot be changed: create a new Network for another subnet"
                  rule: self == oldSelf
              rollout:
                description: >-
                  Controls how Network changes and sidecar upgrades are rolled out to validators
                  and miners.
                nullable: true
                properties:
                  minersAtOnce:
                    description: |-
                      Maximum number of miners that restart at the same time during a rollout. Each change is tested on one miner
                      first. Validators always restart one at a time. Default: 10 percent of the miners, but at least one.
                    format: uint32
                    maximum: 10000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  paused:
                    description: |-
                      Pause the rollout, so that Network changes and sidecar upgrades do not restart any pod. Edits to an individual
                      Validator or Miner are still applied. Default: false.
                    type: boolean
                type: object
              sidecar:
                default: {}
                description: Default sidecar settings. Each Validator or Miner can override them.
                properties:
                  caBundle:
                    description: |-
                      ConfigMap with PEM-encoded CA certificates that the sidecar trusts in addition to the public CAs. It must exist
                      in the namespace of each Validator or Miner. Default key: `ca.crt`.

                      Example: `{name: company-ca}`
                    nullable: true
                    properties:
                      key:
                        description: "Key in the Secret or ConfigMap. Default: see the parent field."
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
                      Environment variables for the sidecar, such as proxy settings. For options without a field here, use the
                      `MYCELIUM_…` variables listed by `mycelium-sidecar run --help`.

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
                    description: "Sidecar image. Default: the sidecar image configured in the operator."
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  imagePullPolicy:
                    description: "Image pull policy. Default: `Always` for the `latest` tag, otherwise `IfNotPresent`."
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    nullable: true
                    type: string
                  imagePullSecrets:
                    description: |-
                      Image pull secrets for `image`. They must exist in every namespace that contains this Network's Validators or
                      Miners.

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
                      Seconds between probes of each axon, or 0 to disable probing. The minimum is 60 unless the Network allows
                      private addresses. Default: 60.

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
                description: >-
                  Configures the validators' shared key-value store, including its size and
                  access rules.
                properties:
                  bindings:
                    description: "Up to 64 rules that grant permissions in addition to the built-in ones. Default: none."
                    items:
                      description: |-
                        Grants a role or hotkey access to key prefixes. An empty prefix matches all keys. `{hotkey}` and `{uid}` expand to
                        the caller's hotkey and UID. `{uid}` must be followed by a separator such as `/`, and keys under it are deleted when
                        the UID is reassigned to another hotkey.
                      properties:
                        read:
                          description: Up to 32 key prefixes that the caller can read.
                          items:
                            maxLength: 256
                            pattern: ^([^{}]|\{hotkey\}|\{uid\})*$
                            type: string
                          maxItems: 32
                          type: array
                        to:
                          description: |-
                            Role (`validator`, `miner` or `observer`), `own-validators` or SS58 hotkey address to grant access to. Higher
                            roles inherit the permissions: validators rank above miners, and miners above observers (all other callers).
                            `validator` includes every hotkey with a permit, while `own-validators` means only this Network's Validators.
                          pattern: ^(own-validators|owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$
                          type: string
                        write:
                          description: Up to 32 key prefixes that the caller can read and write.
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
                    description: |-
                      Up to 64 rules that deny read and write access to keys. Deny rules take precedence over bindings.
                      Default: none.
                    items:
                      description: Denies a role or hotkey access to key prefixes.
                      properties:
                        keys:
                          description: Up to 32 key prefixes to deny access to.
                          items:
                            maxLength: 256
                            pattern: ^([^{}]|\{hotkey\}|\{uid\})*$
                            type: string
                          maxItems: 32
                          minItems: 1
                          type: array
                        to:
                          description: |-
                            Role (`owner`, `validator`, `miner` or `observer`) or SS58 hotkey address to deny access to. The rule also
                            applies to all lower roles. A rule for `miner` also applies to other owners' validators, except on the prefixes
                            of a binding that names their hotkey.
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
                      Up to 64 quotas for roles or hotkeys. Default: 10000 keys, 4096 KiB and 1000 requests per second for validators;
                      100 keys, 64 KiB and 50 requests per second for miners and observers; unlimited for owners.
                    items:
                      description: Storage quota and rate limit for a role or hotkey.
                      properties:
                        keys:
                          description: "Maximum number of keys per caller. Default: the role's limit."
                          format: uint32
                          minimum: 0.0
                          nullable: true
                          type: integer
                        kibibytes:
                          description: "Maximum total size of keys and values per caller, in KiB. Default: the role's limit."
                          format: uint32
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requestsPerSecond:
                          description: "Maximum requests per second that a caller can send to each validator. Default: the role's limit."
                          format: uint32
                          minimum: 1.0
                          nullable: true
                          type: integer
                        to:
                          description: |-
                            Role (`owner`, `validator`, `miner` or `observer`) or SS58 hotkey address to limit. A hotkey's limits override
                            its role's limits.
                          pattern: ^(owner|validator|miner|observer|[1-9A-HJ-NP-Za-km-z]{47,48})$
                          type: string
                      required:
                      - to
                      type: object
                    maxItems: 64
                    type: array
                  owners:
                    description: "SS58 addresses of up to 16 hotkeys with read and write access to all keys. Default: none."
                    items:
                      pattern: ^[1-9A-HJ-NP-Za-km-z]{47,48}$
                      type: string
                    maxItems: 16
                    type: array
                  remote:
                    description: |-
                      Connects this Network's Miners to a store whose Validators run in another cluster. Default: the store hosted by
                      this Network's Validators.
                    nullable: true
                    properties:
                      forValidators:
                        description: "Also connect the Validators' containers to the remote store, instead of their own group's store. Default: false."
                        type: boolean
                      group:
                        description: Group ID, from the Network's `status.group.clusterId` in the other cluster.
                        maxLength: 253
                        minLength: 1
                        type: string
                      validators:
                        description: >-
                          Validators that host the store (1 to 64 entries). If one fails, the Miners try
                          the next.
                        items:
                          description: A validator and the address that other clusters use to reach it.
                          properties:
                            address:
                              description: >-
                                Host and port that other clusters use to reach the validator's port 9101, for
                                example `store.example:9101`.
                              maxLength: 260
                              pattern: ^.+:[1-9][0-9]{0,4}$
                              type: string
                            hotkey:
                              description: >-
                                SS58 address of the validator's hotkey. A peer that presents a different hotkey
                                at this address is rejected.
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
                      Number of blocks to retain a deregistered hotkey's keys and leases before deleting them. Keys under `shared/`
                      are not deleted. Default: 7200 (one day).
                    format: uint32
                    minimum: 1.0
                    nullable: true
                    type: integer
                  sizeMiB:
                    description: |-
                      Maximum total size of keys and values in MiB, 8 to 1024. Miners and other owners' validators can use up to half
                      of it combined. Above 64, each Validator's sidecar memory limit becomes 4 times this size and its volume 16
                      times this size, unless overridden by `sidecar.resources` or `storage.size`. Changing the memory limit triggers
                      a rolling restart of the validators. Delete keys before you reduce the size. Default: 64.
                    format: uint32
                    maximum: 1024.0
                    minimum: 8.0
                    nullable: true
                    type: integer
                  snapshots:
                    description: |-
                      Enables scheduled snapshots of the whole store. Each validator writes its own. Default: disabled.

                      Example: `{intervalSeconds: 3600, keep: 48}`
                    nullable: true
                    properties:
                      claim:
                        description: |-
                          Name of a PersistentVolumeClaim (PVC) for the snapshots, in the validators' namespace. All validators mount it,
                          so it must be `ReadWriteMany`. Changing it triggers a rolling restart of the validators. Default: each
                          validator's own volume.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      intervalSeconds:
                        default: 86400
                        description: "Seconds between snapshots, 60 to 2592000. Default: 86400 (one day)."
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
                      Name of a Secret with `tls.crt` and `tls.key` in the validators' namespace. Allows etcd clients to read the
                      store on port 9101 using a token from `mycelium-sidecar store token`. Changing the name triggers a rolling
                      restart of the validators; renewing the certificate does not. Default: tokens are not accepted.
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                type: object
              tiers:
                default: []
                description: |-
                  Up to 8 stake tiers that prioritise validators in leader elections. If the group's leader fails, a validator
                  from the tier with the highest weight takes over. Default: no tiers, so priority depends only on stake.
                items:
                  description: >-
                    A stake tier. Each validator is assigned to the highest-weighted tier whose
                    minimum stake it meets.
                  properties:
                    minimumStake:
                      description: Minimum stake weight of the tier, in alpha.
                      maximum: 18446744073.0
                      minimum: 0.0
                      nullable: false
                      pattern: ^[0-9]{1,10}(\.[0-9]{1,9})?$
                      x-kubernetes-int-or-string: true
                    name:
                      description: >-
                        Name of the tier, shown in each Validator's `status.group.tier` and by `kubectl
                        get validators -o wide`.
                      maxLength: 63
                      minLength: 1
                      type: string
                    weight:
                      description: >-
                        Election priority, 0 to 1000000. Validators in a tier with a higher weight
                        stand for election first.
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
                  Seconds that a sidecar uses cached chain data to verify validators before it checks for newer data, 1 to 86400.
                  If the chain is unreachable, cached data remains valid for one hour. Default: 60.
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
                    description: |-
                      Hash of the endpoints that validators and miners are using. The `EndpointsAccepted` condition shows whether they
                      match the spec.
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
                    description: Epoch length in blocks.
                    format: uint16
                    maximum: 65535.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              conditions:
                description: Current conditions. `Ready` reports the first problem to fix.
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
                  State of the validators' Raft group. Absent until a registered validator can
                  bootstrap the group.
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
                    description: Group ID.
                    type: string
                  hasKeys:
                    default: false
                    description: |-
                      Whether the replicated store contains any keys. A group with an empty store is replaced automatically if it
                      loses quorum.
                    type: boolean
                  joinedThrough:
                    description: The founder's validators, if this Network joined another owner's group.
                    items:
                      description: A validator and the address that other clusters use to reach it.
                      properties:
                        address:
                          description: >-
                            Host and port that other clusters use to reach the validator's port 9101, for
                            example `store.example:9101`.
                          maxLength: 260
                          pattern: ^.+:[1-9][0-9]{0,4}$
                          type: string
                        hotkey:
                          description: >-
                            SS58 address of the validator's hotkey. A peer that presents a different hotkey
                            at this address is rejected.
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
                    description: Time when the group lost its leader.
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
                          description: Replica index. Absent for replica 0.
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
                    description: IDs of the groups that this group replaced, oldest first.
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
                      description: A voting member of the group.
                      properties:
                        hotkey:
                          description: SS58 address of the validator's hotkey.
                          type: string
                        name:
                          description: "`namespace/name` of the Validator, even if it has been deleted."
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
