services:
  validator:
    image: registry.example/subnet/validator:${TAG:-latest}
    container_name: subnet-validator
    restart: unless-stopped
    env_file: .env
    environment:
      - REDIS_URL=redis://:${REDIS_PASSWORD}@redis:6379/0
      - LOG_LEVEL=${LOG_LEVEL:-info}
    command: >
      python neurons/validator.py --netuid ${NETUID}
      --wallet.name ${WALLET_NAME} --wallet.hotkey ${HOTKEY_NAME}
      --subtensor.network finney --api-key=${API_KEY}
    volumes:
      - ~/.bittensor/wallets:/root/.bittensor/wallets:ro
      - scores:/app/data
    depends_on:
      redis:
        condition: service_healthy
    labels:
      - com.centurylinklabs.watchtower.enable=true

  redis:
    image: redis:7
    command: ["redis-server", "--appendonly", "yes", "--requirepass", "${REDIS_PASSWORD}"]
    volumes:
      - redis-data:/data
    healthcheck:
      test: ["CMD", "redis-cli", "-a", "${REDIS_PASSWORD}", "ping"]
      interval: 10s

  watchtower:
    image: containrrr/watchtower
    command: --interval 60 --label-enable --cleanup
    environment:
      WATCHTOWER_NOTIFICATION_URL: ${NOT_SET}
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock

volumes:
  scores:
  redis-data:
