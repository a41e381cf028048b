# The operator, which runs the pods of the validators and miners.
operator:
  image:
    # Required, such as `registry.example/me/operator`. `make install` sets it, and a published chart names the image of its release.
    repository: ""
    # Default: the chart's appVersion.
    tag: ""
    pullPolicy: IfNotPresent
  # Number of replicas, 0 to 5. Only one replica is active. If it fails, another replica takes over within a minute.
  # The replicas prefer different Kubernetes nodes.
  replicas: 2
  # Namespaces whose validators and miners the operator runs. It has no rights in other namespaces. Default: all namespaces.
  namespaces: []
  # Secret in the release's namespace with the URLs for notifications. It can be created later. Empty turns notifications off.
  notificationSecret: mycelium-notifications
  # Time in UTC of the daily message with the earnings and changes. Empty turns it off.
  dailyMessage: "06:00"
  # Log filter, such as `info` or `info,operator=debug`.
  log: info
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 256Mi }
  # With `system-cluster-critical`, the kubelet does not evict these pods when its disk is full.
  priorityClassName: ""
  nodeSelector: {}
  # A pod on a Kubernetes node that is not ready or unreachable is replaced after 10 seconds, unless you tolerate these taints here.
  tolerations: []
  affinity: {}

# Default image of the sidecar. A Network, Validator or Miner can use another image.
sidecar:
  image:
    # Required, such as `registry.example/me/sidecar`. `make install` sets it, and a published chart names the image of its release.
    repository: ""
    # Default: the chart's appVersion.
    tag: ""

# Names of Secrets with credentials for the image registry. They must exist in the namespace of the operator, and in each
# namespace with validators or miners.
imagePullSecrets: []

# ConfigMap in the namespace of the release, with your own certificate authorities as PEM. The operator and the gateway trust
# them next to the public ones, for chain endpoints and for the registries of `spec.updates`.
caBundle:
  name: ""
  key: ca.crt

# The gateway, through which all Networks without endpoints of their own share the endpoints of one chain. It runs if it has an
# endpoint, or if `devchain.enabled` is true. docs/gateway.md describes it.
gateway:
  # WebSocket endpoints of the chain (`wss://` or `ws://`), at most 8, in order of preference. The pods use them directly while
  # no gateway works, so they are not secret.
  endpoints: []
  # Secret in the namespace of the release, with one endpoint in each line, for URLs with an API key. They are preferred to
  # `endpoints`. Only the gateways read them.
  endpointsSecret:
    name: ""
    key: endpoints
  # Run a second gateway, if possible on another Kubernetes node. Pods use it only while the first one is down. Always true with
  # `endpointsSecret`.
  standby: true
  # Expected genesis hash of the chain. Default: that of the first endpoint that answers.
  genesisHash: ""
  # Maximum number of calls a second to each endpoint. Default: the gateway finds the limit from the endpoint's refusals.
  rate: 0
  # Environment variables, such as HTTPS_PROXY or those of `mycelium-sidecar gateway --help`.
  env: []
  resources:
    requests: { cpu: 50m, memory: 96Mi }
    limits: { memory: 512Mi }
  # With `system-cluster-critical`, the kubelet does not evict these pods when its disk is full.
  priorityClassName: ""
  nodeSelector: {}
  # The same default applies as in `operator.tolerations`.
  tolerations: []

# NetworkPolicies that allow the connections of all pods, and refuse other incoming ones. docs/network-policy.md describes them.
networkPolicy:
  enabled: false
  # All namespaces with validators or miners. They must exist. Default: `operator.namespaces`.
  namespaces: []
  # TCP ports of validators and miners that everybody can reach: those of your axons. 9103 is the default of the axon gate.
  publicPorts: [8091, 9103]
  # Further sources that can reach all ports of all pods, such as Prometheus. The format is that of `from` in a NetworkPolicy.
  trustedPeers: []
  # Destinations besides DNS and the pods of Mycelium, as `egress` rules of a NetworkPolicy. They must include the API server and
  # the chain endpoints. Default: all destinations.
  egress: [{}]

# The Network `default`. A Validator or Miner without `networkRef` belongs to this Network.
network:
  # Create the Network.
  create: true
  # Id of the subnet, 0 to 65535.
  netuid: 1
  # WebSocket endpoints (`wss://` or `ws://`), at most 8, to which each pod of this Network connects by itself. Default: the gateway.
  endpoints: []
  # WebSocket endpoints of archive nodes, at most 8. Used only for old blocks, whose state other nodes have discarded.
  archiveEndpoints: []
  # Expected genesis hash of the chain. Default: the genesis hash of the first chain that the operator reads.
  genesisHash: ""
  # Accept private and loopback axon addresses, and short probe intervals. For networks that are not on the internet.
  # Always true with `devchain.enabled`.
  allowPrivateAddresses: false
  # Minimum stake weight of an accepted validator, in alpha: its alpha stake plus its weighted root stake.
  minimumStake: "1000"
  # Stake tiers of the validators, at most 8: {name, minimumStake, weight}. If the leader of the group fails, a validator of
  # the tier with the highest weight takes over.
  tiers: []
  # Number of voters in the group of validators: 3, 5 or 7. The other validators are learners.
  voters: 3
  # Time after which a silent leader is replaced: Lan (1 second) or Wan (5 seconds, for validators in several regions).
  # Can only be changed to Wan.
  timing: Lan

# Metrics, alerts and dashboards. docs/monitoring.md describes them.
monitoring:
  # Create a ServiceMonitor and a PodMonitor. Requires the CRDs of the Prometheus Operator.
  monitors: false
  # Create a PrometheusRule with the alerts. Requires the CRDs of the Prometheus Operator.
  rules: false
  # Create a ConfigMap for each Grafana dashboard, with the label `grafana_dashboard: "1"`.
  dashboards: false
  # Additional labels of the monitors and the rules, if your Prometheus selects them by label, such as
  # {release: kube-prometheus-stack}.
  labels: {}
  # Address of this repository in your browser, with a slash at the end. Alerts link to the runbooks in its folder
  # docs/runbooks. Default: alerts have the path only.
  runbookBaseUrl: ""

# A development chain for tests. Its keys are public, so never use them for real stake.
devchain:
  enabled: false
  image:
    # Required, such as `registry.example/me/devchain`. `make install` sets it, and a published chart names the image of its release.
    repository: ""
    # Default: the chart's appVersion.
    tag: ""
    pullPolicy: IfNotPresent
  # Time between two blocks, such as `250ms` or `12s`. `instant` makes a block as soon as an extrinsic arrives.
  blockTime: 250ms
  # Type of netuids in the metadata: `u16`, which all clients support, or `newtype`, as on the public chain. Cannot be changed later.
  netuidType: u16
  # Content of the genesis file. Default: the built-in genesis.
  genesis: ""
  # Keep the state of the chain when its pod restarts.
  persistence:
    enabled: true
    size: 1Gi
    # Default: the cluster's default storage class.
    storageClassName: ""
  resources:
    requests: { cpu: 100m, memory: 128Mi }
    limits: { memory: 512Mi }
