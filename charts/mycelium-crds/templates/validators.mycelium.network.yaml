# Generated from crds/src by `make generate`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: validators.mycelium.network
spec:
  group: mycelium.network
  names:
    categories:
    - bittensor
    kind: Validator
    plural: validators
    shortNames:
    - val
    singular: validator
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.netuid
      name: Netuid
      type: integer
    - jsonPath: .status.neuron.uid
      name: UID
      type: integer
    - jsonPath: .status.neuron.stake
      name: Stake
      type: string
    - jsonPath: .status.neuron.validatorPermit
      name: Permit
      type: boolean
    - jsonPath: .status.neuron.vtrust
      name: VTrust
      type: string
    - jsonPath: .status.neuron.lastWeightsTime
      name: Weights-Age
      type: date
    - jsonPath: .status.group.sharedRole
      name: Role
      type: string
    - jsonPath: .status.neuron.axon.endpoint
      name: Axon
      type: string
    - jsonPath: .status.pod.pending
      name: Pending
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Signing")].status
      name: Signs
      priority: 1
      type: string
    - jsonPath: .status.wallet.mode
      name: Wallet
      priority: 1
      type: string
    - jsonPath: .status.checkpoint.time
      name: Checkpoint
      priority: 1
      type: date
    - jsonPath: .spec.networkRef.name
      name: Network
      priority: 1
      type: string
    - jsonPath: .status.hotkey
      name: Hotkey
      priority: 1
      type: string
    - jsonPath: .status.group.tier
      name: Tier
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="UpToDate")].message
      name: Update
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A Bittensor validator on one subnet. The operator runs it as one pod with one
          hotkey, plus optional standbys.
        properties:
          spec:
            description: Desired state of the Validator.
            properties:
              allowHostAccess:
                description: |-
                  Allow `template` to use privileged containers, capabilities such as `SYS_ADMIN`, host paths such as the Docker
                  socket, `hostPID` or `shareProcessNamespace`. Such a container can read the hotkey of every pod on its
                  Kubernetes node, so use `signer.remote` or a dedicated Kubernetes node. Default: false.
                type: boolean
              axon:
                default:
                  exposure: None
                  port: 8091
                description: "Configures the axon port and how it is exposed to peers. Default: exposure `None` and port 8091."
                properties:
                  address:
                    description: |-
                      IP address that peers connect to. Set it behind a NAT router, with `Static` exposure, or for a load balancer
                      that reports only a hostname. If `publish` is false, it overrides the address that your code publishes through
                      `wallet`, unless the exposure is `Static` or `LoadBalancer`.
                    maxLength: 45
                    minLength: 2
                    nullable: true
                    type: string
                  drainSeconds:
                    description: |-
                      Seconds that a miner's in-flight requests are given to finish before the container receives SIGTERM, 0 to 3600.
                      This time is added to the pod's termination grace period. Default: 30.
                    format: uint32
                    maximum: 3600.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  exposure:
                    description: |-
                      How peers reach the axon:

                      - `None`: the axon is not exposed.
                      - `ClusterIP`: through a Service, from inside the cluster only.
                      - `NodePort`: on a port of every Kubernetes node.
                      - `HostPort`: on a port of the Kubernetes node that runs the pod.
                      - `LoadBalancer`: through your cloud provider's load balancer.
                      - `Static`: at `address`. You are responsible for routing that address to the pod.
                    enum:
                    - None
                    - ClusterIP
                    - NodePort
                    - HostPort
                    - LoadBalancer
                    - Static
                    type: string
                  externalPort:
                    description: |-
                      Port that peers connect to, when a router forwards it to a different port. This changes the published port but
                      does not open one. Default: the NodePort, or `port`.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  gate:
                    description: |-
                      Enables the axon gate: the sidecar verifies incoming requests and forwards only the verified ones to your
                      container. Default: your container receives all requests.

                      Example: `{}`
                    nullable: true
                    properties:
                      maxBodyMiB:
                        description: |-
                          Maximum request body size in MiB, 1 to 256. The sidecar's default memory limit increases by 16 times this value.
                          Default: 8.
                        format: uint32
                        maximum: 256.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      port:
                        default: 9103
                        description: "Pod port that the gate listens on. Peers still connect to `axon.port`. Default: 9103."
                        format: int32
                        maximum: 65535.0
                        minimum: 1024.0
                        type: integer
                      schemes:
                        description: |-
                          Request signing schemes that the gate accepts:

                          - `Btauth`: the Bittensor SDK's `btauth/1`.
                          - `FiberPlain`: unencrypted Fiber requests.
                          - `FiberEncrypted`: Fiber requests with an encrypted body.
                          - `Dendrite`: `Dendrite` requests from Bittensor SDK 9 and 10.
                          - `Epistula`: requests with Epistula headers.

                          If a signature is valid in both Fiber schemes, the scheme listed first is used. Default: the first three in this
                          order, or all five if `wallet` is set.
                        items:
                          description: A request signing scheme.
                          enum:
                          - Btauth
                          - FiberPlain
                          - FiberEncrypted
                          - Dendrite
                          - Epistula
                          type: string
                        maxItems: 5
                        minItems: 1
                        nullable: true
                        type: array
                      upstreamPort:
                        description: "Container port that the gate forwards verified requests to. Bind it to 127.0.0.1 only. Default: `axon.port`."
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                    type: object
                    x-kubernetes-validations:
                    - message: "axon.gate.upstreamPort must differ from the gate's own port: set it to your container's port"
                      rule: "!has(self.upstreamPort) || self.upstreamPort != self.port"
                  loadBalancerClass:
                    description: |-
                      Load balancer class of the axon's Service. Kubernetes does not allow changing it in place, so switch `exposure`
                      to `ClusterIP` first. Default: the cloud provider's load balancer.
                    maxLength: 317
                    minLength: 1
                    nullable: true
                    type: string
                  nodePort:
                    description: "Port to open on every Kubernetes node. Requires `exposure: NodePort`. Default: Kubernetes chooses a free port."
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  port:
                    default: 8091
                    description: "Port that your container serves the axon on and that peers connect to, 1 to 65535. Default: 8091."
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  publish:
                    description: |-
                      Publish the axon's address on chain, and update it whenever it changes. The address comes from `address`, the
                      load balancer, or the Kubernetes node that runs the pod. Default: false.
                    type: boolean
                  serviceAnnotations:
                    additionalProperties:
                      type: string
                    description: |-
                      Annotations to add to the axon's Service, for example to assign a static IP address to a load balancer.
                      Default: none.

                      Example: `{service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing}`
                    type: object
                required:
                - exposure
                type: object
                x-kubernetes-validations:
                - message: "axon.address is required with axon.exposure Static: set the IP address that peers connect to"
                  rule: self.exposure != 'Static' || has(self.address)
                - message: "axon.address and axon.externalPort need an axon that peers can reach: remove them, or change axon.exposure"
                  rule: self.exposure != 'None' || !(has(self.address) || has(self.externalPort))
                - message: "axon.loadBalancerClass is only allowed with axon.exposure LoadBalancer: remove the class, or change the exposure"
                  rule: self.exposure == 'LoadBalancer' || !has(self.loadBalancerClass)
                - message: "axon.nodePort is only allowed with axon.exposure NodePort: remove the port, or change the exposure"
                  rule: self.exposure == 'NodePort' || !has(self.nodePort)
                - message: "axon.publish needs an axon that peers can reach: set axon.exposure to a value other than None"
                  rule: self.exposure != 'None' || !has(self.publish) || !self.publish
              coldkey:
                description: |-
                  SS58 address of the coldkey that is expected to own the hotkey. Enter only the public address, never the private
                  key. Default: the owner is not checked.
                nullable: true
                pattern: ^[1-9A-HJ-NP-Za-km-z]{46,50}$
                type: string
              failover:
                description: |-
                  Configures what happens when the pod's Kubernetes node fails or is drained. Default: the pod fails over to
                  another Kubernetes node.
                nullable: true
                properties:
                  emptyStateAfterSeconds:
                    description: |-
                      Seconds to wait for a lost Kubernetes node when the `state` volume cannot be moved, 30 to 2592000. After this
                      time, the pod starts elsewhere with an empty volume. Default: 10 minutes. By default, a validator also waits
                      until the age of its weights reaches half the subnet's activity cutoff (typically about 8 hours), and at least two
                      epochs.
                    format: uint32
                    maximum: 2592000.0
                    minimum: 30.0
                    nullable: true
                    type: integer
                  enabled:
                    default: true
                    description: |-
                      Fail over to another Kubernetes node. New volumes are created if the existing ones cannot be moved.
                      Default: true.
                    type: boolean
                type: object
              failoverAfterSeconds:
                description: |-
                  Seconds that the pod's Kubernetes node must be unreachable before a failover, 60 to 86400. A pod that is still
                  renewing its signing Lease never fails over. Default: fail over as soon as the Lease expires.

                  Example: `300`
                format: uint32
                maximum: 86400.0
                minimum: 60.0
                nullable: true
                type: integer
              hotkey:
                description: |-
                  SS58 address of the hotkey. Required if the hotkey file is encrypted or is stored outside the cluster.
                  Default: the address in the hotkey file.

                  Example: `5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY`
                nullable: true
                pattern: ^[1-9A-HJ-NP-Za-km-z]{46,50}$
                type: string
              hotkeySecretRef:
                description: |-
                  Secret that contains the hotkey file. Only the sidecar can read it, unless `wallet.mode` is `Mounted`. Changing
                  the hotkey replaces the pod, and each hotkey uses a separate volume. Required unless `signer.remote` or
                  `signer.delegate` is set.
                nullable: true
                properties:
                  key:
                    default: hotkey
                    description: |-
                      Key in the Secret that holds the hotkey file, a copy of `~/.bittensor/wallets/NAME/hotkeys/HOTKEY`.
                      Default: `hotkey`.
                    maxLength: 253
                    minLength: 1
                    type: string
                  name:
                    description: Name of the Secret.
                    maxLength: 253
                    minLength: 1
                    type: string
                  passwordKey:
                    description: |-
                      Key in the Secret that holds the password for an encrypted hotkey file. You must also set `spec.hotkey` to the
                      hotkey's address. Decryption requires a sidecar memory limit of at least 640Mi, which becomes the default when
                      this field is set.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              networkRef:
                default:
                  name: default
                description: "Network that defines the subnet to validate on. Cannot be changed: create a separate Validator for each subnet."
                properties:
                  name:
                    default: default
                    description: "Name of the Network. Default: `default`."
                    maxLength: 253
                    minLength: 1
                    type: string
                type: object
                x-kubernetes-validations:
                - message: "networkRef cannot be changed: to add a subnet, give its Validator another metadata.name"
                  rule: self == oldSelf
              paused:
                description: |-
                  Pause reconciliation of this Validator. The operator does not modify its objects or restart its pod, but still
                  updates the status. Default: false.
                type: boolean
              replicas:
                description: |-
                  Number of pods to run on separate Kubernetes nodes for high availability, 1 to 7. One pod runs your validator.
                  The others are standbys, which join the Raft group, hold a copy of `state` and reserve the validator's
                  resources. Use 3 so that the store survives a failure. Default: 1.

                  Example: `3`
                format: uint8
                maximum: 7.0
                minimum: 1.0
                nullable: true
                type: integer
              sidecar:
                description: Overrides for the Network's sidecar settings.
                nullable: true
                properties:
                  caBundle:
                    description: |-
                      ConfigMap with PEM-encoded CA certificates that the sidecar trusts in addition to the public CAs. It must be in
                      the same namespace as this resource. Default key: `ca.crt`. Default: the Network's `sidecar.caBundle`.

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
                  chainPort:
                    description: |-
                      Port on 127.0.0.1 where your containers can connect to the chain, 1024 to 65535. Default: disabled if the
                      Network sets its own endpoints. Otherwise 9944, or 28473 if the pod uses `hostNetwork` or already uses
                      port 9944.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                  containers:
                    description: |-
                      Names of the containers in `template` that can access the sidecar, and can therefore sign with the hotkey.
                      Idempotency keys and rate limits apply per container. Default: the first container.
                    items:
                      type: string
                    maxItems: 32
                    nullable: true
                    type: array
                  env:
                    description: |-
                      Environment variables for the sidecar, such as proxy settings, in addition to the Network's `sidecar.env`. For
                      options without a field here, use the `MYCELIUM_…` variables listed by `mycelium-sidecar run --help`.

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
                  httpPort:
                    description: |-
                      Pod port for the sidecar's status, health probes and metrics, 1024 to 65535. The port is named `mycelium-http`.
                      Default: 28471 with `wallet`, otherwise 9100.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                  image:
                    description: "Sidecar image. Default: the Network's `sidecar.image`."
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  log:
                    description: "Sidecar log filter, for example `info` or `info,sidecar_consensus=debug`. Default: `info`."
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  otlpEndpoint:
                    description: |-
                      OTLP collector (gRPC) for traces. Default: the Network's `sidecar.otlpEndpoint`.

                      Example: `http://collector.monitoring:4317`
                    maxLength: 512
                    minLength: 8
                    nullable: true
                    pattern: ^https?://.+
                    type: string
                  peerPort:
                    description: |-
                      Pod port for the validator group and store clients, 1024 to 65535. The port is named `mycelium-peer`, and a
                      Validator's Service always exposes it as port 9101. Default: 28472 with `wallet`, otherwise 9101.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                  probeIntervalSeconds:
                    description: |-
                      Seconds between probes of each axon, or 0 to disable probing. The minimum is 60 unless the Network allows
                      private addresses. Default: the Network's `sidecar.probeIntervalSeconds`.

                      Example: `300`
                    format: uint32
                    maximum: 86400.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  resources:
                    description: "Resource requests and limits of the sidecar. Default: the Network's `sidecar.resources`."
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
              signer:
                description: |-
                  Configures which key the sidecar signs with and what it is allowed to sign. Default: the hotkey in
                  `hotkeySecretRef`, with a policy suitable for any subnet.
                nullable: true
                properties:
                  acceptForeignBefore:
                    description: |-
                      Acknowledges what another process has signed with this hotkey before this block, like
                      `kubectl mycelium acknowledge`. Default: the sidecar resumes once the other process has been silent for two
                      epochs, unless `strictLease` is set.

                      Example: `4512345`
                    format: uint64
                    maximum: 9007199254740991.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  delegate:
                    description: >-
                      Account that submits extrinsics on the hotkey's behalf, so that you can store
                      the hotkey outside the cluster.
                    nullable: true
                    properties:
                      grant:
                        default: Weights
                        description: |-
                          Permission that the hotkey has granted to the delegate account:

                          - `Weights`: set weights on one subnet. Requires runtime spec version 494 or later.
                          - `Proxy`: submit the calls that the proxy type allows.

                          Default: `Weights`.
                        enum:
                        - Weights
                        - Proxy
                        type: string
                      secretRef:
                        description: "Secret that contains the delegate account's key file. It can be shared across subnets. Default key: `hotkey`."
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
                    required:
                    - secretRef
                    type: object
                  policy:
                    description: |-
                      Restricts what the sidecar signs for your containers. Adding a policy restarts the pod; later edits apply
                      without a restart. Default: weights, axons, commitments and messages are allowed, with rate limits suitable for
                      any subnet.
                    nullable: true
                    properties:
                      allowHashes:
                        description: |-
                          Sign 32-byte hashes even if the hotkey is its own coldkey, or its account holds more than 1 TAO. Such a hash
                          could be a limit order that spends those funds. Default: false.
                        type: boolean
                      calls:
                        description: "Allowed chain calls: `SetWeights`, `CommitWeights`, `ServeAxon`, `SetCommitment`. Default: all."
                        items:
                          description: A chain call that a policy can allow.
                          enum:
                          - SetWeights
                          - CommitWeights
                          - ServeAxon
                          - SetCommitment
                          type: string
                        maxItems: 4
                        nullable: true
                        type: array
                      domains:
                        description: |-
                          Up to 64 signing domains, which separate signed messages by purpose. Default: `bytes` with the form `Bytes`, and
                          `app` with the form `Prefixed`.
                        items:
                          description: "A signing domain: a named purpose and format for signed messages."
                          properties:
                            form:
                              description: |-
                                How the message is encoded before signing:

                                - `Bytes`: wrapped in `<Bytes>` and `</Bytes>`, as in browser wallets.
                                - `Prefixed`: prefixed with `mycelium:message:v1:` and the domain name.
                                - `Raw`: unchanged. The message must start with `prefix`.
                              enum:
                              - Bytes
                              - Prefixed
                              - Raw
                              type: string
                            name:
                              description: Name of the domain in requests, at most 32 characters.
                              maxLength: 32
                              minLength: 1
                              type: string
                            prefix:
                              description: >-
                                Prefix that every message in a `Raw` domain must start with, at least 4
                                characters.
                              maxLength: 256
                              minLength: 4
                              nullable: true
                              type: string
                          required:
                          - form
                          - name
                          type: object
                          x-kubernetes-validations:
                          - message: "prefix is required with form Raw, and only allowed there: set the prefix, or change the form"
                            rule: (self.form == 'Raw') == has(self.prefix)
                        maxItems: 64
                        nullable: true
                        type: array
                        x-kubernetes-list-map-keys:
                        - name
                        x-kubernetes-list-type: map
                      messageBytesMax:
                        description: "Maximum length of a message in bytes, 1 to 16777216. Default: 65536, or 16777216 with `wallet`."
                        format: uint32
                        maximum: 16777216.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      messagePatterns:
                        description: |-
                          Up to 32 regular expressions that restrict the messages signed through `wallet`. The entire message must match
                          at least one. Default: all messages are allowed.

                          Example: `['[0-9]+\.5\w+\.5\w+\..*']`
                        items:
                          maxLength: 512
                          type: string
                        maxItems: 32
                        nullable: true
                        type: array
                      otherCalls:
                        description: |-
                          Up to 32 calls that can be submitted through `wallet` in addition to `calls`. Default: none.

                          Example: `[{name: System.remark}]`
                        items:
                          description: A chain call that is refused unless the policy lists it.
                          properties:
                            contract:
                              description: >-
                                SS58 address of the contract, only for `Contracts.call`. The call cannot send
                                funds to the contract.
                              nullable: true
                              pattern: ^[1-9A-HJ-NP-Za-km-z]{46,50}$
                              type: string
                            name:
                              description: |-
                                Pallet and name of the call: `System.remark`, `System.remark_with_event`, `SubtensorModule.associate_evm_key` or
                                `Contracts.call`.
                              enum:
                              - System.remark
                              - System.remark_with_event
                              - SubtensorModule.associate_evm_key
                              - Contracts.call
                              type: string
                          required:
                          - name
                          type: object
                          x-kubernetes-validations:
                          - message: "contract is required with name Contracts.call, and only allowed there: set the contract, or change the name"
                            rule: (self.name == 'Contracts.call') == has(self.contract)
                        maxItems: 32
                        nullable: true
                        type: array
                      rates:
                        description: |-
                          Rate limits for signing requests, applied per container.

                          Example: `{weights: {burst: 4, everySeconds: 60}}`
                        nullable: true
                        properties:
                          axon:
                            description: |-
                              Rate limit for publishing the axon. Default: a burst of 3, then one every 300 seconds. With `wallet`, a burst of
                              64, then one per second.
                            nullable: true
                            properties:
                              burst:
                                description: Maximum number of signatures in a burst.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds between signatures once the burst is used up, for example `60` or `0.5`.
                                format: double
                                maximum: 1000000000.0
                                minimum: 1.0e-6
                                type: number
                            required:
                            - burst
                            - everySeconds
                            type: object
                          commitment:
                            description: |-
                              Rate limit for commitments. Default: a burst of 4, then one every 60 seconds. With `wallet`, a burst of 64, then
                              one per second.
                            nullable: true
                            properties:
                              burst:
                                description: Maximum number of signatures in a burst.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds between signatures once the burst is used up, for example `60` or `0.5`.
                                format: double
                                maximum: 1000000000.0
                                minimum: 1.0e-6
                                type: number
                            required:
                            - burst
                            - everySeconds
                            type: object
                          message:
                            description: |-
                              Rate limit for messages and signed requests. Default: a burst of 1024, then one every 0.01 seconds. With
                              `wallet`, a burst of 10000, then 10000 per second.
                            nullable: true
                            properties:
                              burst:
                                description: Maximum number of signatures in a burst.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds between signatures once the burst is used up, for example `60` or `0.5`.
                                format: double
                                maximum: 1000000000.0
                                minimum: 1.0e-6
                                type: number
                            required:
                            - burst
                            - everySeconds
                            type: object
                          other:
                            description: "Rate limit for the calls in `otherCalls`. Default: a burst of 16, then one every 12 seconds."
                            nullable: true
                            properties:
                              burst:
                                description: Maximum number of signatures in a burst.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds between signatures once the burst is used up, for example `60` or `0.5`.
                                format: double
                                maximum: 1000000000.0
                                minimum: 1.0e-6
                                type: number
                            required:
                            - burst
                            - everySeconds
                            type: object
                          weights:
                            description: |-
                              Rate limit for setting weights. Default: a burst of 4, then one every 60 seconds. With `wallet`, a burst of 64,
                              then one per second.
                            nullable: true
                            properties:
                              burst:
                                description: Maximum number of signatures in a burst.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds between signatures once the burst is used up, for example `60` or `0.5`.
                                format: double
                                maximum: 1000000000.0
                                minimum: 1.0e-6
                                type: number
                            required:
                            - burst
                            - everySeconds
                            type: object
                        type: object
                      weights:
                        description: |-
                          Constraints that weights must satisfy before the sidecar signs them.

                          Example: `{minCount: 8, maxShare: 0.2}`
                        nullable: true
                        properties:
                          maxCount:
                            description: "Maximum number of neurons with a weight. Default: 4096."
                            format: uint32
                            maximum: 4096.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          maxShare:
                            description: "Maximum fraction of the total weight that one neuron can receive, greater than 0 and at most 1. Default: 1."
                            format: double
                            maximum: 1.0
                            minimum: 1.0e-6
                            nullable: true
                            type: number
                          minCount:
                            description: "Minimum number of neurons with a weight. Default: 1."
                            format: uint32
                            maximum: 4096.0
                            minimum: 0.0
                            nullable: true
                            type: integer
                          versionKey:
                            description: "Version key that the weights must use. Default: any."
                            format: uint64
                            maximum: 9007199254740991.0
                            minimum: 0.0
                            nullable: true
                            type: integer
                        type: object
                        x-kubernetes-validations:
                        - message: "weights.minCount exceeds weights.maxCount: lower weights.minCount"
                          rule: "!has(self.minCount) || !has(self.maxCount) || self.minCount <= self.maxCount"
                    type: object
                  policyRef:
                    description: |-
                      ConfigMap that contains the policy as JSON, as an alternative to `policy`. Changes apply within a minute,
                      without a restart. Default key: `policy.json`.

                      Example: `{name: signer-policy}`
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
                  remote:
                    description: Remote signer that holds the hotkey on another machine.
                    nullable: true
                    properties:
                      address:
                        description: Address of the remote signer, as `host:port`.
                        maxLength: 260
                        minLength: 3
                        pattern: ^.+:[0-9]{1,5}$
                        type: string
                      id:
                        description: >-
                          The remote signer's public ID (64 hexadecimal digits), as printed by `signer
                          serve`.
                        pattern: ^[0-9a-f]{64}$
                        type: string
                      identitySecretRef:
                        description: |-
                          Secret that contains the TLS key that identifies this validator or miner to the remote signer. Create the key
                          with `mycelium-sidecar signer identity FILE`. Default key: `identity`.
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
                      scheme:
                        default: Sr25519
                        description: "Signature algorithm of the hotkey: `Sr25519` or `Ed25519`. Default: `Sr25519`."
                        enum:
                        - Sr25519
                        - Ed25519
                        type: string
                    required:
                    - address
                    - id
                    - identitySecretRef
                    type: object
                  strictLease:
                    description: |-
                      Stop submitting weights whenever the sidecar cannot renew its Lease, so that two pods never set weights at the
                      same time. A second signer then also stops the sidecar until you acknowledge it. Changing this field restarts
                      the pod. Default: weights are still submitted while the API server is unreachable, and a second signer only
                      causes a pause.
                    type: boolean
                type: object
                x-kubernetes-validations:
                - message: "signer.policy and signer.policyRef are mutually exclusive: remove one of them"
                  rule: "!has(self.policy) || !has(self.policyRef)"
              source:
                description: |-
                  Runs the subnet's code from a git repository, so that you do not need to build an image. Applies to the
                  containers in `sidecar.containers` and implies `state`. Default: the code comes from the container image.

                  Example: `{repository: "https://git.example/owner/subnet.git"}`
                nullable: true
                properties:
                  initialCommit:
                    description: |-
                      Full hash of the commit for the first pod to run, instead of the latest commit on `ref`. It is installed with
                      the exact versions in `initialRequirements`, and later commits do not remove packages missing from their lock
                      file. `adopt` sets this field to your clone's commit until the migration succeeds.
                    nullable: true
                    pattern: ^([0-9a-f]{40}|[0-9a-f]{64})$
                    type: string
                  initialRequirements:
                    description: |-
                      Up to 1000 Python packages to preinstall in a new virtual environment. Their versions change only if a commit
                      requires it, and they remain installed even if its lock file omits them. `import` fills in this list from your
                      existing environment. For a package that is not on an index, use `NAME@./PATH` (relative to the repository) or
                      `NAME@URL`.

                      Example: `["numpy==2.0.2", "protocol@./lib"]`
                    items:
                      maxLength: 400
                      pattern: >-
                        ^[A-Za-z0-9][A-Za-z0-9._-]*(==[A-Za-z0-9._+!-]+|@(\.|(git\+)?https?://[A-Za-z0-9.:-]+)/[A-Za-z0-9._+~%/@#=-]+)$
                      type: string
                    maxItems: 1000
                    type: array
                  install:
                    description: |-
                      Shell commands that install a commit into the virtual environment. Default: install from `uv.lock` or
                      `poetry.lock` if present, otherwise install `requirements.txt` and the project itself.

                      Example: `uv pip install -r requirements/validator.txt`
                    maxLength: 8192
                    minLength: 1
                    nullable: true
                    type: string
                  packages:
                    description: |-
                      Up to 64 Debian packages needed to install or run the code. The containers must run as root.

                      Example: `[ffmpeg]`
                    items:
                      maxLength: 128
                      pattern: ^[a-z0-9][a-z0-9+.-]*[a-z0-9+]$
                      type: string
                    maxItems: 64
                    type: array
                  ref:
                    description: |-
                      Branch, tag or commit hash to run. The hash can be short if the commit is in the history. If `updates` is set,
                      the pod tracks a branch or tag. Otherwise the ref is only resolved once, and the pod stays on its last working
                      commit. Default: the default branch.
                    maxLength: 200
                    minLength: 1
                    nullable: true
                    type: string
                  repository:
                    description: |-
                      Repository URL, without credentials. Must start with `https://` or `http://`. `git://` is allowed only if `ref`
                      is a commit hash.
                    maxLength: 512
                    minLength: 1
                    type: string
                  secretRef:
                    description: |-
                      Secret with `username` and `password` keys for a private repository. The credentials are not exposed to the
                      install commands or the subnet's code.
                    nullable: true
                    properties:
                      name:
                        description: Name of a Secret in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                required:
                - repository
                type: object
              state:
                description: |-
                  Persistent volume for your own files, such as scores. It is mounted in the containers in `sidecar.containers`
                  and follows `storage.retention`. With `wallet`, it also stores the rest of `~/.bittensor`. Default: a 30Gi volume
                  if `wallet` or `source` is set, and otherwise none.

                  Example: `{}`
                nullable: true
                properties:
                  checkpoint:
                    description: |-
                      Configures the checkpoints that copy a Validator's data to its standbys when `replicas` is set. Default: every
                      minute, up to 16 MiB.
                    nullable: true
                    properties:
                      intervalSeconds:
                        default: 60
                        description: "Seconds between checkpoints, 1 to 86400. Default: 60."
                        format: uint32
                        maximum: 86400.0
                        minimum: 1.0
                        type: integer
                      maxMiB:
                        default: 16
                        description: |-
                          Maximum size of a checkpoint in MiB, 1 to 256. The `StateCopied` condition reports data that is too large to
                          copy. Default: 16.
                        format: uint32
                        maximum: 256.0
                        minimum: 1.0
                        type: integer
                    type: object
                  exclude:
                    description: |-
                      Up to 64 gitignore patterns for files to exclude from backups, checkpoints and rollbacks. Patterns are relative
                      to each data directory: `path`, the git checkout, the home directory and each PVC in `template`. If you use
                      standbys, changing this list restarts the pod.

                      Example: `["models/", "*.ckpt"]`
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                  path:
                    default: ~/.bittensor/miners
                    description: |-
                      Path of the volume in your container. Must start with `/` or `~/`, where `~` is the container's `HOME`
                      environment variable in `template`, or `/root` if unset. Default: `~/.bittensor/miners`, where code based on the
                      subnet template stores its scores. If you change the path, the volume's files move with it.
                    maxLength: 512
                    minLength: 1
                    type: string
                  size:
                    default: 1Gi
                    description: |-
                      Volume size. You can increase it if the StorageClass supports expansion. An existing volume never shrinks.
                      Default: `1Gi`. If `source` is set, `1Gi` is treated as `30Gi`.
                    nullable: false
                    x-kubernetes-int-or-string: true
                  storageClassName:
                    description: "Storage class of the volume. Cannot be changed. Default: `storage.storageClassName`."
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: "state.storageClassName cannot be changed: remove state, add it again with the new class, and then delete its PersistentVolumeClaim"
                  rule: >-
                    has(self.storageClassName) == has(oldSelf.storageClassName) &&
                    (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)
                - message: "state.size is not a valid quantity: enter a size such as 10Gi"
                  rule: "!isQuantity(string(oldSelf.size)) || isQuantity(string(self.size))"
              storage:
                default:
                  retention: Retain
                  size: 1Gi
                description: >-
                  Persistent volume for the sidecar's Raft log and state, and its journal of
                  signed extrinsics.
                properties:
                  retention:
                    default: Retain
                    description: |-
                      What happens to the volumes when the resource is deleted:

                      - `Retain`: keep the volumes. A new resource with the same kind, name and hotkey reuses them.
                      - `Delete`: delete the volumes.

                      Default: `Retain`.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  size:
                    default: 1Gi
                    description: |-
                      Volume size. You can increase it if the StorageClass supports expansion. An existing volume never shrinks.
                      Default: `1Gi`.
                    nullable: false
                    x-kubernetes-int-or-string: true
                  storageClassName:
                    description: "Storage class of the volume. Cannot be changed. Default: the cluster's default storage class."
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: "storage.storageClassName cannot be changed: recreate the resource and its PersistentVolumeClaim"
                  rule: >-
                    has(self.storageClassName) == has(oldSelf.storageClassName) &&
                    (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)
                - message: "storage.size is not a valid quantity: enter a size such as 10Gi"
                  rule: "!isQuantity(string(oldSelf.size)) || isQuantity(string(self.size))"
              suspend:
                default: false
                description: "Stop the pod. All other objects and the status are preserved. Default: false."
                type: boolean
              template:
                description: |-
                  Pod template for your containers. The operator adds the sidecar with its volumes and socket.

                  The container name `sidecar` and volume names starting with `mycelium-` are reserved. The template cannot
                  reference the hotkey Secret unless `wallet.mode` is `Mounted`.
                properties:
                  metadata:
                    description: Labels and annotations of the pod.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: >-
                          Annotations of the pod. Annotations that start with `mycelium.network/` are
                          reserved.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels of the pod. Labels that start with `mycelium.network/` are reserved.
                        type: object
                    type: object
                  spec:
                    properties:
                      activeDeadlineSeconds:
                        format: int64
                        type: integer
                      affinity:
                        properties:
                          nodeAffinity:
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    preference:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchFields:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                      type: object
                                    weight:
                                      format: int32
                                      type: integer
                                  required:
                                  - preference
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                properties:
                                  nodeSelectorTerms:
                                    items:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchFields:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                      type: object
                                    type: array
                                required:
                                - nodeSelectorTerms
                                type: object
                            type: object
                          podAffinity:
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    podAffinityTerm:
                                      properties:
                                        labelSelector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        matchLabelKeys:
                                          items:
                                            type: string
                                          type: array
                                        mismatchLabelKeys:
                                          items:
                                            type: string
                                          type: array
                                        namespaceSelector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        namespaces:
                                          items:
                                            type: string
                                          type: array
                                        topologyKey:
                                          type: string
                                      required:
                                      - topologyKey
                                      type: object
                                    weight:
                                      format: int32
                                      type: integer
                                  required:
                                  - podAffinityTerm
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    labelSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    namespaces:
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                type: array
                            type: object
                          podAntiAffinity:
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    podAffinityTerm:
                                      properties:
                                        labelSelector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        matchLabelKeys:
                                          items:
                                            type: string
                                          type: array
                                        mismatchLabelKeys:
                                          items:
                                            type: string
                                          type: array
                                        namespaceSelector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        namespaces:
                                          items:
                                            type: string
                                          type: array
                                        topologyKey:
                                          type: string
                                      required:
                                      - topologyKey
                                      type: object
                                    weight:
                                      format: int32
                                      type: integer
                                  required:
                                  - podAffinityTerm
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    labelSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    namespaces:
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                type: array
                            type: object
                        type: object
                      automountServiceAccountToken:
                        type: boolean
                      containers:
                        items:
                          properties:
                            args:
                              items:
                                type: string
                              type: array
                            command:
                              items:
                                type: string
                              type: array
                            env:
                              items:
                                properties:
                                  name:
                                    type: string
                                  value:
                                    type: string
                                  valueFrom:
                                    properties:
                                      configMapKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                      fieldRef:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldPath:
                                            type: string
                                        required:
                                        - fieldPath
                                        type: object
                                      resourceFieldRef:
                                        properties:
                                          containerName:
                                            type: string
                                          divisor:
                                            nullable: true
                                            x-kubernetes-int-or-string: true
                                          resource:
                                            type: string
                                        required:
                                        - resource
                                        type: object
                                      secretKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                    type: object
                                required:
                                - name
                                type: object
                              type: array
                            envFrom:
                              items:
                                properties:
                                  configMapRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  prefix:
                                    type: string
                                  secretRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                type: object
                              type: array
                            image:
                              type: string
                            imagePullPolicy:
                              type: string
                            lifecycle:
                              properties:
                                postStart:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                preStop:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                stopSignal:
                                  type: string
                              type: object
                            livenessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            name:
                              type: string
                            ports:
                              items:
                                properties:
                                  containerPort:
                                    format: int32
                                    type: integer
                                  hostIP:
                                    type: string
                                  hostPort:
                                    format: int32
                                    type: integer
                                  name:
                                    type: string
                                  protocol:
                                    type: string
                                required:
                                - containerPort
                                type: object
                              type: array
                            readinessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            resizePolicy:
                              items:
                                properties:
                                  resourceName:
                                    type: string
                                  restartPolicy:
                                    type: string
                                required:
                                - resourceName
                                - restartPolicy
                                type: object
                              type: array
                            resources:
                              properties:
                                claims:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      request:
                                        type: string
                                    required:
                                    - name
                                    type: object
                                  type: array
                                limits:
                                  additionalProperties:
                                    x-kubernetes-int-or-string: true
                                  type: object
                                requests:
                                  additionalProperties:
                                    x-kubernetes-int-or-string: true
                                  type: object
                              type: object
                            restartPolicy:
                              type: string
                            securityContext:
                              properties:
                                allowPrivilegeEscalation:
                                  type: boolean
                                appArmorProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                capabilities:
                                  properties:
                                    add:
                                      items:
                                        type: string
                                      type: array
                                    drop:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                privileged:
                                  type: boolean
                                procMount:
                                  type: string
                                readOnlyRootFilesystem:
                                  type: boolean
                                runAsGroup:
                                  format: int64
                                  type: integer
                                runAsNonRoot:
                                  type: boolean
                                runAsUser:
                                  format: int64
                                  type: integer
                                seLinuxOptions:
                                  properties:
                                    level:
                                      type: string
                                    role:
                                      type: string
                                    type:
                                      type: string
                                    user:
                                      type: string
                                  type: object
                                seccompProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                windowsOptions:
                                  properties:
                                    gmsaCredentialSpec:
                                      type: string
                                    gmsaCredentialSpecName:
                                      type: string
                                    hostProcess:
                                      type: boolean
                                    runAsUserName:
                                      type: string
                                  type: object
                              type: object
                            startupProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            stdin:
                              type: boolean
                            stdinOnce:
                              type: boolean
                            terminationMessagePath:
                              type: string
                            terminationMessagePolicy:
                              type: string
                            tty:
                              type: boolean
                            volumeDevices:
                              items:
                                properties:
                                  devicePath:
                                    type: string
                                  name:
                                    type: string
                                required:
                                - devicePath
                                - name
                                type: object
                              type: array
                            volumeMounts:
                              items:
                                properties:
                                  mountPath:
                                    type: string
                                  mountPropagation:
                                    type: string
                                  name:
                                    type: string
                                  readOnly:
                                    type: boolean
                                  recursiveReadOnly:
                                    type: string
                                  subPath:
                                    type: string
                                  subPathExpr:
                                    type: string
                                required:
                                - mountPath
                                - name
                                type: object
                              type: array
                            workingDir:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      dnsConfig:
                        properties:
                          nameservers:
                            items:
                              type: string
                            type: array
                          options:
                            items:
                              properties:
                                name:
                                  type: string
                                value:
                                  type: string
                              type: object
                            type: array
                          searches:
                            items:
                              type: string
                            type: array
                        type: object
                      dnsPolicy:
                        type: string
                      enableServiceLinks:
                        type: boolean
                      ephemeralContainers:
                        items:
                          properties:
                            args:
                              items:
                                type: string
                              type: array
                            command:
                              items:
                                type: string
                              type: array
                            env:
                              items:
                                properties:
                                  name:
                                    type: string
                                  value:
                                    type: string
                                  valueFrom:
                                    properties:
                                      configMapKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                      fieldRef:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldPath:
                                            type: string
                                        required:
                                        - fieldPath
                                        type: object
                                      resourceFieldRef:
                                        properties:
                                          containerName:
                                            type: string
                                          divisor:
                                            nullable: true
                                            x-kubernetes-int-or-string: true
                                          resource:
                                            type: string
                                        required:
                                        - resource
                                        type: object
                                      secretKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                    type: object
                                required:
                                - name
                                type: object
                              type: array
                            envFrom:
                              items:
                                properties:
                                  configMapRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  prefix:
                                    type: string
                                  secretRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                type: object
                              type: array
                            image:
                              type: string
                            imagePullPolicy:
                              type: string
                            lifecycle:
                              properties:
                                postStart:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                preStop:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                stopSignal:
                                  type: string
                              type: object
                            livenessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            name:
                              type: string
                            ports:
                              items:
                                properties:
                                  containerPort:
                                    format: int32
                                    type: integer
                                  hostIP:
                                    type: string
                                  hostPort:
                                    format: int32
                                    type: integer
                                  name:
                                    type: string
                                  protocol:
                                    type: string
                                required:
                                - containerPort
                                type: object
                              type: array
                            readinessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            resizePolicy:
                              items:
                                properties:
                                  resourceName:
                                    type: string
                                  restartPolicy:
                                    type: string
                                required:
                                - resourceName
                                - restartPolicy
                                type: object
                              type: array
                            resources:
                              properties:
                                claims:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      request:
                                        type: string
                                    required:
                                    - name
                                    type: object
                                  type: array
                                limits:
                                  additionalProperties:
                                    x-kubernetes-int-or-string: true
                                  type: object
                                requests:
                                  additionalProperties:
                                    x-kubernetes-int-or-string: true
                                  type: object
                              type: object
                            restartPolicy:
                              type: string
                            securityContext:
                              properties:
                                allowPrivilegeEscalation:
                                  type: boolean
                                appArmorProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                capabilities:
                                  properties:
                                    add:
                                      items:
                                        type: string
                                      type: array
                                    drop:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                privileged:
                                  type: boolean
                                procMount:
                                  type: string
                                readOnlyRootFilesystem:
                                  type: boolean
                                runAsGroup:
                                  format: int64
                                  type: integer
                                runAsNonRoot:
                                  type: boolean
                                runAsUser:
                                  format: int64
                                  type: integer
                                seLinuxOptions:
                                  properties:
                                    level:
                                      type: string
                                    role:
                                      type: string
                                    type:
                                      type: string
                                    user:
                                      type: string
                                  type: object
                                seccompProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                windowsOptions:
                                  properties:
                                    gmsaCredentialSpec:
                                      type: string
                                    gmsaCredentialSpecName:
                                      type: string
                                    hostProcess:
                                      type: boolean
                                    runAsUserName:
                                      type: string
                                  type: object
                              type: object
                            startupProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            stdin:
                              type: boolean
                            stdinOnce:
                              type: boolean
                            targetContainerName:
                              type: string
                            terminationMessagePath:
                              type: string
                            terminationMessagePolicy:
                              type: string
                            tty:
                              type: boolean
                            volumeDevices:
                              items:
                                properties:
                                  devicePath:
                                    type: string
                                  name:
                                    type: string
                                required:
                                - devicePath
                                - name
                                type: object
                              type: array
                            volumeMounts:
                              items:
                                properties:
                                  mountPath:
                                    type: string
                                  mountPropagation:
                                    type: string
                                  name:
                                    type: string
                                  readOnly:
                                    type: boolean
                                  recursiveReadOnly:
                                    type: string
                                  subPath:
                                    type: string
                                  subPathExpr:
                                    type: string
                                required:
                                - mountPath
                                - name
                                type: object
                              type: array
                            workingDir:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      hostAliases:
                        items:
                          properties:
                            hostnames:
                              items:
                                type: string
                              type: array
                            ip:
                              type: string
                          required:
                          - ip
                          type: object
                        type: array
                      hostIPC:
                        type: boolean
                      hostNetwork:
                        type: boolean
                      hostPID:
                        type: boolean
                      hostUsers:
                        type: boolean
                      hostname:
                        type: string
                      imagePullSecrets:
                        items:
                          properties:
                            name:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      initContainers:
                        items:
                          properties:
                            args:
                              items:
                                type: string
                              type: array
                            command:
                              items:
                                type: string
                              type: array
                            env:
                              items:
                                properties:
                                  name:
                                    type: string
                                  value:
                                    type: string
                                  valueFrom:
                                    properties:
                                      configMapKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                      fieldRef:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldPath:
                                            type: string
                                        required:
                                        - fieldPath
                                        type: object
                                      resourceFieldRef:
                                        properties:
                                          containerName:
                                            type: string
                                          divisor:
                                            nullable: true
                                            x-kubernetes-int-or-string: true
                                          resource:
                                            type: string
                                        required:
                                        - resource
                                        type: object
                                      secretKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                    type: object
                                required:
                                - name
                                type: object
                              type: array
                            envFrom:
                              items:
                                properties:
                                  configMapRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  prefix:
                                    type: string
                                  secretRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                type: object
                              type: array
                            image:
                              type: string
                            imagePullPolicy:
                              type: string
                            lifecycle:
                              properties:
                                postStart:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                preStop:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                stopSignal:
                                  type: string
                              type: object
                            livenessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            name:
                              type: string
                            ports:
                              items:
                                properties:
                                  containerPort:
                                    format: int32
                                    type: integer
                                  hostIP:
                                    type: string
                                  hostPort:
                                    format: int32
                                    type: integer
                                  name:
                                    type: string
                                  protocol:
                                    type: string
                                required:
                                - containerPort
                                type: object
                              type: array
                            readinessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            resizePolicy:
                              items:
                                properties:
                                  resourceName:
                                    type: string
                                  restartPolicy:
                                    type: string
                                required:
                                - resourceName
                                - restartPolicy
                                type: object
                              type: array
                            resources:
                              properties:
                                claims:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      request:
                                        type: string
                                    required:
                                    - name
                                    type: object
                                  type: array
                                limits:
                                  additionalProperties:
                                    x-kubernetes-int-or-string: true
                                  type: object
                                requests:
                                  additionalProperties:
                                    x-kubernetes-int-or-string: true
                                  type: object
                              type: object
                            restartPolicy:
                              type: string
                            securityContext:
                              properties:
                                allowPrivilegeEscalation:
                                  type: boolean
                                appArmorProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                capabilities:
                                  properties:
                                    add:
                                      items:
                                        type: string
                                      type: array
                                    drop:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                privileged:
                                  type: boolean
                                procMount:
                                  type: string
                                readOnlyRootFilesystem:
                                  type: boolean
                                runAsGroup:
                                  format: int64
                                  type: integer
                                runAsNonRoot:
                                  type: boolean
                                runAsUser:
                                  format: int64
                                  type: integer
                                seLinuxOptions:
                                  properties:
                                    level:
                                      type: string
                                    role:
                                      type: string
                                    type:
                                      type: string
                                    user:
                                      type: string
                                  type: object
                                seccompProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                windowsOptions:
                                  properties:
                                    gmsaCredentialSpec:
                                      type: string
                                    gmsaCredentialSpecName:
                                      type: string
                                    hostProcess:
                                      type: boolean
                                    runAsUserName:
                                      type: string
                                  type: object
                              type: object
                            startupProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            stdin:
                              type: boolean
                            stdinOnce:
                              type: boolean
                            terminationMessagePath:
                              type: string
                            terminationMessagePolicy:
                              type: string
                            tty:
                              type: boolean
                            volumeDevices:
                              items:
                                properties:
                                  devicePath:
                                    type: string
                                  name:
                                    type: string
                                required:
                                - devicePath
                                - name
                                type: object
                              type: array
                            volumeMounts:
                              items:
                                properties:
                                  mountPath:
                                    type: string
                                  mountPropagation:
                                    type: string
                                  name:
                                    type: string
                                  readOnly:
                                    type: boolean
                                  recursiveReadOnly:
                                    type: string
                                  subPath:
                                    type: string
                                  subPathExpr:
                                    type: string
                                required:
                                - mountPath
                                - name
                                type: object
                              type: array
                            workingDir:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      nodeName:
                        type: string
                      nodeSelector:
                        additionalProperties:
                          type: string
                        type: object
                      os:
                        properties:
                          name:
                            type: string
                        required:
                        - name
                        type: object
                      overhead:
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                        type: object
                      preemptionPolicy:
                        type: string
                      priority:
                        format: int32
                        type: integer
                      priorityClassName:
                        type: string
                      readinessGates:
                        items:
                          properties:
                            conditionType:
                              type: string
                          required:
                          - conditionType
                          type: object
                        type: array
                      resourceClaims:
                        items:
                          properties:
                            name:
                              type: string
                            resourceClaimName:
                              type: string
                            resourceClaimTemplateName:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      resources:
                        properties:
                          claims:
                            items:
                              properties:
                                name:
                                  type: string
                                request:
                                  type: string
                              required:
                              - name
                              type: object
                            type: array
                          limits:
                            additionalProperties:
                              x-kubernetes-int-or-string: true
                            type: object
                          requests:
                            additionalProperties:
                              x-kubernetes-int-or-string: true
                            type: object
                        type: object
                      restartPolicy:
                        type: string
                      runtimeClassName:
                        type: string
                      schedulerName:
                        type: string
                      schedulingGates:
                        items:
                          properties:
                            name:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      securityContext:
                        properties:
                          appArmorProfile:
                            properties:
                              localhostProfile:
                                type: string
                              type:
                                type: string
                            required:
                            - type
                            type: object
                          fsGroup:
                            format: int64
                            type: integer
                          fsGroupChangePolicy:
                            type: string
                          runAsGroup:
                            format: int64
                            type: integer
                          runAsNonRoot:
                            type: boolean
                          runAsUser:
                            format: int64
                            type: integer
                          seLinuxChangePolicy:
                            type: string
                          seLinuxOptions:
                            properties:
                              level:
                                type: string
                              role:
                                type: string
                              type:
                                type: string
                              user:
                                type: string
                            type: object
                          seccompProfile:
                            properties:
                              localhostProfile:
                                type: string
                              type:
                                type: string
                            required:
                            - type
                            type: object
                          supplementalGroups:
                            items:
                              format: int64
                              type: integer
                            type: array
                          supplementalGroupsPolicy:
                            type: string
                          sysctls:
                            items:
                              properties:
                                name:
                                  type: string
                                value:
                                  type: string
                              required:
                              - name
                              - value
                              type: object
                            type: array
                          windowsOptions:
                            properties:
                              gmsaCredentialSpec:
                                type: string
                              gmsaCredentialSpecName:
                                type: string
                              hostProcess:
                                type: boolean
                              runAsUserName:
                                type: string
                            type: object
                        type: object
                      serviceAccount:
                        type: string
                      serviceAccountName:
                        type: string
                      setHostnameAsFQDN:
                        type: boolean
                      shareProcessNamespace:
                        type: boolean
                      subdomain:
                        type: string
                      terminationGracePeriodSeconds:
                        format: int64
                        type: integer
                      tolerations:
                        items:
                          properties:
                            effect:
                              type: string
                            key:
                              type: string
                            operator:
                              type: string
                            tolerationSeconds:
                              format: int64
                              type: integer
                            value:
                              type: string
                          type: object
                        type: array
                      topologySpreadConstraints:
                        items:
                          properties:
                            labelSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            matchLabelKeys:
                              items:
                                type: string
                              type: array
                            maxSkew:
                              format: int32
                              type: integer
                            minDomains:
                              format: int32
                              type: integer
                            nodeAffinityPolicy:
                              type: string
                            nodeTaintsPolicy:
                              type: string
                            topologyKey:
                              type: string
                            whenUnsatisfiable:
                              type: string
                          required:
                          - maxSkew
                          - topologyKey
                          - whenUnsatisfiable
                          type: object
                        type: array
                      volumes:
                        items:
                          properties:
                            awsElasticBlockStore:
                              properties:
                                fsType:
                                  type: string
                                partition:
                                  format: int32
                                  type: integer
                                readOnly:
                                  type: boolean
                                volumeID:
                                  type: string
                              required:
                              - volumeID
                              type: object
                            azureDisk:
                              properties:
                                cachingMode:
                                  type: string
                                diskName:
                                  type: string
                                diskURI:
                                  type: string
                                fsType:
                                  type: string
                                kind:
                                  type: string
                                readOnly:
                                  type: boolean
                              required:
                              - diskName
                              - diskURI
                              type: object
                            azureFile:
                              properties:
                                readOnly:
                                  type: boolean
                                secretName:
                                  type: string
                                shareName:
                                  type: string
                              required:
                              - secretName
                              - shareName
                              type: object
                            cephfs:
                              properties:
                                monitors:
                                  items:
                                    type: string
                                  type: array
                                path:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretFile:
                                  type: string
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                user:
                                  type: string
                              required:
                              - monitors
                              type: object
                            cinder:
                              properties:
                                fsType:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                volumeID:
                                  type: string
                              required:
                              - volumeID
                              type: object
                            configMap:
                              properties:
                                defaultMode:
                                  format: int32
                                  type: integer
                                items:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      mode:
                                        format: int32
                                        type: integer
                                      path:
                                        type: string
                                    required:
                                    - key
                                    - path
                                    type: object
                                  type: array
                                name:
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - name
                              type: object
                            csi:
                              properties:
                                driver:
                                  type: string
                                fsType:
                                  type: string
                                nodePublishSecretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                readOnly:
                                  type: boolean
                                volumeAttributes:
                                  additionalProperties:
                                    type: string
                                  type: object
                              required:
                              - driver
                              type: object
                            downwardAPI:
                              properties:
                                defaultMode:
                                  format: int32
                                  type: integer
                                items:
                                  items:
                                    properties:
                                      fieldRef:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldPath:
                                            type: string
                                        required:
                                        - fieldPath
                                        type: object
                                      mode:
                                        format: int32
                                        type: integer
                                      path:
                                        type: string
                                      resourceFieldRef:
                                        properties:
                                          containerName:
                                            type: string
                                          divisor:
                                            nullable: true
                                            x-kubernetes-int-or-string: true
                                          resource:
                                            type: string
                                        required:
                                        - resource
                                        type: object
                                    required:
                                    - path
                                    type: object
                                  type: array
                              type: object
                            emptyDir:
                              properties:
                                medium:
                                  type: string
                                sizeLimit:
                                  nullable: true
                                  x-kubernetes-int-or-string: true
                              type: object
                            ephemeral:
                              properties:
                                volumeClaimTemplate:
                                  properties:
                                    metadata:
                                      properties:
                                        annotations:
                                          additionalProperties:
                                            type: string
                                          type: object
                                        creationTimestamp:
                                          format: date-time
                                          type: string
                                        deletionGracePeriodSeconds:
                                          format: int64
                                          type: integer
                                        deletionTimestamp:
                                          format: date-time
                                          type: string
                                        finalizers:
                                          items:
                                            type: string
                                          type: array
                                        generateName:
                                          type: string
                                        generation:
                                          format: int64
                                          type: integer
                                        labels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                        managedFields:
                                          items:
                                            properties:
                                              apiVersion:
                                                type: string
                                              fieldsType:
                                                type: string
                                              fieldsV1:
                                                type: object
                                              manager:
                                                type: string
                                              operation:
                                                type: string
                                              subresource:
                                                type: string
                                              time:
                                                format: date-time
                                                type: string
                                            type: object
                                          type: array
                                        name:
                                          type: string
                                        namespace:
                                          type: string
                                        ownerReferences:
                                          items:
                                            properties:
                                              apiVersion:
                                                type: string
                                              blockOwnerDeletion:
                                                type: boolean
                                              controller:
                                                type: boolean
                                              kind:
                                                type: string
                                              name:
                                                type: string
                                              uid:
                                                type: string
                                            required:
                                            - apiVersion
                                            - kind
                                            - name
                                            - uid
                                            type: object
                                          type: array
                                        resourceVersion:
                                          type: string
                                        selfLink:
                                          type: string
                                        uid:
                                          type: string
                                      type: object
                                    spec:
                                      properties:
                                        accessModes:
                                          items:
                                            type: string
                                          type: array
                                        dataSource:
                                          properties:
                                            apiGroup:
                                              type: string
                                            kind:
                                              type: string
                                            name:
                                              type: string
                                          required:
                                          - kind
                                          - name
                                          type: object
                                        dataSourceRef:
                                          properties:
                                            apiGroup:
                                              type: string
                                            kind:
                                              type: string
                                            name:
                                              type: string
                                            namespace:
                                              type: string
                                          required:
                                          - kind
                                          - name
                                          type: object
                                        resources:
                                          properties:
                                            limits:
                                              additionalProperties:
                                                x-kubernetes-int-or-string: true
                                              type: object
                                            requests:
                                              additionalProperties:
                                                x-kubernetes-int-or-string: true
                                              type: object
                                          type: object
                                        selector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        storageClassName:
                                          type: string
                                        volumeAttributesClassName:
                                          type: string
                                        volumeMode:
                                          type: string
                                        volumeName:
                                          type: string
                                      type: object
                                  required:
                                  - spec
                                  type: object
                              type: object
                            fc:
                              properties:
                                fsType:
                                  type: string
                                lun:
                                  format: int32
                                  type: integer
                                readOnly:
                                  type: boolean
                                targetWWNs:
                                  items:
                                    type: string
                                  type: array
                                wwids:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            flexVolume:
                              properties:
                                driver:
                                  type: string
                                fsType:
                                  type: string
                                options:
                                  additionalProperties:
                                    type: string
                                  type: object
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                              required:
                              - driver
                              type: object
                            flocker:
                              properties:
                                datasetName:
                                  type: string
                                datasetUUID:
                                  type: string
                              type: object
                            gcePersistentDisk:
                              properties:
                                fsType:
                                  type: string
                                partition:
                                  format: int32
                                  type: integer
                                pdName:
                                  type: string
                                readOnly:
                                  type: boolean
                              required:
                              - pdName
                              type: object
                            gitRepo:
                              properties:
                                directory:
                                  type: string
                                repository:
                                  type: string
                                revision:
                                  type: string
                              required:
                              - repository
                              type: object
                            glusterfs:
                              properties:
                                endpoints:
                                  type: string
                                path:
                                  type: string
                                readOnly:
                                  type: boolean
                              required:
                              - endpoints
                              - path
                              type: object
                            hostPath:
                              properties:
                                path:
                                  type: string
                                type:
                                  type: string
                              required:
                              - path
                              type: object
                            image:
                              properties:
                                pullPolicy:
                                  type: string
                                reference:
                                  type: string
                              type: object
                            iscsi:
                              properties:
                                chapAuthDiscovery:
                                  type: boolean
                                chapAuthSession:
                                  type: boolean
                                fsType:
                                  type: string
                                initiatorName:
                                  type: string
                                iqn:
                                  type: string
                                iscsiInterface:
                                  type: string
                                lun:
                                  format: int32
                                  type: integer
                                portals:
                                  items:
                                    type: string
                                  type: array
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                targetPortal:
                                  type: string
                              required:
                              - iqn
                              - lun
                              - targetPortal
                              type: object
                            name:
                              type: string
                            nfs:
                              properties:
                                path:
                                  type: string
                                readOnly:
                                  type: boolean
                                server:
                                  type: string
                              required:
                              - path
                              - server
                              type: object
                            persistentVolumeClaim:
                              properties:
                                claimName:
                                  type: string
                                readOnly:
                                  type: boolean
                              required:
                              - claimName
                              type: object
                            photonPersistentDisk:
                              properties:
                                fsType:
                                  type: string
                                pdID:
                                  type: string
                              required:
                              - pdID
                              type: object
                            portworxVolume:
                              properties:
                                fsType:
                                  type: string
                                readOnly:
                                  type: boolean
                                volumeID:
                                  type: string
                              required:
                              - volumeID
                              type: object
                            projected:
                              properties:
                                defaultMode:
                                  format: int32
                                  type: integer
                                sources:
                                  items:
                                    properties:
                                      clusterTrustBundle:
                                        properties:
                                          labelSelector:
                                            properties:
                                              matchExpressions:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                type: object
                                            type: object
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                          path:
                                            type: string
                                          signerName:
                                            type: string
                                        required:
                                        - path
                                        type: object
                                      configMap:
                                        properties:
                                          items:
                                            items:
                                              properties:
                                                key:
                                                  type: string
                                                mode:
                                                  format: int32
                                                  type: integer
                                                path:
                                                  type: string
                                              required:
                                              - key
                                              - path
                                              type: object
                                            type: array
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - name
                                        type: object
                                      downwardAPI:
                                        properties:
                                          items:
                                            items:
                                              properties:
                                                fieldRef:
                                                  properties:
                                                    apiVersion:
                                                      type: string
                                                    fieldPath:
                                                      type: string
                                                  required:
                                                  - fieldPath
                                                  type: object
                                                mode:
                                                  format: int32
                                                  type: integer
                                                path:
                                                  type: string
                                                resourceFieldRef:
                                                  properties:
                                                    containerName:
                                                      type: string
                                                    divisor:
                                                      nullable: true
                                                      x-kubernetes-int-or-string: true
                                                    resource:
                                                      type: string
                                                  required:
                                                  - resource
                                                  type: object
                                              required:
                                              - path
                                              type: object
                                            type: array
                                        type: object
                                      secret:
                                        properties:
                                          items:
                                            items:
                                              properties:
                                                key:
                                                  type: string
                                                mode:
                                                  format: int32
                                                  type: integer
                                                path:
                                                  type: string
                                              required:
                                              - key
                                              - path
                                              type: object
                                            type: array
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - name
                                        type: object
                                      serviceAccountToken:
                                        properties:
                                          audience:
                                            type: string
                                          expirationSeconds:
                                            format: int64
                                            type: integer
                                          path:
                                            type: string
                                        required:
                                        - path
                                        type: object
                                    type: object
                                  type: array
                              type: object
                            quobyte:
                              properties:
                                group:
                                  type: string
                                readOnly:
                                  type: boolean
                                registry:
                                  type: string
                                tenant:
                                  type: string
                                user:
                                  type: string
                                volume:
                                  type: string
                              required:
                              - registry
                              - volume
                              type: object
                            rbd:
                              properties:
                                fsType:
                                  type: string
                                image:
                                  type: string
                                keyring:
                                  type: string
                                monitors:
                                  items:
                                    type: string
                                  type: array
                                pool:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                user:
                                  type: string
                              required:
                              - image
                              - monitors
                              type: object
                            scaleIO:
                              properties:
                                fsType:
                                  type: string
                                gateway:
                                  type: string
                                protectionDomain:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                sslEnabled:
                                  type: boolean
                                storageMode:
                                  type: string
                                storagePool:
                                  type: string
                                system:
                                  type: string
                                volumeName:
                                  type: string
                              required:
                              - gateway
                              - secretRef
                              - system
                              type: object
                            secret:
                              properties:
                                defaultMode:
                                  format: int32
                                  type: integer
                                items:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      mode:
                                        format: int32
                                        type: integer
                                      path:
                                        type: string
                                    required:
                                    - key
                                    - path
                                    type: object
                                  type: array
                                optional:
                                  type: boolean
                                secretName:
                                  type: string
                              type: object
                            storageos:
                              properties:
                                fsType:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                volumeName:
                                  type: string
                                volumeNamespace:
                                  type: string
                              type: object
                            vsphereVolume:
                              properties:
                                fsType:
                                  type: string
                                storagePolicyID:
                                  type: string
                                storagePolicyName:
                                  type: string
                                volumePath:
                                  type: string
                              required:
                              - volumePath
                              type: object
                          required:
                          - name
                          type: object
                        type: array
                    required:
                    - containers
                    type: object
                required:
                - spec
                type: object
              updates:
                description: |-
                  Enables auto-update of a container image, or of the git commit if `source` is set. An update that fails is
                  rolled back. Default: disabled.

                  Example: `{}`
                nullable: true
                properties:
                  additionalImages:
                    description: >-
                      Up to 8 other images in the template to auto-update. Unlisted images are not
                      updated.
                    items:
                      description: |-
                        An additional image to auto-update.

                        Example: `{container: worker}`
                      properties:
                        container:
                          description: Name of a container in `template` that uses the image.
                          maxLength: 63
                          minLength: 1
                          type: string
                        tag:
                          description: "Image tag to track. Default: the tag of the image."
                          nullable: true
                          pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$
                          type: string
                        versions:
                          description: Version range to track. The operator selects the highest matching tag.
                          maxLength: 128
                          minLength: 1
                          nullable: true
                          type: string
                      required:
                      - container
                      type: object
                      x-kubernetes-validations:
                      - message: "an additional image cannot have both tag and versions: remove one of them"
                        rule: "!has(self.tag) || !has(self.versions)"
                    maxItems: 8
                    type: array
                  approvedDigest:
                    description: |-
                      The approved update: an image digest (`sha256:` followed by 64 hexadecimal digits) or a git commit hash. For a
                      release with several images, use the combined digest in `status.updates.availableDigest`.
                    nullable: true
                    pattern: ^((sha256:)?[0-9a-f]{64}|[0-9a-f]{40})$
                    type: string
                  container:
                    description: |-
                      Name of the container in `template` to update. Containers that use the same image are updated together.
                      Default: the first container in `sidecar.containers`, or else in the template.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  delaySeconds:
                    description: "Seconds that an image must remain the latest before it is deployed, up to 30 days. Default: 0."
                    format: uint32
                    maximum: 2592000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  intervalSeconds:
                    description: |-
                      Seconds between checks for updates, 10 to 86400. The operator checks sooner when the subnet raises its version
                      key. Default: 300.
                    format: uint32
                    maximum: 86400.0
                    minimum: 10.0
                    nullable: true
                    type: integer
                  paths:
                    description: |-
                      Up to 16 files or directories in the repository to watch. A git commit is installed only if one of them differs
                      from the running commit, or if the subnet has raised its version key. Requires `source`. Default: every commit
                      is installed.

                      Example: `[my_subnet/__init__.py]`
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 16
                    type: array
                  plainHttp:
                    description: |-
                      Connect to the registry without TLS. Credentials from the image pull secret are also sent unencrypted.
                      Default: false.
                    type: boolean
                  requireApproval:
                    description: |-
                      Deploy an update only if it matches `approvedDigest`. The `ImageCurrent` condition shows the digest awaiting
                      approval. Default: false.
                    type: boolean
                  tag:
                    description: "Image tag to track. Default: the tag of the container's image."
                    nullable: true
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$
                    type: string
                  versions:
                    description: |-
                      Version range to track. The operator selects the highest matching tag, such as `1.4.2`, `v1.4` or `2027.01.0`,
                      and reports a tag that looks newer but cannot be read.

                      Example: `">=1.4, <3"`
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                  waitForFirstPod:
                    description: |-
                      Postpone updates until the first pod has set weights or served requests, so that there is a working revision to
                      roll back to. The wait also ends if the pod fails, if it does neither for five epochs (typically 6 hours), or if
                      the subnet raises its version key. Default: false.
                    type: boolean
                  window:
                    description: "Weekly maintenance window in which updates may start. Rollbacks ignore the window. Default: any time."
                    nullable: true
                    properties:
                      days:
                        description: "Days on which the window opens. Default: all days."
                        items:
                          description: A day of the week.
                          enum:
                          - Mon
                          - Tue
                          - Wed
                          - Thu
                          - Fri
                          - Sat
                          - Sun
                          type: string
                        maxItems: 7
                        type: array
                      end:
                        description: |-
                          Time at which the window closes, as `HH:MM` in UTC. If it is at or before `start`, the window closes the next
                          day.
                        pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                        type: string
                      start:
                        description: Time at which the window opens, as `HH:MM` in UTC.
                        pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                        type: string
                    required:
                    - end
                    - start
                    type: object
                type: object
                x-kubernetes-validations:
                - message: "updates.tag and updates.versions are mutually exclusive: remove one of them"
                  rule: "!has(self.tag) || !has(self.versions)"
              wallet:
                description: |-
                  Provides a wallet so that code written for the Bittensor SDK or Fiber runs unmodified. Applies to the containers
                  in `sidecar.containers`. Default: no wallet, so your code must use the sidecar API.

                  Example: `{}`
                nullable: true
                properties:
                  hotkey:
                    default: default
                    description: |-
                      Hotkey name, as in `--wallet.hotkey`. May contain letters, digits, dots, dashes and underscores.
                      Default: `default`.
                    maxLength: 64
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9._-]*$
                    type: string
                  mode:
                    default: Sidecar
                    description: |-
                      How the wallet signs:

                      - `Sidecar`: the wallet contains only public keys. A Python hook forwards messages and calls to the sidecar for
                        signing.
                      - `Mounted`: the wallet contains the hotkey. This works with any language, but your code can read the private
                        key.

                      Default: `Sidecar`.
                    enum:
                    - Sidecar
                    - Mounted
                    type: string
                  name:
                    default: default
                    description: |-
                      Wallet name, as in `--wallet.name`. May contain letters, digits, dots, dashes and underscores.
                      Default: `default`.
                    maxLength: 64
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9._-]*$
                    type: string
                  path:
                    default: ~/.bittensor/wallets
                    description: |-
                      Wallet directory in your container, as in `--wallet.path`. Must start with `/` or `~/`.
                      Default: `~/.bittensor/wallets`.
                    maxLength: 512
                    minLength: 1
                    type: string
                  pythonPrefixes:
                    description: |-
                      Python installation prefixes to add the hook to, in addition to `/usr/local`, `/usr` and `/opt/conda`. To find
                      the prefix, run `python -c 'import sys; print(sys.base_prefix)'`.

                      Example: `[/opt/conda/envs/subnet]`
                    items:
                      maxLength: 512
                      minLength: 1
                      type: string
                    maxItems: 8
                    type: array
                  strict:
                    description: |-
                      Use wallet and network names exactly as your code specifies them. If false, `Sidecar` mode substitutes this
                      hotkey for the first missing wallet that your code opens, and redirects `finney` to the Network's chain unless
                      that chain is testnet. Default: false.
                    type: boolean
                type: object
              watchdog:
                description: |-
                  Configures when the operator rolls back or restarts a validator that is not setting weights. Default: a change
                  is rolled back when the last weights are about to expire, and a hung validator is restarted at that time.
                nullable: true
                properties:
                  copyFiles:
                    description: |-
                      Copy your files before a new image or git commit starts, so that a rollback can restore them. The copy is stored
                      on the `state` volume and is limited to 2 GiB. Default: true.
                    nullable: true
                    type: boolean
                  restartAfterEpochs:
                    description: |-
                      Restart the pod after this many epochs without weights, 1 to 100. The operator allows an extra half epoch, so 2
                      typically means 3 hours. Validators only. Default: disabled.
                    format: uint32
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  restartAfterSeconds:
                    description: |-
                      Restart the pod after the `Serving` condition has been false for this many seconds, 60 to 86400. Choose a value
                      longer than your miner's startup time. Miners only. Default: disabled.
                    format: uint32
                    maximum: 86400.0
                    minimum: 60.0
                    nullable: true
                    type: integer
                  restartBeforeCutoff:
                    description: |-
                      Restart a validator that has stopped setting weights, in time for it to set new ones before the activity cutoff. It is not
                      restarted again until it has set weights or a full cutoff has passed. Only for validators. Default: true
                      if the pod has a state volume or another PersistentVolumeClaim, because a restart then keeps its scores.
                    nullable: true
                    type: boolean
                  restoreFiles:
                    description: |-
                      Restore the pre-update files during an automatic rollback, or an `undo` during a trial. If false, the rollback
                      saves a copy of the current files and leaves them in place. Set it to false if the files must match a database
                      on another volume. Default: true.
                    nullable: true
                    type: boolean
                  retries:
                    description: |-
                      Automatically retry a change that was rolled back: first after five epochs (typically 6 hours), then at doubling
                      intervals. A validator release that crashed is also retried once before that. Default: true.
                    nullable: true
                    type: boolean
                  trialEpochs:
                    description: |-
                      Number of epochs within which a changed pod must set weights, or a miner's axon must respond, 0 to 100. The
                      operator allows an extra half epoch, then rolls back. An epoch is typically 72 minutes. With 0, the pod only
                      needs to become ready. Default: until a validator's last weights are about to expire, or 75 blocks (15 minutes)
                      for a miner.
                    format: uint32
                    maximum: 100.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
            required:
            - template
            type: object
            x-kubernetes-validations:
            - message: "watchdog.restartAfterSeconds is for miners: use watchdog.restartAfterEpochs"
              rule: "!has(self.watchdog) || !has(self.watchdog.restartAfterSeconds)"
            - message: "hotkeySecretRef is required: name the Secret with the hotkey file, or set signer.remote or signer.delegate"
              rule: >-
                has(self.hotkeySecretRef) || (has(self.signer) && (has(self.signer.remote) ||
                has(self.signer.delegate)))
            - message: "hotkeySecretRef cannot be combined with signer.remote or signer.delegate, which keep the hotkey outside the cluster: remove one of them"
              rule: "!has(self.hotkeySecretRef) || !has(self.signer) || !(has(self.signer.remote) || has(self.signer.delegate))"
            - message: "hotkey is required if the hotkey file is encrypted or outside the cluster: enter the SS58 address of the hotkey"
              rule: >-
                has(self.hotkey) || (has(self.hotkeySecretRef) &&
                !has(self.hotkeySecretRef.passwordKey))
            - message: "wallet.mode Mounted requires a hotkey file to mount in your container: set hotkeySecretRef instead of signer.remote or signer.delegate, or use mode Sidecar"
              rule: "!has(self.wallet) || self.wallet.mode != 'Mounted' || has(self.hotkeySecretRef)"
            - message: "wallet.mode Mounted cannot be combined with axon.publish, because the sidecar does not submit transactions: let the subnet's code publish the axon, or use mode Sidecar"
              rule: "!has(self.wallet) || self.wallet.mode != 'Mounted' || !has(self.axon) || !has(self.axon.publish) || !self.axon.publish"
            - message: "wallet.mode Mounted cannot be combined with failoverAfterSeconds, because a container on an unreachable Kubernetes node can still sign: remove failoverAfterSeconds, or use mode Sidecar"
              rule: "!has(self.wallet) || self.wallet.mode != 'Mounted' || !has(self.failoverAfterSeconds)"
            - message: "more than one replica requires the hotkey, because standbys are members of the group: add signer.remote, or set replicas to 1"
              rule: "!has(self.replicas) || self.replicas == 1 || !has(self.signer) || !has(self.signer.delegate) || has(self.signer.remote)"
          status:
            default:
              observedGeneration: -1
            description: >-
              Observed state of the Validator or Miner. Chain data is updated even while the
              pod is stopped.
            nullable: true
            properties:
              checkpoint:
                description: Latest checkpoint of `spec.state` for the standbys.
                nullable: true
                properties:
                  bytes:
                    description: Checkpoint size in bytes.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  claim:
                    description: Name of the PVC that the checkpoint was taken from.
                    nullable: true
                    type: string
                  failingSince:
                    description: Time when subsequent checkpoints started to fail.
                    format: date-time
                    nullable: true
                    type: string
                  outdated:
                    description: |-
                      Whether checkpoints have failed for three intervals, or omit data that the validator is actively writing. If
                      true, a failover waits for the volume as if there were no checkpoint.
                    type: boolean
                  time:
                    description: Last time that the checkpoint matched the validator's files.
                    format: date-time
                    type: string
                required:
                - bytes
                - time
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
              crashes:
                description: >-
                  The last 10 crashes within 30 days, oldest first, including those of earlier
                  pods.
                items:
                  description: A crash, or a series of crashes with the same cause.
                  properties:
                    cause:
                      description: "Human-readable cause: the exit code, or `out of memory` with the container's limit."
                      type: string
                    container:
                      description: Name of the container.
                      type: string
                    count:
                      description: Number of crashes in the series.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    exitCode:
                      description: Exit code of the container.
                      format: int32
                      type: integer
                    revision:
                      description: Revision that the pod was running, as numbered in `history`.
                      format: uint32
                      minimum: 0.0
                      nullable: true
                      type: integer
                    time:
                      description: Time of the crash, or of the last one in a series.
                      format: date-time
                      type: string
                  required:
                  - cause
                  - container
                  - count
                  - exitCode
                  - time
                  type: object
                type: array
              group:
                description: State of the validator in the Raft group. Absent for miners.
                nullable: true
                properties:
                  appliedIndex:
                    description: >-
                      Index of the last log entry that this validator applied, at the last status
                      update.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  leader:
                    description: SS58 address of the leader's hotkey, as reported by this validator.
                    nullable: true
                    type: string
                  nodeId:
                    description: Raft node ID. A validator that loses its disk is assigned a new ID.
                    type: string
                  restoredIndex:
                    description: Index of the last log entry that the sidecar restored from disk when it started.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  role:
                    description: "Role in the group: `leader`, `follower`, `candidate`, `learner`, or `none` if the validator is not a member."
                    type: string
                  sharedRole:
                    description: >-
                      The same as `role`, but absent while the group has only this validator and its
                      store is empty.
                    nullable: true
                    type: string
                  term:
                    description: Raft term, as reported by this validator.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  tier:
                    description: >-
                      Name of the Network tier that ranks this validator in elections. Absent if the
                      validator is in no tier.
                    nullable: true
                    type: string
                required:
                - appliedIndex
                - nodeId
                - restoredIndex
                - role
                - term
                type: object
              history:
                description: The last 10 revisions, oldest first, plus the running revision if it is older.
                items:
                  description: >-
                    A revision of the pod (its template, images and sidecar) and the outcome of
                    running it.
                  properties:
                    cause:
                      description: Why the last trial failed.
                      nullable: true
                      type: string
                    change:
                      description: |-
                        What created the revision: `First` (the initial pod), `Edit` (a spec change), `Release` (an auto-update),
                        `EditAndRelease` (both), `Shared` (a Network or sidecar change), or `Tag` (a tag points to a different image).
                      type: string
                    images:
                      description: |-
                        Your containers' images, starting with the first container. If `source` is set, the git commit is listed before
                        them.
                      items:
                        type: string
                      type: array
                    result:
                      description: |-
                        Outcome of the revision:

                        - `Trial`: being tested.
                        - `Proven`: passed its trial.
                        - `Replaced`: superseded during its trial.
                        - `RollingBack`: failed, and the rollback is in progress.
                        - `RolledBack`: rolled back until the next automatic retry.
                        - `Final`: rolled back until you retry it.
                        - `Kept`: failed, but remains deployed because rolling back does not help.
                        - `Failed`: failed, and has since been superseded.
                      type: string
                    retryBlock:
                      description: Earliest block at which the operator retries the revision.
                      format: uint64
                      minimum: 0.0
                      nullable: true
                      type: integer
                    revision:
                      description: Revision number, starting at 1.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    time:
                      description: >-
                        Time when the result was recorded. Absent if an earlier Mycelium release
                        recorded it.
                      format: date-time
                      nullable: true
                      type: string
                  required:
                  - change
                  - result
                  - revision
                  type: object
                type: array
              holds:
                description: What keeps the validator or miner from running, apart from `spec.suspend`.
                items:
                  description: A hold that keeps the validator or miner from running.
                  properties:
                    id:
                      description: >-
                        Identifies the command that has the hold. Empty if only the manifest asks for
                        it.
                      type: string
                    owner:
                      description: Who took the hold.
                      type: string
                    reason:
                      description: Why the hold exists.
                      enum:
                      - Restoring
                      - MigrationReverted
                      - RestoreUnconfirmed
                      - BackingUp
                      - ShellOpen
                      - WaitingForData
                      - RestoringStore
                      type: string
                    since:
                      description: When the operator first saw the hold.
                      format: date-time
                      type: string
                  required:
                  - id
                  - owner
                  - reason
                  - since
                  type: object
                type: array
              hotkey:
                description: SS58 address of the hotkey in use.
                nullable: true
                type: string
              lostCommits:
                description: |-
                  Weight commits that the chain dropped, one per mechanism. An entry is removed once the chain applies newer
                  weights.
                items:
                  description: A weight commit that the chain dropped.
                  properties:
                    block:
                      description: Block that contains the weight commit.
                      format: uint64
                      minimum: 0.0
                      type: integer
                    mechanism:
                      description: ID of the mechanism that the weights were for.
                      format: uint8
                      maximum: 255.0
                      minimum: 0.0
                      type: integer
                    message:
                      description: Human-readable description of the cause and how to fix it.
                      type: string
                    reason:
                      description: |-
                        Error that caused the reveal to fail, for example `IncorrectWeightVersionKey`. Absent if the weight commit
                        expired or the cause is unknown.
                      nullable: true
                      type: string
                  required:
                  - block
                  - mechanism
                  - message
                  type: object
                type: array
              netuid:
                description: Subnet ID.
                format: uint16
                maximum: 65535.0
                minimum: 0.0
                nullable: true
                type: integer
              neuron:
                description: >-
                  On-chain state of the hotkey's neuron. Absent while the hotkey is not
                  registered.
                nullable: true
                properties:
                  active:
                    description: Whether the last weights are recent enough to have an effect.
                    type: boolean
                  activityCutoffBlocks:
                    description: Age of the weights in blocks at which the chain starts to ignore them.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  alphaPerDay:
                    description: |-
                      The last epoch's earnings, extrapolated to alpha per day. For a validator, these are dividends before they are
                      shared with delegators and parent hotkeys.
                    nullable: true
                    type: string
                  alphaStake:
                    description: Alpha staked on this subnet.
                    type: string
                  axon:
                    description: Published axon of the hotkey.
                    nullable: true
                    properties:
                      endpoint:
                        description: "`address:port` of the axon."
                        type: string
                      publishedAtBlock:
                        default: 0
                        description: Block at which the axon was published.
                        format: uint64
                        minimum: 0.0
                        type: integer
                    required:
                    - endpoint
                    type: object
                  block:
                    description: Block at which these values were read. Updated at least once per tempo.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  coldkey:
                    description: SS58 address of the coldkey that owns the hotkey.
                    type: string
                  consensus:
                    description: Consensus, 0 to 1.
                    type: string
                  dividends:
                    description: Dividends, 0 to 1.
                    type: string
                  emission:
                    description: |-
                      Emission in alpha for the last epoch, as reported by the chain. On subnets with several mechanisms, this is
                      lower than the actual earnings.
                    type: string
                  immuneUntilBlock:
                    description: Block at which the neuron's immunity period ends. Absent once it has ended.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  incentive:
                    description: Incentive in mechanism 0, from 0 to 1.
                    type: string
                  lastWeightsBlock:
                    description: |-
                      Block at which the hotkey last set weights, or 0 if it never has. With several mechanisms, this refers to the
                      mechanism with the oldest weights.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  lastWeightsTime:
                    description: >-
                      Time of `lastWeightsBlock`. Estimated at 12 seconds per block if the operator
                      observed the block late.
                    format: date-time
                    nullable: true
                    type: string
                  mechanisms:
                    description: Per-mechanism values. Absent if the subnet has only one mechanism.
                    items:
                      description: A neuron in one mechanism of its subnet.
                      properties:
                        active:
                          description: Whether the last weights are recent enough to have an effect.
                          type: boolean
                        incentive:
                          description: Incentive, 0 to 1.
                          type: string
                        lastWeightsBlock:
                          description: Block at which the hotkey last set weights, or 0 if it never has.
                          format: uint64
                          minimum: 0.0
                          type: integer
                        mechanism:
                          description: Mechanism ID.
                          format: uint8
                          maximum: 255.0
                          minimum: 0.0
                          type: integer
                        weightsAgeBlocks:
                          description: Number of blocks since `lastWeightsBlock`.
                          format: uint64
                          minimum: 0.0
                          nullable: true
                          type: integer
                      required:
                      - active
                      - incentive
                      - lastWeightsBlock
                      - mechanism
                      type: object
                    type: array
                  newlyRegistered:
                    description: |-
                      Whether the hotkey was registered within the last three epochs (typically 3.6 hours), in which case its first
                      weights may not have been revealed yet.
                    type: boolean
                  paidMiners:
                    description: >-
                      Number of miners that received emissions in the last epoch, excluding the
                      subnet owner's miners.
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  rank:
                    description: >-
                      Rank by earnings among the miners that received emissions, starting at 1.
                      Absent for all other neurons.
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  registeredAtBlock:
                    description: Block at which the hotkey was registered.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  replacedAfterRegistrations:
                    description: |-
                      Number of neurons that new registrations would deregister before this one. Absent if this neuron cannot
                      currently be deregistered.
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  stake:
                    description: Stake weight in alpha, which the chain uses to rank validators.
                    type: string
                  subnetBurn:
                    description: Fraction of miner emissions that the subnet burned in the last epoch, 0 to 1.
                    nullable: true
                    type: string
                  taoPerDay:
                    description: "`alphaPerDay` converted to TAO at the subnet's moving price. Absent if the subnet has no moving price."
                    nullable: true
                    type: string
                  taoStake:
                    description: TAO staked on the root network.
                    type: string
                  uid:
                    description: UID of the neuron in the subnet.
                    format: uint16
                    maximum: 65535.0
                    minimum: 0.0
                    type: integer
                  validatorPermit:
                    description: >-
                      Whether the hotkey has a validator permit. Without the permit its weights have
                      no effect.
                    type: boolean
                  vtrust:
                    description: Validator trust, 0 to 1.
                    type: string
                  weightsAgeBlocks:
                    description: Number of blocks from `lastWeightsBlock` to `block`.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  weightsAgeLimitBlocks:
                    description: |-
                      Age in blocks above which the weights are late for any validator: half of the activity cutoff, but at least two
                      epochs.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  weightsDueBlock:
                    description: Block after which the validator's next weights are considered late.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  weightsDueTime:
                    description: Estimated time of `weightsDueBlock`, at 12 seconds per block.
                    format: date-time
                    nullable: true
                    type: string
                required:
                - active
                - alphaStake
                - block
                - coldkey
                - consensus
                - dividends
                - emission
                - incentive
                - lastWeightsBlock
                - registeredAtBlock
                - stake
                - taoStake
                - uid
                - validatorPermit
                - vtrust
                type: object
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              outdatedStart:
                description: |-
                  The outdated checkpoint that the validator started from after a failover or switchover. The PVC in `claim`
                  contains newer files.
                nullable: true
                properties:
                  bytes:
                    description: Checkpoint size in bytes.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  claim:
                    description: Name of the PVC that the checkpoint was taken from.
                    nullable: true
                    type: string
                  failingSince:
                    description: Time when subsequent checkpoints started to fail.
                    format: date-time
                    nullable: true
                    type: string
                  outdated:
                    description: |-
                      Whether checkpoints have failed for three intervals, or omit data that the validator is actively writing. If
                      true, a failover waits for the volume as if there were no checkpoint.
                    type: boolean
                  time:
                    description: Last time that the checkpoint matched the validator's files.
                    format: date-time
                    type: string
                required:
                - bytes
                - time
                type: object
              phase:
                description: |-
                  Lifecycle phase of the pod:

                  - `Starting`: no pod has worked yet, so there is no revision to roll back to.
                  - `Working`: running the last known working revision. See `problems` for its current health.
                  - `OnTrial`: testing a new revision.
                  - `RollingBack`: the revision failed or was undone, and the pod is about to be replaced.
                  - `RollbackOnTrial`: checking that the previous revision still works after a rollback.
                  - `Kept`: the revision failed, but remains deployed because rolling back does not help.
                  - `Absent`: the pod does not exist.
                  - `Stopping`: the pod is terminating.
                  - `Lost`: the pod's Kubernetes node is unavailable.
                nullable: true
                type: string
              pod:
                description: State of the validator's or miner's pod.
                nullable: true
                properties:
                  files:
                    description: >-
                      What happened to your files in the last update or rollback, or why they could
                      not be copied.
                    nullable: true
                    type: string
                  image:
                    description: |-
                      Your container's image, or the repository and git commit if `source` is set. Unlike `history`, this is also
                      reported for a first pod that has not worked yet.
                    nullable: true
                    type: string
                  name:
                    description: Name of the pod.
                    type: string
                  node:
                    description: Kubernetes node that runs the pod.
                    nullable: true
                    type: string
                  pending:
                    description: |-
                      Reason why the pod does not match the spec yet, for example `OneAtATime`. See the `UpToDate` condition for
                      details. Absent if the pod is up to date.
                    nullable: true
                    type: string
                  phase:
                    description: Phase of the pod, such as `Running`.
                    nullable: true
                    type: string
                required:
                - name
                type: object
              problems:
                description: >-
                  Current problems, with root causes listed before their symptoms. Fix the first
                  one first.
                items:
                  description: A problem affecting a validator or miner.
                  properties:
                    cause:
                      description: Machine-readable detail that distinguishes different causes of the same reason.
                      nullable: true
                      type: string
                    health:
                      description: "Severity: `failing`, `warning` or `suspended`."
                      enum:
                      - failing
                      - warning
                      - suspended
                      - ok
                      type: string
                    message:
                      description: Human-readable description of the cause and how to fix it.
                      type: string
                    reason:
                      description: Machine-readable identifier in `CamelCase`.
                      type: string
                  required:
                  - health
                  - message
                  - reason
                  type: object
                type: array
              replicas:
                description: The active replica and the standbys. Absent without `spec.replicas`.
                items:
                  description: One replica of a Validator.
                  properties:
                    imageReady:
                      description: Whether the Kubernetes node has pulled the validator's images.
                      type: boolean
                    node:
                      description: Kubernetes node that runs the pod.
                      nullable: true
                      type: string
                    pod:
                      description: Name of the pod, if it exists.
                      nullable: true
                      type: string
                    ready:
                      description: Whether the pod is ready.
                      type: boolean
                    replica:
                      description: Replica index, starting at 0.
                      format: uint8
                      maximum: 255.0
                      minimum: 0.0
                      type: integer
                    role:
                      description: "`active` if this replica runs your validator, otherwise `standby`."
                      type: string
                  required:
                  - imageReady
                  - ready
                  - replica
                  - role
                  type: object
                type: array
              requests:
                description: Statistics for requests from validators. Present only on miners with an axon.
                nullable: true
                properties:
                  counted:
                    description: Whether the sidecar is counting requests. This requires the axon gate.
                    type: boolean
                  lastAnswerTime:
                    description: Time when the miner last answered a validator.
                    format: date-time
                    nullable: true
                    type: string
                  lastRefusalTime:
                    description: >-
                      Time when the miner last rejected a validator's request, for example with HTTP
                      403.
                    format: date-time
                    nullable: true
                    type: string
                  lastTooLargeTime:
                    description: Time of the last request that exceeded `axon.gate.maxBodyMiB`.
                    format: date-time
                    nullable: true
                    type: string
                  loss:
                    description: Present while the miner is answering no requests, or far fewer than usual.
                    nullable: true
                    properties:
                      answered:
                        description: Share of recent verified requests that were answered.
                        properties:
                          part:
                            description: Number of matching requests.
                            format: uint32
                            minimum: 0.0
                            type: integer
                          total:
                            description: Total number of requests.
                            format: uint32
                            minimum: 0.0
                            type: integer
                        required:
                        - part
                        - total
                        type: object
                      cause:
                        description: Most common result of the unanswered requests, for example `404`.
                        type: string
                      since:
                        description: Time when the operator detected the drop in answered requests.
                        format: date-time
                        type: string
                      usual:
                        description: >-
                          Share of requests that were answered before the drop. Absent if there were too
                          few requests.
                        nullable: true
                        properties:
                          part:
                            description: Number of matching requests.
                            format: uint32
                            minimum: 0.0
                            type: integer
                          total:
                            description: Total number of requests.
                            format: uint32
                            minimum: 0.0
                            type: integer
                        required:
                        - part
                        - total
                        type: object
                    required:
                    - answered
                    - cause
                    - since
                    type: object
                  reachable:
                    description: >-
                      Whether the operator can connect to the axon address published on chain. Absent
                      if no address is published.
                    nullable: true
                    type: boolean
                  refuses:
                    description: |-
                      Whether a working pod has rejected a validator's request. If true, rejections do not cause a new pod to fail its
                      trial.
                    type: boolean
                  results:
                    description: |-
                      Request counts for the last week, as semicolon-terminated periods, oldest first. Each period contains its end as
                      a Unix timestamp and a count per result, for example `1767225600,answered=24,500=2`. The result names match
                      `serving.requests.results` in the sidecar's status.
                    type: string
                  seen:
                    description: >-
                      The sidecar's start time and the counts already included in `results`, in the
                      same format.
                    type: string
                  serverErrors:
                    description: >-
                      Share of server errors in the last working pod's recent responses. Used as the
                      baseline for a new pod on trial.
                    nullable: true
                    properties:
                      part:
                        description: Number of matching requests.
                        format: uint32
                        minimum: 0.0
                        type: integer
                      total:
                        description: Total number of requests.
                        format: uint32
                        minimum: 0.0
                        type: integer
                    required:
                    - part
                    - total
                    type: object
                  unservedStake:
                    description: >-
                      Present while the miner does not answer the validators that hold most of the
                      stake.
                    nullable: true
                    properties:
                      cause:
                        description: >-
                          Result that the largest unserved validator received when the warning began, for
                          example `500`.
                        type: string
                      percent:
                        description: |-
                          Stake held by the unserved validators, as a percentage of the stake of all validators that sent requests in the
                          last day.
                        format: uint8
                        maximum: 255.0
                        minimum: 0.0
                        type: integer
                    required:
                    - cause
                    - percent
                    type: object
                type: object
              revision:
                description: Revision that the pod is running, as numbered in `history`.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              sidecar:
                description: State of the sidecar. Absent while the sidecar does not respond.
                nullable: true
                properties:
                  feeUnpaid:
                    description: Whether the last submission failed because the account cannot pay the fee.
                    type: boolean
                  registrySize:
                    description: Number of validators and miners in the sidecar's registry.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  synced:
                    description: Whether the sidecar's chain data is recent.
                    type: boolean
                  version:
                    description: Version of the sidecar.
                    type: string
                required:
                - registrySize
                - synced
                - version
                type: object
              unsupportedSidecars:
                description: >-
                  Sidecar images that have reported an unsupported version. A new pod gets the
                  operator's default image instead.
                items:
                  type: string
                type: array
              updates:
                description: Auto-update status. Present only if `spec.updates` is set.
                nullable: true
                properties:
                  alsoAvailable:
                    description: Other new images in the same release.
                    items:
                      type: string
                    type: array
                  available:
                    description: |-
                      Latest image in the registry, if it differs from `image`. The `ImageCurrent` condition explains why it has not
                      been deployed.
                    nullable: true
                    type: string
                  availableDigest:
                    description: Value to set in `approvedDigest` to approve all images in the pending release.
                    nullable: true
                    type: string
                  availableSince:
                    description: Time since which the release has been pending.
                    format: date-time
                    nullable: true
                    type: string
                  failed:
                    description: The last 20 images that were rolled back.
                    items:
                      type: string
                    type: array
                  image:
                    description: |-
                      Image that the pod is running or is about to run, including its digest. If `source` is set, this and the related
                      fields use the format `URL:REF@COMMIT`.
                    nullable: true
                    type: string
                type: object
              wallet:
                description: State of the wallet. Present only if `spec.wallet` is set.
                nullable: true
                properties:
                  fallback:
                    description: >-
                      The missing wallet that your code opened, as `WALLET/HOTKEY`. This resource's
                      hotkey is used in its place.
                    nullable: true
                    type: string
                  lastRefusal:
                    description: This pod's most recent refused signing request. Updated at most once a minute.
                    nullable: true
                    properties:
                      count:
                        description: Number of refusals since the sidecar started, up to this one.
                        format: int64
                        type: integer
                      message:
                        description: What was refused and how to fix it.
                        type: string
                      reason:
                        description: Machine-readable reason for the refusal.
                        type: string
                      reportedAt:
                        description: Time at which the operator reported the refusal in an Event.
                        format: date-time
                        type: string
                      time:
                        description: Time of the refusal.
                        format: date-time
                        type: string
                    required:
                    - count
                    - message
                    - reason
                    - reportedAt
                    - time
                    type: object
                  libraries:
                    description: Python libraries that the hook detected in your container.
                    items:
                      description: A Python library whose signing requests the hook forwards to the sidecar.
                      properties:
                        name:
                          description: Name of the package.
                          type: string
                        version:
                          description: Version of the package.
                          type: string
                      required:
                      - name
                      - version
                      type: object
                    type: array
                  mode:
                    description: "Mode of the running pod: `Sidecar` or `Mounted`."
                    enum:
                    - Sidecar
                    - Mounted
                    type: string
                required:
                - mode
                type: object
              watchdog:
                description: Whether the pod is working, and the deadline for a rollback or restart.
                nullable: true
                properties:
                  appliedBlock:
                    description: >-
                      Block at which this Validator set or committed the latest weights that the
                      chain has applied.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  countingSinceBlock:
                    description: "Block at which the watchdog timer started: when the pod started, or when the last external problem ended."
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deadlineBlock:
                    description: >-
                      Block at which the operator rolls back or restarts the pod if it is still not
                      working.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deadlineRule:
                    description: |-
                      Rule that determines `deadlineTime`, or `deadlineBlock` if no time is set, for example `WeightsExpire`. Run
                      `kubectl mycelium why` for an explanation.
                    nullable: true
                    type: string
                  deadlineTime:
                    description: >-
                      Time at which the operator rolls back an unready pod if it has still not
                      started.
                    format: date-time
                    nullable: true
                    type: string
                  hinderedSinceBlock:
                    description: Block at which the problem in `hindrance` began.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  hindrance:
                    description: >-
                      External problem that prevents the pod from working, such as a chain outage. No
                      deadline applies while it lasts.
                    nullable: true
                    type: string
                  intervalBlocks:
                    description: >-
                      Typical number of blocks between weight submissions. Absent until a single pod
                      has set weights twice.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  mechanisms:
                    description: |-
                      Mechanisms for which this Validator has requested weights in the last 48 hours. Weights in other mechanisms do not
                      prove that its pod works. Absent if the subnet has one mechanism, or if the sidecar does not submit the weights.
                    items:
                      format: uint8
                      maximum: 255.0
                      minimum: 0.0
                      type: integer
                    nullable: true
                    type: array
                  newestWeightsBlock:
                    description: >-
                      Block of the validator's latest weights or weight commit, in any of its own
                      mechanisms.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  nextCheckTime:
                    description: >-
                      Time by which the operator next checks the deadline. If the check is a minute
                      late, the watchdog timer is reset.
                    format: date-time
                    nullable: true
                    type: string
                  proof:
                    description: "How the pod passed its trial: by becoming ready (`Ready`), serving its axon (`Axon`) or setting weights (`Weights`)."
                    enum:
                    - Ready
                    - Axon
                    - Weights
                    nullable: true
                    type: string
                  recounted:
                    description: Whether an external problem has reset the watchdog timer since the last weights.
                    type: boolean
                  resumedTime:
                    description: Time when the operator last resumed after missing `nextCheckTime`.
                    format: date-time
                    nullable: true
                    type: string
                  run:
                    description: Hash of the pod and its images. Set once your container has started.
                    nullable: true
                    type: string
                  sentBlock:
                    description: |-
                      Block of the latest weights or weight commit submitted by this Validator. Only its own submissions are used to
                      measure `intervalBlocks` and `warmUpBlocks`.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  slowed:
                    description: |-
                      Whether chain calls have been rate-limited since the last weights. If true, the `spec.watchdog` limits and the
                      startup timeouts are doubled.
                    type: boolean
                  startedBlock:
                    description: Block at which your container started.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  versionKey:
                    description: The subnet's version key. Read only when `spec.updates` is set.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  versionKeyBlock:
                    description: Block at which the operator saw the version key increase.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  warmUpBlocks:
                    description: Number of blocks between a pod starting and first setting weights.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              week:
                description: >-
                  History of earnings, vtrust or rank, and restarts over the last week. Absent
                  until the hotkey is registered.
                nullable: true
                properties:
                  baseline:
                    description: |-
                      Baseline for detecting a drop in earnings: the best level sustained for three days in the last month. Uses the
                      row format of `epochs`.
                    type: string
                  baselineResetTime:
                    description: |-
                      Start of the last drop in earnings that lowered the baseline. Epochs before this time cannot raise the baseline
                      again.
                    format: date-time
                    nullable: true
                    type: string
                  diskFilling:
                    description: Whether the disk that holds the sidecar's volume is running out of space.
                    type: boolean
                  earningsFall:
                    description: Present for up to a day after a large drop in earnings.
                    nullable: true
                    properties:
                      cause:
                        description: Main cause of the drop in earnings.
                        enum:
                        - Burn
                        - SubnetEmission
                        - Stake
                        - Vtrust
                        - Rank
                        - Share
                        nullable: true
                        type: string
                      explanation:
                        description: Human-readable explanation of the cause, with figures.
                        nullable: true
                        type: string
                      since:
                        description: Time of the first epoch with low earnings.
                        format: date-time
                        type: string
                      until:
                        description: Time at which the warning ends, and the lower earnings become the baseline.
                        format: date-time
                        nullable: true
                        type: string
                      usualAlphaPerDay:
                        description: Earnings in alpha per day before the drop.
                        type: string
                    required:
                    - since
                    - usualAlphaPerDay
                    type: object
                  epochBlock:
                    default: 0
                    description: Block of the last epoch in `epochs`.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  epochs:
                    default: ""
                    description: |-
                      Up to 180 semicolon-terminated rows, oldest first. The comma-separated columns are: Unix timestamp, number of
                      epochs, restarts, alpha per day, TAO per day, disk usage in percent, rank, vtrust, the other validators' vtrust,
                      stake, alpha per day of all other validators or miners, and the fraction of miner emissions burned.
                    type: string
                  lowVtrust:
                    description: >-
                      Present while this validator's vtrust is well below the other validators'
                      vtrust.
                    nullable: true
                    properties:
                      epochs:
                        description: Number of consecutive epochs with low vtrust.
                        format: uint32
                        minimum: 0.0
                        type: integer
                      others:
                        description: Median vtrust of the other validators in the latest of these epochs.
                        type: string
                      since:
                        description: Time of the first epoch with low vtrust.
                        format: date-time
                        type: string
                    required:
                    - epochs
                    - others
                    - since
                    type: object
                  pod:
                    description: The pod whose restarts are counted.
                    nullable: true
                    properties:
                      restarts:
                        description: Number of times that your containers have restarted in this pod.
                        format: uint32
                        minimum: 0.0
                        type: integer
                      revision:
                        description: Revision that the pod is running.
                        format: uint32
                        minimum: 0.0
                        nullable: true
                        type: integer
                      startedTime:
                        description: Time when your container last started. Absent while it is not running.
                        format: date-time
                        nullable: true
                        type: string
                      uid:
                        description: Kubernetes UID of the pod.
                        type: string
                    required:
                    - restarts
                    - uid
                    type: object
                  vtrustJudgedFromBlock:
                    description: >-
                      Block at which low-vtrust checks begin. A new validator needs several epochs to
                      build up vtrust.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
            type: object
        required:
        - spec
        title: Validator
        type: object
        x-kubernetes-validations:
        - message: "metadata.name contains a dot: use letters, digits and dashes"
          rule: "!self.metadata.name.contains('.')"
        - message: "metadata.name is too long: use at most 47 characters"
          rule: size(self.metadata.name) <= 47
    selectableFields:
    - jsonPath: .spec.networkRef.name
    served: true
    storage: true
    subresources:
      status: {}
