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
    - jsonPath: .status.group.role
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
    - jsonPath: .status.conditions[?(@.type=="UpToDate")].message
      name: Update
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A validator of a subnet. The operator runs a Validator as one pod with one
          hotkey, and optionally with standbys.
        properties:
          spec:
            description: Desired state of the Validator.
            properties:
              allowHostAccess:
                description: |-
                  Accept a `template` with privileged containers, capabilities such as `SYS_ADMIN`, host paths such as the Docker socket,
                  `hostPID` or `shareProcessNamespace`. Such a container can read the hotkeys of all pods on its Kubernetes node: use
                  `signer.remote`, or a Kubernetes node for this pod alone. Default: false.
                type: boolean
              axon:
                default:
                  exposure: None
                  port: 8091
                description: "Port of the axon, and how peers reach the axon. Default: exposure `None` and port 8091."
                properties:
                  address:
                    description: |-
                      IP address that peers connect to: that of a router with NAT, of your own route with `Static`, or of a `LoadBalancer` that reports
                      only a name. Without `publish`, it replaces the address that a program with `wallet` publishes, except with these two exposures.
                    maxLength: 45
                    minLength: 2
                    nullable: true
                    type: string
                  drainSeconds:
                    description: |-
                      Seconds for which the open requests of a miner can continue before its program gets SIGTERM, 0 to 3600. They are added to the
                      grace period of the pod. Default: 30.
                    format: uint32
                    maximum: 3600.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  exposure:
                    description: |-
                      How peers reach the axon:

                      - `None`: peers cannot reach the axon.
                      - `ClusterIP`: through a Service inside the cluster.
                      - `NodePort`: on a port of every Kubernetes node.
                      - `HostPort`: on a port of the Kubernetes node that runs the pod.
                      - `LoadBalancer`: through a load balancer of the cloud provider.
                      - `Static`: at `address`, which must route to the pod by means outside the cluster.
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
                      Port that peers connect to, if a router forwards it to another one. It is only published, and opens nothing. Default: the node
                      port, or `port`.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  gate:
                    description: |-
                      Let the sidecar verify the requests of peers. Your container gets verified requests only. Default: the container
                      gets all requests.

                      Example: `{}`
                    nullable: true
                    properties:
                      maxBodyMiB:
                        description: "Largest request in MiB, 1 to 256. The sidecar's default memory limit grows by 16 times this value. Default: 8."
                        format: uint32
                        maximum: 256.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      port:
                        default: 9103
                        description: "Port of the pod on which the gate listens. Peers still connect to `axon.port`. Default: 9103."
                        format: int32
                        maximum: 65535.0
                        minimum: 1024.0
                        type: integer
                      schemes:
                        description: |-
                          Accepted schemes of signed requests:

                          - `Btauth`: `btauth/1` of the Bittensor SDK.
                          - `FiberPlain`: requests of Fiber without encryption.
                          - `FiberEncrypted`: requests of Fiber with an encrypted body.
                          - `Dendrite`: requests of the `Dendrite` of the Bittensor SDK 9 and 10.
                          - `Epistula`: requests with Epistula headers.

                          If the list has both schemes of Fiber, the first one counts where a signature is valid in both. Default: the first
                          three, in this order. With `wallet`, all five.
                        items:
                          description: A scheme of signed requests.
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
                        description: |-
                          Port on which your container gets the verified requests. The container should listen on 127.0.0.1 only. Default:
                          `axon.port`.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                    type: object
                    x-kubernetes-validations:
                    - message: "axon.gate.upstreamPort is the port of the gate itself: enter the port of your container"
                      rule: "!has(self.upstreamPort) || self.upstreamPort != self.port"
                  loadBalancerClass:
                    description: |-
                      Controller that creates the load balancer. Kubernetes cannot change it: set `exposure` to `ClusterIP` in between. Default: that of
                      the cloud provider.
                    maxLength: 317
                    minLength: 1
                    nullable: true
                    type: string
                  nodePort:
                    description: "Port on every Kubernetes node, only with exposure `NodePort`. Default: Kubernetes chooses a free port."
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  port:
                    default: 8091
                    description: "Port on which your container serves the axon, and to which peers connect, 1 to 65535. Default: 8091."
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  publish:
                    description: |-
                      Publish the address of the axon on the chain, and publish it again when it changes. The address is `address`, that
                      of the load balancer, or that of the Kubernetes node that runs the pod. Default: false.
                    type: boolean
                  serviceAnnotations:
                    additionalProperties:
                      type: string
                    description: |-
                      Annotations of the axon's Service, such as those that give a load balancer a fixed address. Default: none.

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
                - message: "axon.publish needs an axon that peers can reach: set axon.exposure to another value than None"
                  rule: self.exposure != 'None' || !has(self.publish) || !self.publish
              coldkey:
                description: |-
                  SS58 address of the coldkey that must own the hotkey on the chain. Never enter the coldkey itself.
                  Default: the owner is not checked.
                nullable: true
                pattern: ^[1-9A-HJ-NP-Za-km-z]{46,50}$
                type: string
              failover:
                description: "What happens if the pod's Kubernetes node dies or is drained. Default: the pod continues on another one."
                nullable: true
                properties:
                  emptyStateAfterSeconds:
                    description: |-
                      Seconds for which the pod waits for its Kubernetes node if the volume of `state` cannot move, 30 to 2592000. Then it starts
                      elsewhere with an empty state. Default: 10 minutes, and a validator also waits until its weights have reached half of
                      the subnet's activity cutoff.
                    format: uint32
                    maximum: 2592000.0
                    minimum: 30.0
                    nullable: true
                    type: integer
                  enabled:
                    default: true
                    description: "Continue on another Kubernetes node, with new volumes if the old ones cannot move. Default: true."
                    type: boolean
                type: object
              failoverAfterSeconds:
                description: |-
                  Seconds for which the pod's Kubernetes node must be silent before the pod moves, 60 to 86400. A pod that still renews its
                  signing lease never moves. Default: the pod moves as soon as that lease has expired.

                  Example: `300`
                format: uint32
                maximum: 86400.0
                minimum: 60.0
                nullable: true
                type: integer
              hotkey:
                description: |-
                  SS58 address of the hotkey. Required if the hotkey file is encrypted, and if the hotkey stays outside the cluster.
                  Default: the address in the hotkey file.

                  Example: `5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY`
                nullable: true
                pattern: ^[1-9A-HJ-NP-Za-km-z]{46,50}$
                type: string
              hotkeySecretRef:
                description: |-
                  Secret that contains the hotkey file. Only the sidecar can read it, unless `wallet.mode` is `Mounted`. Another hotkey
                  replaces the pod, and has a volume of its own. Required, unless `signer.remote` or `signer.delegate` is set.
                nullable: true
                properties:
                  key:
                    default: hotkey
                    description: |-
                      Key of the Secret that contains the hotkey file, a copy of `~/.bittensor/wallets/NAME/hotkeys/HOTKEY`.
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
                      Key of the Secret that contains the password of an encrypted hotkey file. The sidecar then needs a memory limit of
                      at least 640Mi, which is the default in this case, and you enter the address of the hotkey in `hotkey`.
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
                description: "Network of the subnet to validate on. Cannot be changed: each subnet needs a Validator with a name of its own."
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
                  Leave this Validator alone: the operator changes none of its objects, and does not restart its pod. The status is still
                  updated. Default: false.
                type: boolean
              replicas:
                description: |-
                  Number of pods on different Kubernetes nodes, 1 to 7. One runs your program. The others are standbys: they are members of the
                  group, have a copy of `state`, and reserve the resources of the program. Use 3, so that the store survives a failure.
                  Default: 1.

                  Example: `3`
                format: uint8
                maximum: 7.0
                minimum: 1.0
                nullable: true
                type: integer
              sidecar:
                description: Overrides of the Network's sidecar settings.
                nullable: true
                properties:
                  caBundle:
                    description: |-
                      ConfigMap with certificates of your own authorities in PEM format, which the sidecar accepts in addition to the
                      public ones. The ConfigMap must be in the namespace of the node. Default key: `ca.crt`. Default: the Network's
                      `sidecar.caBundle`.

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
                  chainPort:
                    description: |-
                      Port on 127.0.0.1 at which your containers reach the chain, 1024 to 65535. Default: none if the Network has endpoints of its
                      own. Otherwise 9944, or 28473 if the pod has `hostNetwork` or uses port 9944 itself.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                  containers:
                    description: |-
                      Names of the containers in `template` that can use the sidecar, and so sign with the hotkey. Each of them has
                      idempotency keys and request rates of its own. Default: the first container.
                    items:
                      type: string
                    maxItems: 32
                    nullable: true
                    type: array
                  env:
                    description: |-
                      Environment variables of the sidecar, such as those of a proxy. The variables `MYCELIUM_…` of
                      `mycelium-sidecar run --help` set options that have no field here. They are
                      added to those of the Network's `sidecar.env`.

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
                      Port of the pod for the sidecar's status, probes and metrics, 1024 to 65535. Its name is `mycelium-http`. Default:
                      28471 with `wallet`, otherwise 9100.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                  image:
                    description: "Image of the sidecar. Default: the image of the Network's `sidecar.image`."
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  log:
                    description: "Log filter of the sidecar, such as `info` or `info,sidecar_consensus=debug`. Default: `info`."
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
                      Port of the pod for the validator group and store clients, 1024 to 65535. Its name is `mycelium-peer`. The Service of a
                      Validator always has port 9101 for it. Default: 28472 with `wallet`, otherwise 9101.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                  probeIntervalSeconds:
                    description: |-
                      Seconds between two probes of the same axon. 0 turns the probes off. Minimum 60, unless the Network allows private
                      addresses. Default: the Network's
                      `sidecar.probeIntervalSeconds`.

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
                  What the sidecar signs, and with which key. Default: the hotkey in `hotkeySecretRef`, and a policy that suits all
                  subnets.
                nullable: true
                properties:
                  acceptForeignBefore:
                    description: |-
                      Continue to sign although another process signed with this hotkey, if the sidecar found this before the given
                      block. Stop the other process first. The condition `Signing` gives the block. Default: the sidecar stops signing.

                      Example: `4512345`
                    format: uint64
                    maximum: 9007199254740991.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  delegate:
                    description: >-
                      Account that submits extrinsics for the hotkey, so that the hotkey can stay
                      outside the cluster.
                    nullable: true
                    properties:
                      grant:
                        default: Weights
                        description: |-
                          Permission that the hotkey has given to the account:

                          - `Weights`: weight delegate of one subnet. Needs a chain with spec version 494 or later.
                          - `Proxy`: proxy, for the calls that the type of the proxy allows.

                          Default: `Weights`.
                        enum:
                        - Weights
                        - Proxy
                        type: string
                      secretRef:
                        description: |-
                          Secret that contains the key file of the account. Several subnets can share it. Default key:
                          `hotkey`.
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
                    required:
                    - secretRef
                    type: object
                  policy:
                    description: |-
                      What your containers can have signed. The first policy restarts the pod. Later changes apply while the pod runs.
                      Default: weights, axons, commitments and messages, with rates that suit all subnets.
                    nullable: true
                    properties:
                      calls:
                        description: "Calls to the chain: `SetWeights`, `CommitWeights`, `ServeAxon`, `SetCommitment`. Default: all."
                        items:
                          description: A call to the chain that a policy can allow.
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
                        description: "Purposes of signed messages, at most 64. Default: `bytes` with the form `Bytes`, and `app` with the form `Prefixed`."
                        items:
                          description: A purpose of signed messages.
                          properties:
                            form:
                              description: |-
                                What is signed:

                                - `Bytes`: the message between `<Bytes>` and `</Bytes>`, as wallets in browsers do.
                                - `Prefixed`: the message after `mycelium:message:v1:` and the name of the domain.
                                - `Raw`: the message itself, if it starts with `prefix`.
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
                              description: Start of all messages of a `Raw` domain, at least 4 characters.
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
                          Regular expressions for the messages of `wallet`, at most 32. A message must match one of them as a whole. Default: all
                          messages.

                          Example: `['[0-9]+\.5\w+\.5\w+\..*']`
                        items:
                          maxLength: 512
                          type: string
                        maxItems: 32
                        nullable: true
                        type: array
                      otherCalls:
                        description: |-
                          Calls that `wallet` can submit in addition to `calls`, at most 32. Default: none.

                          Example: `[{name: System.remark}]`
                        items:
                          description: A call to the chain that is refused unless the policy names it.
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
                          How often each container can request signatures.

                          Example: `{weights: {burst: 4, everySeconds: 60}}`
                        nullable: true
                        properties:
                          axon:
                            description: "Axons. Default: 3 at once, then one every 300 seconds. With `wallet`: 64, then one a second."
                            nullable: true
                            properties:
                              burst:
                                description: Number of signatures at once.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds until the next signature, such as `60` or `0.5`.
                                format: double
                                maximum: 1000000000.0
                                minimum: 1.0e-6
                                type: number
                            required:
                            - burst
                            - everySeconds
                            type: object
                          commitment:
                            description: "Commitments. Default: 4 at once, then one every 60 seconds. With `wallet`: 64, then one a second."
                            nullable: true
                            properties:
                              burst:
                                description: Number of signatures at once.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds until the next signature, such as `60` or `0.5`.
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
                              Messages and signed requests. Default: 1024 at once, then one every 0.01 seconds. With `wallet`: 10000, then
                              10000 a second.
                            nullable: true
                            properties:
                              burst:
                                description: Number of signatures at once.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds until the next signature, such as `60` or `0.5`.
                                format: double
                                maximum: 1000000000.0
                                minimum: 1.0e-6
                                type: number
                            required:
                            - burst
                            - everySeconds
                            type: object
                          other:
                            description: "Calls in `otherCalls`. Default: 16 at once, then one every 12 seconds."
                            nullable: true
                            properties:
                              burst:
                                description: Number of signatures at once.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds until the next signature, such as `60` or `0.5`.
                                format: double
                                maximum: 1000000000.0
                                minimum: 1.0e-6
                                type: number
                            required:
                            - burst
                            - everySeconds
                            type: object
                          weights:
                            description: "Weights. Default: 4 at once, then one every 60 seconds. With `wallet`: 64, then one a second."
                            nullable: true
                            properties:
                              burst:
                                description: Number of signatures at once.
                                format: uint32
                                minimum: 1.0
                                type: integer
                              everySeconds:
                                description: Seconds until the next signature, such as `60` or `0.5`.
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
                          Limits of weights.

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
                            description: "Maximum share of one neuron, above 0 and up to 1. Default: 1."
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
                            description: "The only accepted version key. Default: any."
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
                      ConfigMap with the policy as a JSON file, instead of `policy`. Changes apply within a minute, without a restart.
                      Default key: `policy.json`.

                      Example: `{name: signer-policy}`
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
                  remote:
                    description: Signer on another machine that holds the hotkey.
                    nullable: true
                    properties:
                      address:
                        description: Address of the remote signer, as `host:port`.
                        maxLength: 260
                        minLength: 3
                        pattern: ^.+:[0-9]{1,5}$
                        type: string
                      id:
                        description: "Public id of the remote signer, which `signer serve` prints: 64 hexadecimal digits."
                        pattern: ^[0-9a-f]{64}$
                        type: string
                      identitySecretRef:
                        description: |-
                          Secret that contains the TLS key of this node. `mycelium-sidecar signer identity FILE` creates the key.
                          Default key: `identity`.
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
                      Send no weights while the sidecar cannot write its Lease, so that two pods never set weights at the same time. A change
                      restarts the pod. Default: weights continue while the API server does not answer.
                    type: boolean
                type: object
                x-kubernetes-validations:
                - message: "signer.policy and signer.policyRef exclude each other: remove one of them"
                  rule: "!has(self.policy) || !has(self.policyRef)"
              source:
                description: |-
                  Run your program from a git repository, without an image of your own. Applies to the containers in `sidecar.containers`, and
                  implies `state`. Default: the image has the program.

                  Example: `{repository: "https://git.example/owner/subnet.git"}`
                nullable: true
                properties:
                  initialCommit:
                    description: |-
                      Full hash of the commit that the first pod runs, in place of the newest one of `ref`. It gets exactly the versions of
                      `initialRequirements`, and later commits keep packages that their lock file does not name. `adopt` sets it to the commit of
                      your clone until the migration has succeeded.
                    nullable: true
                    pattern: ^([0-9a-f]{40}|[0-9a-f]{64})$
                    type: string
                  initialRequirements:
                    description: |-
                      Python packages that an empty virtual environment gets before the installation, at most 1000. They keep their versions unless
                      a commit needs others, and stay installed if its lock file does not name them. `import` enters those of your old environment.
                      For a package that is not from an index, write `NAME@./PATH` with a path in the repository, or `NAME@URL`.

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
                      Shell commands that install a commit into the virtual environment. Default: `uv.lock` or `poetry.lock`, or else
                      `requirements.txt` and the project itself.

                      Example: `uv pip install -r requirements/validator.txt`
                    maxLength: 8192
                    minLength: 1
                    nullable: true
                    type: string
                  packages:
                    description: |-
                      Debian packages for the installation and the program, at most 64. The containers must run as root.

                      Example: `[ffmpeg]`
                    items:
                      maxLength: 128
                      pattern: ^[a-z0-9][a-z0-9+.-]*[a-z0-9+]$
                      type: string
                    maxItems: 64
                    type: array
                  ref:
                    description: |-
                      A branch, a tag, or the full hash of a commit. With `updates`, the pod follows it. Otherwise it keeps the commit that the
                      operator has found first. Default: the default branch.
                    maxLength: 200
                    minLength: 1
                    nullable: true
                    type: string
                  repository:
                    description: >-
                      URL of the repository, without credentials. It starts with `https://` or
                      `http://`, or with `git://` if `ref` is a hash.
                    maxLength: 512
                    minLength: 1
                    type: string
                  secretRef:
                    description: >-
                      Secret with the keys `username` and `password` for a private repository.
                      Neither the installation nor the program gets them.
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
                  Persistent volume for the files of your program, such as its scores. Applies to the containers in
                  `sidecar.containers`. `storage.retention` also applies to this volume. Default: the files end with the pod.

                  Example: `{}`
                nullable: true
                properties:
                  checkpoint:
                    description: "How the data is copied to the standbys of a Validator with `replicas`. Default: every minute, up to 16 MiB."
                    nullable: true
                    properties:
                      intervalSeconds:
                        default: 60
                        description: "Seconds between two checkpoints, 1 to 86400. Default: 60."
                        format: uint32
                        maximum: 86400.0
                        minimum: 1.0
                        type: integer
                      maxMiB:
                        default: 16
                        description: |-
                          Largest size of the directory in MiB, 1 to 256. A larger one is not copied, and the condition `StateCopied` says so.
                          Default: 16.
                        format: uint32
                        maximum: 256.0
                        minimum: 1.0
                        type: integer
                    type: object
                  exclude:
                    description: |-
                      Up to 64 gitignore patterns for files that backups, checkpoints and rollbacks leave out. They are relative to each data
                      directory: `path`, the git checkout, the home directory, and each PVC in `template`. With standbys, a change restarts the pod.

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
                      Directory of the volume in your container. Starts with `/` or `~/`. `~` is the variable `HOME` of the container in
                      `template`, or `/root`. Default: `~/.bittensor/miners`, where programs from the subnet template keep their scores.
                    maxLength: 512
                    minLength: 1
                    type: string
                  size:
                    default: 1Gi
                    description: |-
                      Size of the volume. An existing volume grows if its storage class supports expansion, and never shrinks. Default: `1Gi`, which
                      stands for `30Gi` with `source`.
                    nullable: false
                    x-kubernetes-int-or-string: true
                  storageClassName:
                    description: "Storage class of the volume. Cannot be changed. Default: `storage.storageClassName`."
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: "state.storageClassName cannot be changed: remove state, delete its PersistentVolumeClaim, and add state again"
                  rule: >-
                    has(self.storageClassName) == has(oldSelf.storageClassName) &&
                    (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)
                - message: "state.size is no quantity: enter a size such as 10Gi"
                  rule: "!isQuantity(string(oldSelf.size)) || isQuantity(string(self.size))"
              storage:
                default:
                  retention: Retain
                  size: 1Gi
                description: |-
                  Persistent volume for the log and state of the group, and for the journal of the extrinsics that the sidecar
                  signs.
                properties:
                  retention:
                    default: Retain
                    description: |-
                      What happens to the volumes when the resource is deleted:

                      - `Retain`: the volumes are kept. A new resource of the same kind and name uses the volume of its hotkey again.
                      - `Delete`: the volumes are deleted.

                      Default: `Retain`.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  size:
                    default: 1Gi
                    description: "Size of the volume. An existing volume grows if its storage class supports expansion, and never shrinks. Default: `1Gi`."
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
                - message: "storage.size is no quantity: enter a size such as 10Gi"
                  rule: "!isQuantity(string(oldSelf.size)) || isQuantity(string(self.size))"
              suspend:
                default: false
                description: "Stop the pod and keep everything else, including the status. Default: false."
                type: boolean
              template:
                description: |-
                  Template of your pod. The operator adds the sidecar, its volumes and the socket.

                  Reserved for the sidecar: the container name `sidecar`, volume names that start with `mycelium-`, and the Secret
                  of the hotkey, unless `wallet.mode` is `Mounted`.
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
                  Update the image of a container from its registry, or the commit of `source`, and go back if the new one does not work.
                  Default: no updates.

                  Example: `{}`
                nullable: true
                properties:
                  additionalImages:
                    description: >-
                      Other images of the template to follow, at most 8. Images that are not listed
                      stay as they are.
                    items:
                      description: |-
                        Another image that `updates` follows.

                        Example: `{container: worker}`
                      properties:
                        container:
                          description: Name of a container in `template` that has the image.
                          maxLength: 63
                          minLength: 1
                          type: string
                        tag:
                          description: "Tag to follow. Default: the tag of the image."
                          nullable: true
                          pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$
                          type: string
                        versions:
                          description: Follow the highest tag in this range of versions.
                          maxLength: 128
                          minLength: 1
                          nullable: true
                          type: string
                      required:
                      - container
                      type: object
                      x-kubernetes-validations:
                      - message: "an additional image has tag and versions: remove one of them"
                        rule: "!has(self.tag) || !has(self.versions)"
                    maxItems: 8
                    type: array
                  approvedDigest:
                    description: |-
                      Digest of the image that you approve: `sha256:` and 64 hexadecimal digits, or the hash of a commit. A release of several
                      images has one digest for all of them, in `status.updates.availableDigest`.
                    nullable: true
                    pattern: ^((sha256:)?[0-9a-f]{64}|[0-9a-f]{40})$
                    type: string
                  container:
                    description: |-
                      Name of the container in `template`. All containers with the same image move together.
                      Default: the first container of `sidecar.containers`, or of the template.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  delaySeconds:
                    description: "Seconds for which an image must have been the newest one before the pod gets it, at most 30 days. Default: 0."
                    format: uint32
                    maximum: 2592000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  intervalSeconds:
                    description: |-
                      Seconds between two checks of the registry, 10 to 86400. A raised version key of the subnet starts a check earlier.
                      Default: 300.
                    format: uint32
                    maximum: 86400.0
                    minimum: 10.0
                    nullable: true
                    type: integer
                  paths:
                    description: |-
                      Only with `source`: files or directories of the repository, at most 16. A commit is installed only if one of them differs from
                      the running commit, or the subnet has raised its version key. Default: each commit is installed.

                      Example: `[my_subnet/__init__.py]`
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 16
                    type: array
                  plainHttp:
                    description: "Connect to the registry without TLS, also with the credentials of the pull secret. Default: false."
                    type: boolean
                  requireApproval:
                    description: "Update only to the image with `approvedDigest`. The condition `ImageCurrent` names the digest that waits. Default: false."
                    type: boolean
                  tag:
                    description: "Tag to follow. Default: the tag of the container's image."
                    nullable: true
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$
                    type: string
                  versions:
                    description: |-
                      Follow the highest tag in this range of versions. Tags have the form `1.4.2` or `v1.4.2`, and others are ignored.

                      Example: `">=1.4, <3"`
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                  waitForFirstPod:
                    description: |-
                      Start no update until the first pod has set weights or served, has failed, or has been silent for five epochs, or until the
                      subnet raises its version key. So the first update has a working pod to go back to. Default: false.
                    type: boolean
                  window:
                    description: "Time of the week in which updates start. A rollback does not wait for it. Default: any time."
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
                        description: >-
                          Time at which the window closes, as `HH:MM` in UTC. If this is not after
                          `start`, it closes on the next day.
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
                - message: "updates has tag and versions: remove one of them"
                  rule: "!has(self.tag) || !has(self.versions)"
              wallet:
                description: |-
                  Give a wallet to a program that uses the Bittensor SDK or Fiber, so that the program runs unmodified. Applies to the
                  containers in `sidecar.containers`. Default: no wallet, so the program must use the sidecar's API.

                  Example: `{}`
                nullable: true
                properties:
                  hotkey:
                    default: default
                    description: |-
                      Name of the hotkey's file in the wallet, as in `--wallet.hotkey`: letters, digits, dots, dashes and underscores.
                      Default: `default`.
                    maxLength: 64
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9._-]*$
                    type: string
                  mode:
                    default: Sidecar
                    description: |-
                      What the wallet contains:

                      - `Sidecar`: public keys only. A hook in Python sends messages and calls to the sidecar, which signs them.
                      - `Mounted`: the hotkey. Your program signs, in any language, and can read the key.

                      Default: `Sidecar`.
                    enum:
                    - Sidecar
                    - Mounted
                    type: string
                  name:
                    default: default
                    description: "Name of the wallet, as in `--wallet.name`: letters, digits, dots, dashes and underscores. Default: `default`."
                    maxLength: 64
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9._-]*$
                    type: string
                  path:
                    default: ~/.bittensor/wallets
                    description: |-
                      Directory with the wallets of your program, as in `--wallet.path`. Starts with `/` or `~/`. Default:
                      `~/.bittensor/wallets`.
                    maxLength: 512
                    minLength: 1
                    type: string
                  pythonPrefixes:
                    description: |-
                      Prefixes of Python installations that get the hook, in addition to `/usr/local`, `/usr` and `/opt/conda`.
                      `python -c 'import sys; print(sys.base_prefix)'` prints the prefix.

                      Example: `[/opt/conda/envs/subnet]`
                    items:
                      maxLength: 512
                      minLength: 1
                      type: string
                    maxItems: 8
                    type: array
                  strict:
                    description: |-
                      Use wallets and networks exactly as your program names them. Otherwise, in the mode `Sidecar`, the first wallet that does
                      not exist falls back to this hotkey, and `finney` leads to the Network's chain, unless that is the test network.
                      Default: false.
                    type: boolean
                type: object
              watchdog:
                description: |-
                  When a changed pod that sets no weights is rolled back, and when a pod without weights restarts. Default: rollback
                  when the last weights are about to expire, and no restart.
                nullable: true
                properties:
                  copyFiles:
                    description: |-
                      Copy the program's files before another image or commit starts, and give that copy to a rollback. The copy has up to 2 GiB, and
                      is on the volume of `state`. Default: true.
                    nullable: true
                    type: boolean
                  restartAfterEpochs:
                    description: |-
                      Epochs without weights after which the pod restarts, 1 to 100. Half an epoch is added. Only for validators. Default: the
                      pod does not restart.
                    format: uint32
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  restartAfterSeconds:
                    description: |-
                      Seconds for which the condition `Serving` is false before the pod restarts, 60 to 86400. Choose more than the program needs to
                      load. Only for miners. Default: the pod does not restart.
                    format: uint32
                    maximum: 86400.0
                    minimum: 60.0
                    nullable: true
                    type: integer
                  restartBeforeCutoff:
                    description: |-
                      Restart a validator that has stopped setting weights, in time for it to set new ones before the activity cutoff. It is not
                      restarted again until it has set weights or a full cutoff has passed. Only for validators. Default: false.
                    nullable: true
                    type: boolean
                  restoreFiles:
                    description: |-
                      Whether an automatic rollback restores the files from before the update. If false, it saves a copy of the current files and
                      keeps them, as `undo` does. Choose false if the files must match a database on another volume. Default: true.
                    nullable: true
                    type: boolean
                  retries:
                    description: |-
                      Try a change again that the operator has rolled back: after five epochs, and then with doubling pauses. A validator release
                      that crashed also gets an earlier retry. Default: true.
                    nullable: true
                    type: boolean
                  trialEpochs:
                    description: |-
                      Epochs in which a changed pod must set weights, or a miner's axon must answer, 0 to 100. Half an epoch is added. After
                      that, the last working pod returns. With 0, a ready pod is enough. Default: until the validator's last weights
                      are about to expire, and 75 blocks for a miner.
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
            - message: "hotkeySecretRef excludes signer.remote and signer.delegate, which keep the hotkey outside the cluster: remove one of them"
              rule: "!has(self.hotkeySecretRef) || !has(self.signer) || !(has(self.signer.remote) || has(self.signer.delegate))"
            - message: "hotkey is required if the hotkey file is encrypted or outside the cluster: enter the SS58 address of the hotkey"
              rule: >-
                has(self.hotkey) || (has(self.hotkeySecretRef) &&
                !has(self.hotkeySecretRef.passwordKey))
            - message: "wallet.mode Mounted gives the hotkey file to your program: set hotkeySecretRef instead of signer.remote or signer.delegate, or use mode Sidecar"
              rule: "!has(self.wallet) || self.wallet.mode != 'Mounted' || has(self.hotkeySecretRef)"
            - message: "wallet.mode Mounted excludes axon.publish, because the sidecar submits nothing: let your program publish the axon, or use mode Sidecar"
              rule: "!has(self.wallet) || self.wallet.mode != 'Mounted' || !has(self.axon) || !has(self.axon.publish) || !self.axon.publish"
            - message: "wallet.mode Mounted excludes failoverAfterSeconds, because the program on a silent Kubernetes node can still sign: remove failoverAfterSeconds, or use mode Sidecar"
              rule: "!has(self.wallet) || self.wallet.mode != 'Mounted' || !has(self.failoverAfterSeconds)"
            - message: "replicas needs the hotkey, because standbys are members of the group: add signer.remote, or set replicas to 1"
              rule: "!has(self.replicas) || self.replicas == 1 || !has(self.signer) || !has(self.signer.delegate) || has(self.signer.remote)"
          status:
            default:
              observedGeneration: -1
            description: >-
              Observed state of the Validator or Miner. The chain's values are updated even
              while the pod is stopped.
            nullable: true
            properties:
              checkpoint:
                description: Last copy of `spec.state` for the standbys.
                nullable: true
                properties:
                  bytes:
                    description: Size of the copy.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  claim:
                    description: Name of the claim whose directory was copied.
                    nullable: true
                    type: string
                  failingSince:
                    description: Time since which later copies have failed.
                    format: date-time
                    nullable: true
                    type: string
                  outdated:
                    description: |-
                      Whether they have failed for three intervals, or lack data that the validator keeps writing.
                      A move then waits for the volume, as it does without a copy.
                    type: boolean
                  time:
                    description: Last time at which the copy was equal to the directory.
                    format: date-time
                    type: string
                required:
                - bytes
                - time
                type: object
              conditions:
                description: Conditions of the node. `Ready` gives the first problem to fix.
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
                    description: Raft node id. A validator that loses its disk gets a new id.
                    type: string
                  restoredIndex:
                    description: Index of the last log entry that the sidecar restored from disk when it started.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  role:
                    description: "Role in the group: `leader`, `follower`, `candidate`, `learner`, or `none` if the validator is not a member."
                    type: string
                  term:
                    description: Raft term, as reported by this validator.
                    format: uint64
                    minimum: 0.0
                    type: integer
                required:
                - appliedIndex
                - nodeId
                - restoredIndex
                - role
                - term
                type: object
              history:
                description: The last 10 revisions, oldest first, and an older one if the pod runs it.
                items:
                  description: All that a pod has run, and the result.
                  properties:
                    cause:
                      description: Why the last trial has failed.
                      nullable: true
                      type: string
                    change:
                      description: "What was new: `First`, `Edit`, `Release`, `EditAndRelease`, `Shared` (the Network or the sidecar), or `Tag` (a tag has moved)."
                      type: string
                    images:
                      description: >-
                        Images of the program, the first container first. A commit of `source` comes
                        before them.
                      items:
                        type: string
                      type: array
                    result:
                      description: |-
                        `Trial`, `Proven`, `Replaced` (during its trial), `RollingBack`, `RolledBack` (until its next try), `Final` (rolled back
                        until you retry it), `Kept` (a rollback does not help), or `Failed` (and replaced since).
                      type: string
                    retryBlock:
                      description: Block from which the revision is tried again.
                      format: uint64
                      minimum: 0.0
                      nullable: true
                      type: integer
                    revision:
                      description: Number of the revision, from 1.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    time:
                      description: Time of the result. Absent for results of an earlier release.
                      format: date-time
                      nullable: true
                      type: string
                  required:
                  - change
                  - result
                  - revision
                  type: object
                type: array
              hotkey:
                description: SS58 address of the hotkey that the node runs.
                nullable: true
                type: string
              lostCommits:
                description: >-
                  Commits of weights that the chain has dropped, one for each mechanism in which
                  it has applied no newer weights.
                items:
                  description: Committed weights that the chain has dropped.
                  properties:
                    block:
                      description: Block that contains the commit.
                      format: uint64
                      minimum: 0.0
                      type: integer
                    mechanism:
                      description: Mechanism of the weights.
                      format: uint8
                      maximum: 255.0
                      minimum: 0.0
                      type: integer
                    message:
                      description: Cause and fix.
                      type: string
                    reason:
                      description: |-
                        The check of the reveal that has failed, such as `IncorrectWeightVersionKey`. Absent if the commit has expired, or if the cause
                        is unknown.
                      nullable: true
                      type: string
                  required:
                  - block
                  - mechanism
                  - message
                  type: object
                type: array
              netuid:
                description: Id of the subnet.
                format: uint16
                maximum: 65535.0
                minimum: 0.0
                nullable: true
                type: integer
              neuron:
                description: Neuron of the hotkey on the chain. Absent while the hotkey is not registered.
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
                    description: >-
                      The last epoch's earnings as alpha a day. For a validator, these are its
                      dividends before they are shared with delegators and parents.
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
                      servedAtBlock:
                        description: "Deprecated: use `publishedAtBlock`."
                        format: uint64
                        minimum: 0.0
                        nullable: true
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
                    description: >-
                      The chain's value for the alpha of the last epoch. With several mechanisms, it
                      is less than the pay.
                    type: string
                  immuneUntilBlock:
                    description: Block at which the immunity of the neuron ends. Absent afterwards.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  incentive:
                    description: Incentive in mechanism 0, from 0 to 1.
                    type: string
                  lastWeightsBlock:
                    description: >-
                      Block at which the hotkey last set weights, 0 for never. With several
                      mechanisms, the one with the oldest weights counts.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  lastWeightsTime:
                    description: >-
                      Time of `lastWeightsBlock`. If the operator has seen that block late, this
                      assumes 12 seconds for each block since.
                    format: date-time
                    nullable: true
                    type: string
                  mechanisms:
                    description: Values in each mechanism. Absent if the subnet has only one.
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
                          description: Block at which the hotkey last set weights, 0 for never.
                          format: uint64
                          minimum: 0.0
                          type: integer
                        mechanism:
                          description: Number of the mechanism.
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
                    description: >-
                      Whether the hotkey was registered in the last three epochs, so that its first
                      weights may not be revealed yet.
                    type: boolean
                  paidMiners:
                    description: >-
                      Number of miners that the last epoch has paid, without those of the subnet's
                      owner.
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  rank:
                    description: >-
                      Place among the paid miners by pay, from 1. Absent if the neuron is not one of
                      them.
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
                    description: >-
                      Number of registrations that replace other neurons before this one. Absent if
                      no registration can replace it now.
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  stake:
                    description: Stake weight in alpha, by which the chain ranks the validators.
                    type: string
                  subnetBurn:
                    description: >-
                      The part of the miners' emission that the subnet burned in the last epoch, from
                      0 to 1.
                    nullable: true
                    type: string
                  taoPerDay:
                    description: >-
                      Its value in TAO, at the moving price of the subnet. Absent while the subnet
                      has no such price.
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
                  weightsDueBlock:
                    description: Block after which the validator is late with its next weights.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  weightsDueTime:
                    description: Time of `weightsDueBlock`, with 12 seconds for each block.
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
                description: >-
                  The outdated copy from which the program has started after a move. Its claim
                  has newer files.
                nullable: true
                properties:
                  bytes:
                    description: Size of the copy.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  claim:
                    description: Name of the claim whose directory was copied.
                    nullable: true
                    type: string
                  failingSince:
                    description: Time since which later copies have failed.
                    format: date-time
                    nullable: true
                    type: string
                  outdated:
                    description: |-
                      Whether they have failed for three intervals, or lack data that the validator keeps writing.
                      A move then waits for the volume, as it does without a copy.
                    type: boolean
                  time:
                    description: Last time at which the copy was equal to the directory.
                    format: date-time
                    type: string
                required:
                - bytes
                - time
                type: object
              phase:
                description: |-
                  Phase of the pod:
                  - `Starting`: it is the first one, so there is nothing to go back to.
                  - `Working`: it has the last revision that has worked. `problems` says whether it still does.
                  - `OnTrial`: it has a new revision.
                  - `RollingBack`: it has failed or was undone, and is about to be replaced.
                  - `RollbackOnTrial`: it has the old revision again, and must show that it still works.
                  - `Kept`: it has failed, and stays because a rollback does not help.
                  - `Absent`, `Stopping`, `Lost`: it does not exist, is ending, or waits for its Kubernetes node.
                nullable: true
                type: string
              pod:
                description: Pod of the node.
                nullable: true
                properties:
                  files:
                    description: >-
                      What the pod has done with the program's files after an update or a rollback,
                      or why there is no copy of them.
                    nullable: true
                    type: string
                  image:
                    description: |-
                      Image of the program, or its repository and commit with `source`. Unlike `history`, it also covers a first pod that has not
                      worked yet.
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
                      Reason why the pod does not match the spec, such as `OneAtATime`. The condition `UpToDate` explains the reason.
                      Absent if the pod matches the spec.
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
                  Problems of the node, with causes before their results. The first one is the
                  one to fix.
                items:
                  description: A problem of a node.
                  properties:
                    cause:
                      description: Tells apart the causes that one reason can have, for programs.
                      nullable: true
                      type: string
                    health:
                      description: "How urgent it is: `failing`, `warning` or `suspended`."
                      enum:
                      - failing
                      - warning
                      - suspended
                      - ok
                      type: string
                    message:
                      description: Cause and fix.
                      type: string
                    reason:
                      description: A name in `CamelCase`, for programs.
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
                      description: Whether the Kubernetes node has pulled the images of the program.
                      type: boolean
                    node:
                      description: Kubernetes node that runs the pod.
                      nullable: true
                      type: string
                    pod:
                      description: Name of the pod. Absent while there is none.
                      nullable: true
                      type: string
                    ready:
                      description: Whether the pod is ready.
                      type: boolean
                    replica:
                      description: Number of the replica, from 0.
                      format: uint8
                      maximum: 255.0
                      minimum: 0.0
                      type: integer
                    role:
                      description: "`active` if the replica runs the program, or else `standby`."
                      type: string
                  required:
                  - imageReady
                  - ready
                  - replica
                  - role
                  type: object
                type: array
              requests:
                description: Requests of validators. Only for a miner with an axon.
                nullable: true
                properties:
                  counted:
                    description: Whether the sidecar sees the requests. Only the axon gate does.
                    type: boolean
                  lastAnswerTime:
                    description: Time of the last answer to a validator.
                    format: date-time
                    nullable: true
                    type: string
                  lastRefusalTime:
                    description: Time at which the program last refused a validator, such as with status 403.
                    format: date-time
                    nullable: true
                    type: string
                  lastTooLargeTime:
                    description: Time of the last request above `axon.gate.maxBodyMiB`.
                    format: date-time
                    nullable: true
                    type: string
                  loss:
                    description: Present while the miner answers nothing, or much less than it did.
                    nullable: true
                    properties:
                      answered:
                        description: Answers among the last verified requests.
                        properties:
                          part:
                            description: Number of the requests that are meant.
                            format: uint32
                            minimum: 0.0
                            type: integer
                          total:
                            description: Number of all requests.
                            format: uint32
                            minimum: 0.0
                            type: integer
                        required:
                        - part
                        - total
                        type: object
                      cause:
                        description: The main result of the lost requests, such as `404`.
                        type: string
                      since:
                        description: Time at which the operator has found the loss.
                        format: date-time
                        type: string
                      usual:
                        description: Answers among the requests before the loss. Absent if there were too few.
                        nullable: true
                        properties:
                          part:
                            description: Number of the requests that are meant.
                            format: uint32
                            minimum: 0.0
                            type: integer
                          total:
                            description: Number of all requests.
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
                      Whether the operator can connect to the address on the chain. Absent without
                      such an address.
                    nullable: true
                    type: boolean
                  refuses:
                    description: Whether a working pod has refused a validator. Refusals then fail no trial.
                    type: boolean
                  results:
                    description: |-
                      What became of the requests of a week, oldest first. Each period has its end in seconds since 1970 and its counts, such as
                      `1767225600,answered=24,500=2`. A semicolon ends it. The keys are those of `serving.requests.results` in the sidecar's status.
                    type: string
                  seen:
                    description: Start of the sidecar, and its counts that `results` has, in the same format.
                    type: string
                  serverErrors:
                    description: >-
                      Server errors among the last responses of the last working pod. A trial
                      compares the new pod with them.
                    nullable: true
                    properties:
                      part:
                        description: Number of the requests that are meant.
                        format: uint32
                        minimum: 0.0
                        type: integer
                      total:
                        description: Number of all requests.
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
                        description: What the largest of them received when the warning began, such as `500`.
                        type: string
                      percent:
                        description: Their percentage of the stake of all validators that have asked in the last day.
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
                description: Number of the revision in `history` that the pod runs.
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
              updates:
                description: Images that `spec.updates` has found. Absent without that field.
                nullable: true
                properties:
                  alsoAvailable:
                    description: The other new images of the same release.
                    items:
                      type: string
                    type: array
                  available:
                    description: >-
                      Newest image in the registry, if it is another one. The condition
                      `ImageCurrent` shows what it waits for.
                    nullable: true
                    type: string
                  availableDigest:
                    description: >-
                      The value of `approvedDigest` that approves all images of the release that
                      waits.
                    nullable: true
                    type: string
                  availableSince:
                    description: Time since which that release has waited.
                    format: date-time
                    nullable: true
                    type: string
                  failed:
                    description: The last 20 images that were rolled back.
                    items:
                      type: string
                    type: array
                  image:
                    description: >-
                      Image that the pod runs or gets, with its digest. With `source`, this and the
                      other fields have `URL:REF@COMMIT`.
                    nullable: true
                    type: string
                type: object
              wallet:
                description: Wallet of the program. Absent without `spec.wallet`.
                nullable: true
                properties:
                  fallback:
                    description: >-
                      The wallet that your program reads and that does not exist, as `WALLET/HOTKEY`.
                      It falls back to the node's hotkey.
                    nullable: true
                    type: string
                  lastRefusal:
                    description: >-
                      The last message or call of this pod that was not signed. Updated at most once
                      a minute.
                    nullable: true
                    properties:
                      count:
                        description: Number of refusals from the start of the sidecar up to this one.
                        format: int64
                        type: integer
                      message:
                        description: What was refused, and the fix.
                        type: string
                      reason:
                        description: Reason, as one word.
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
                    description: Python libraries that the hook has found in your program.
                    items:
                      description: A Python library whose signatures the hook sends to the sidecar.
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
                description: Whether the pod works, and when the operator gives it up.
                nullable: true
                properties:
                  appliedBlock:
                    description: >-
                      Block of the newest weights, or their commit, that this node has set and the
                      chain has applied.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  countingSinceBlock:
                    description: "Block since which the pod could have worked: its start, or the end of a hindrance."
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deadlineBlock:
                    description: >-
                      Block at which the operator rolls the pod back or restarts it, unless the pod
                      works by then.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deadlineRule:
                    description: >-
                      The rule behind `deadlineTime`, or else behind `deadlineBlock`, such as
                      `WeightsExpire`. `kubectl mycelium why` explains it.
                    nullable: true
                    type: string
                  deadlineTime:
                    description: >-
                      Time at which the operator rolls back a pod that is not ready, unless the pod
                      has started by then.
                    format: date-time
                    nullable: true
                    type: string
                  hinderedSinceBlock:
                    description: Block at which the hindrance began.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  hindrance:
                    description: >-
                      Cause outside the pod that keeps it from working, such as the chain. There is
                      no deadline while it lasts.
                    nullable: true
                    type: string
                  intervalBlocks:
                    description: >-
                      Usual number of blocks between two weights. Absent until one pod has set
                      weights twice.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  newestWeightsBlock:
                    description: Block of the validator's newest weights or commit, in any mechanism.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  nextCheckTime:
                    description: >-
                      Time by which the operator looks at the deadline again. If it is a minute late,
                      the count starts again.
                    format: date-time
                    nullable: true
                    type: string
                  proof:
                    description: How a pod has shown that it works.
                    enum:
                    - Ready
                    - Axon
                    - Weights
                    nullable: true
                    type: string
                  recounted:
                    description: Whether a hindrance has started the count again since the last weights.
                    type: boolean
                  resumedTime:
                    description: End of the last such outage of the operator.
                    format: date-time
                    nullable: true
                    type: string
                  run:
                    description: Hash of the pod and its images, once its program has started.
                    nullable: true
                    type: string
                  sentBlock:
                    description: >-
                      Block of the newest weights or commit that this node has sent. Only those are
                      measured.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  slowed:
                    description: |-
                      Whether calls have waited for the rate limit of the endpoint since the last weights. That doubles the limits of
                      `spec.watchdog`, and those of a start.
                    type: boolean
                  startedBlock:
                    description: Block at which the program has started.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  versionKey:
                    description: Version key of the subnet. Only read for `spec.updates`.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  versionKeyBlock:
                    description: Block at which the operator has seen the version key rise.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  warmUpBlocks:
                    description: Blocks from the start of a pod to its first weights.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              week:
                description: >-
                  Earnings, vtrust or rank, and restarts of the last week. Absent until the
                  hotkey is registered.
                nullable: true
                properties:
                  baseline:
                    description: "The level that earnings are compared with, as a row of `epochs`: the best that lasted for three days in the last month."
                    type: string
                  baselineResetTime:
                    description: >-
                      Start of the last fall that lowered the baseline. Earlier epochs cannot raise
                      it again.
                    format: date-time
                    nullable: true
                    type: string
                  diskFilling:
                    description: Whether the disk of the sidecar's volume will soon be full.
                    type: boolean
                  earningsFall:
                    description: Present for up to a day after a large loss of earnings.
                    nullable: true
                    properties:
                      cause:
                        description: Why earnings have fallen.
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
                        description: The cause in words, with its figures.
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
                        description: Alpha a day before the fall.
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
                      At most 180 rows, oldest first, each with a semicolon at its end. Commas separate the columns: time in seconds since 1970, number
                      of epochs, restarts, alpha a day, TAO a day, percent of the disk in use, rank, vtrust, the other validators' vtrust, stake,
                      the alpha a day of all other validators or miners, and the part of the miners' emission that is burned.
                    type: string
                  lowVtrust:
                    description: Present while the vtrust is well below that of the other validators.
                    nullable: true
                    properties:
                      epochs:
                        description: Their number.
                        format: uint32
                        minimum: 0.0
                        type: integer
                      others:
                        description: Median vtrust of the other validators in the last one.
                        type: string
                      since:
                        description: Time of the first one.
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
                        description: Restarts of the program's containers in it.
                        format: uint32
                        minimum: 0.0
                        type: integer
                      revision:
                        description: Number of its revision.
                        format: uint32
                        minimum: 0.0
                        nullable: true
                        type: integer
                      startedTime:
                        description: Last start of the program. Absent while it does not run.
                        format: date-time
                        nullable: true
                        type: string
                      uid:
                        description: Uid of the pod.
                        type: string
                    required:
                    - restarts
                    - uid
                    type: object
                  vtrustJudgedFromBlock:
                    description: Block from which the vtrust is judged. A new validator needs some epochs.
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
