apiVersion: v2
name: mycelium-crds
description: Custom resources of Mycelium (Network, Validator, Miner, HotkeyReservation)
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.33.0-0"
