# Each key that the Compose files of real subnets use.
version: "3.9"
name: census

x-logging: &logging
  driver: json-file
  options: { max-size: 10m }
x-common: &common
  restart: always
  logging: *logging
  networks: [backend]

services:
  validator:
    <<: *common
    extends: { file: base.yaml, service: neuron }
    image: registry.example/subnet/neuron:1.10
    build: { context: ., dockerfile: Dockerfile }
    pull_policy: always
    entrypoint: ["/bin/sh", "-c"]
    command:
      - exec python validator.py --netuid $$NETUID --subtensor.chain_endpoint "wss://entrypoint-finney.opentensor.ai:443" --at $(date)
    environment:
      NETUID: 12
      VERSION: 1.10
      DEBUG: "no"
      DATABASE_URL: postgres://app:${DB_PASSWORD:?set it}@subnet_db/app
      ARCHIVE_ENDPOINT: wss://archive.chain.opentensor.ai:443
      FROM_SHELL:
    env_file:
      - path: optional.env
        required: false
    ports:
      - "8091:8091"
      - 127.0.0.1:9100:9100
      - { target: 4001, published: "4001", protocol: udp }
      - 7000-7005:7000-7005
    volumes:
      - ${HOME}/.bittensor:/root/.bittensor
      - ./config.toml:/app/config.toml:ro
      - ./logs:/app/logs
      - .:/app/src
      - { type: volume, source: shared, target: /shared }
      - /var/run/docker.sock:/var/run/docker.sock
    depends_on:
      migrate: { condition: service_completed_successfully }
      db: { condition: service_healthy }
    healthcheck:
      test: curl -f http://localhost:9100/health || exit 1
      interval: 1m30s
      timeout: 500ms
      retries: 5
      start_period: 40s
    labels:
      org.example.team: subnet
    deploy:
      replicas: 1
      resources:
        limits: { cpus: "1.5", memory: 2G }
        reservations:
          devices:
            - { driver: nvidia, count: 2, capabilities: [gpu] }
    cap_add: [NET_ADMIN, SYS_PTRACE]
    devices: ["/dev/fuse:/dev/fuse"]
    stop_grace_period: 2m
    pid: host
    ipc: host
    privileged: true
    extra_hosts: ["api.internal:192.0.2.7", "host.docker.internal:host-gateway"]
    shm_size: 2gb
    runtime: nvidia
    ulimits: { nofile: 65536 }
    sysctls: { net.core.somaxconn: 1024 }
    tmpfs: /tmp:size=64m
    init: true

  migrate:
    image: registry.example/subnet/neuron:1.10
    command: alembic upgrade head
    restart: "no"
    depends_on:
      db: { condition: service_healthy }

  db:
    <<: *common
    image: postgres:16
    container_name: subnet_db
    user: "999:999"
    mem_limit: 512m
    environment: [POSTGRES_USER=app, "POSTGRES_PASSWORD=${DB_PASSWORD}"]
    ports: ["5432:5432"]
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -U $$POSTGRES_USER"]

  exporter:
    image: registry.example/exporter
    network_mode: host
    volumes: ["shared:/shared:ro"]
    depends_on: [validator]

  grafana:
    image: grafana/grafana
    profiles: [monitoring]
    environment:
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD}

networks:
  backend:
    driver: bridge
volumes:
  db:
  shared:
