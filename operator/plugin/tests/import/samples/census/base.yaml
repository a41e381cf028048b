services:
  neuron:
    working_dir: /app
    environment:
      - VERSION=0
      - WALLET_NAME=census
