apiVersion: v2
name: mycelium
description: Runs the validators and miners of Bittensor subnets on Kubernetes
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.33.0-0"
keywords: [bittensor, validator, miner, subtensor]
