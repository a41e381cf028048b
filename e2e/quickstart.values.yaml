# Values of the chart `mycelium` for the quickstart. The images and the genesis file are set on the command line.
network:
  minimumStake: "1000"
  tiers:
    - { name: gold, minimumStake: "40000", weight: 100 }
    - { name: silver, minimumStake: "10000", weight: 10 }
    - { name: bronze, minimumStake: "1000", weight: 1 }
# This section must be the last one, because kind.sh appends the genesis to it.
devchain:
  enabled: true
  blockTime: 250ms
  netuidType: newtype
  persistence:
    size: 256Mi
