# Configuration of the kind cluster that `make up` creates. `nodes` must be the last section, because NODES=3 adds workers at the end.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
name: mycelium
networking:
  # Same ranges as in the cluster without Docker, so that its documentation also applies here.
  podSubnet: 10.44.0.0/16
  serviceSubnet: 10.45.0.0/20
nodes:
  - role: control-plane
    # The minor version of e2e/programs/packages.txt. The default depends on the version of kind, and can be too old for the charts.
    image: kindest/node:v1.34.0@sha256:7416a61b42b1662ca6ca89f02028ac133a309a2a30ba309614e8ec94d976dc5a
