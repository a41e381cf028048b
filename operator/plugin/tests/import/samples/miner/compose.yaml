services:
  validator:
    image: registry.example/subnet:2
    command: python -m neurons.validator --netuid 3
    volumes: ["~/.bittensor/wallets:/home/app/.bittensor/wallets"]
    profiles: [validator]
  miner:
    image: registry.example/subnet:2
    command: python -m neurons.miner --netuid=3 --axon.port=${PORT:-8123}
    user: "1000"
    ports: ["${PORT:-8123}:${PORT:-8123}"]
    volumes: ["/srv/wallets/cold/hotkeys/m1:/home/app/.bittensor/wallets/cold/hotkeys/m1:ro"]
    profiles: [miner]
