# The operator, which manages validator and miner pods.
operator:
  image:
    # Image repository, for example `registry.example/me/operator`. Required, but already set by `make install` and in published
    # charts.
    repository: ""
    # Default: the chart's appVersion.
    tag: ""
    pullPolicy: IfNotPresent
  # Number of replicas, 0 to 5. One replica is active at a time, and another takes over within a minute if it fails. Replicas are
  # scheduled on different Kubernetes nodes where possible.
  replicas: 2
  # Namespaces in which the operator manages validators and miners. It has no permissions in other namespaces. Default: all
  # namespaces.
  namespaces: []
  # Name of the Secret in the release namespace that contains the notification URLs. You can create it after installing. An empty
  # string disables notifications.
  notificationSecret: mycelium-notifications
  # Time (UTC) at which to send the daily summary of earnings and changes. An empty string disables the summary.
  dailyMessage: "06:00"
  # Log filter, such as `info` or `info,operator=debug`.
  log: info
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 256Mi }
  # Set to `system-cluster-critical` to prevent the kubelet from evicting these pods under disk pressure.
  priorityClassName: ""
  nodeSelector: {}
  # Pod tolerations. Pods are replaced 10 seconds after their Kubernetes node becomes not ready or unreachable, unless you add
  # your own tolerations for those taints.
  tolerations: []
  affinity: {}

# Default sidecar image. A Network, Validator or Miner can override it.
sidecar:
  image:
    # Image repository, for example `registry.example/me/sidecar`. Required, but already set by `make install` and in published
    # charts.
    repository: ""
    # Default: the chart's appVersion.
    tag: ""

# Names of image pull secrets. They must exist in the operator's namespace and in every namespace that contains validators or
# miners.
imagePullSecrets: []

# ConfigMap in the release namespace with PEM-encoded CA certificates. The operator and the gateway trust them in addition to the
# public CAs when connecting to chain endpoints and to registries for `spec.updates`.
caBundle:
  name: ""
  key: ca.crt

# The gateway shares one chain's endpoints among all Networks that do not set their own. It is deployed if you configure an
# endpoint or set `devchain.enabled`. See docs/gateway.md.
gateway:
  # Up to 8 WebSocket chain endpoints (`wss://` or `ws://`), in order of preference. Pods connect to the `wss://` endpoints directly
  # when no gateway is available, so do not put secret URLs here.
  endpoints: []
  # Secret in the release namespace for endpoint URLs that contain an API key, one per line. These take priority over `endpoints`,
  # and only the gateways read them.
  endpointsSecret:
    name: ""
    key: endpoints
  # Deploy a standby gateway, on a different Kubernetes node where possible. Pods use it only while the primary is down. Always
  # enabled if `endpointsSecret` is set, or if `endpoints` has no `wss://` endpoint.
  standby: true
  # Expected genesis hash of the chain. Default: the hash reported by the first endpoint that responds.
  genesisHash: ""
  # Maximum calls per second to each endpoint. Default: the gateway detects the limit from the endpoint's rate-limit errors.
  rate: 0
  # Environment variables for the gateway, such as `HTTPS_PROXY` or those listed by `mycelium-sidecar gateway --help`.
  env: []
  resources:
    requests: { cpu: 50m, memory: 96Mi }
    limits: { memory: 512Mi }
  # Set to `system-cluster-critical` to prevent the kubelet from evicting these pods under disk pressure.
  priorityClassName: ""
  nodeSelector: {}
  # Pod tolerations, with the same default behaviour as `operator.tolerations`.
  tolerations: []

# Stricter NetworkPolicies, which allow the traffic Mycelium's pods need and deny all other ingress. See docs/reference/security.md.
networkPolicy:
  enabled: false
  # Every namespace that contains validators or miners. The namespaces must already exist. Default: `operator.namespaces`.
  namespaces: []
  # TCP ports on validator and miner pods that accept traffic from anywhere. List your axon ports here. The axon gate uses 9103 by
  # default.
  publicPorts: [8091, 9103]
  # Additional sources, such as Prometheus, that may connect to any port on any pod. Uses the format of a NetworkPolicy's `from`
  # field.
  trustedPeers: []
  # NetworkPolicy `egress` rules for destinations other than DNS and Mycelium's pods. They must allow the API server and the chain
  # endpoints. Default: all destinations are allowed.
  egress: [{}]

# The Network named `default`, used by every Validator or Miner that does not set `networkRef`.
network:
  # Create the Network.
  create: true
  # Subnet ID, 0 to 65535.
  netuid: 1
  # Up to 8 WebSocket chain endpoints (`wss://` or `ws://`) that this Network's pods connect to directly. Default: use the
  # gateway.
  endpoints: []
  # Up to 8 WebSocket endpoints of archive nodes. Used only for old blocks that other subtensor nodes have pruned.
  archiveEndpoints: []
  # Expected genesis hash of the chain. Default: the genesis hash of the first chain that the operator reads.
  genesisHash: ""
  # Allow private and loopback axon addresses and short probe intervals. Intended for private networks. Always enabled if
  # `devchain.enabled` is true.
  allowPrivateAddresses: false
  # Minimum stake weight, in alpha, that a validator needs to become ready, to use the store and to pass an axon gate.
  # Stake weight is alpha stake plus weighted root stake.
  minimumStake: "1000"
  # Up to 8 stake tiers for leader elections, each with `name`, `minimumStake` and `weight`. If the group's leader fails, a
  # validator from the tier with the highest weight takes over.
  tiers: []
  # Number of voting members in the validators' Raft group: 3, 5 or 7. The remaining validators are non-voting learners.
  voters: 3
  # How long the group waits before replacing an unresponsive leader: `Lan` (1 second) or `Wan` (5 seconds, for validators in
  # several regions). You can change `Lan` to `Wan`, but not back.
  timing: Lan

# Metrics, alerts and dashboards. See docs/monitoring.md.
monitoring:
  # Create a ServiceMonitor and a PodMonitor. Requires the Prometheus Operator CRDs.
  monitors: false
  # Create a PrometheusRule with the alerts. Requires the Prometheus Operator CRDs.
  rules: false
  # Create a ConfigMap for each Grafana dashboard, with the label `grafana_dashboard: "1"`.
  dashboards: false
  # Labels to add to the monitors and rules so that your Prometheus selects them, for example `{release: kube-prometheus-stack}`.
  labels: {}
  # Base URL for browsing this repository, with a trailing slash. Alerts use it to link to the runbooks in docs/runbooks.
  # Default: alerts contain only the relative path.
  runbookBaseUrl: ""

# A development chain for tests. Its keys are public, so never use them for real stake.
devchain:
  enabled: false
  image:
    # Image repository, for example `registry.example/me/devchain`. Required, but already set by `make install` and in published
    # charts.
    repository: ""
    # Default: the chart's appVersion.
    tag: ""
    pullPolicy: IfNotPresent
  # Block time, for example `250ms` or `12s`. `instant` produces a block as soon as an extrinsic arrives.
  blockTime: 250ms
  # Type used for netuids in the runtime metadata: `u16`, which all clients support, or `newtype`, as on mainnet. Cannot be
  # changed later.
  netuidType: u16
  # Content of the genesis file. Default: the built-in genesis.
  genesis: ""
  # Persist the chain state across pod restarts.
  persistence:
    enabled: true
    size: 1Gi
    # Default: the cluster's default storage class.
    storageClassName: ""
  resources:
    requests: { cpu: 100m, memory: 128Mi }
    limits: { memory: 512Mi }
