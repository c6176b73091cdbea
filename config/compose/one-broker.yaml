# One broker for development: docker compose -f config/compose/one-broker.yaml up --wait
#
# Clients on the host connect to 127.0.0.1:9092, and other containers to ottla:9092.
# The console is at http://127.0.0.1:9644/. See docs/get-started/install.md.

name: ottla

services:
  ottla:
    image: localhost/ottla
    pull_policy: never
    build:
      context: ../..
      dockerfile: config/packages/Containerfile
    environment:
      # Every client that can reach a port has full access, so ports are published only on 127.0.0.1.
      OTTLA_SECURITY_OPEN: "true"
      # For other containers.
      OTTLA_KAFKA_LISTEN: 0.0.0.0:9092
      OTTLA_KAFKA_ADVERTISE: ottla:9092
      # For the host. The advertised port is the published one.
      OTTLA_KAFKA_LISTENER_HOST_PROTOCOL: PLAINTEXT
      OTTLA_KAFKA_LISTENER_HOST_LISTEN: 0.0.0.0:19092
      OTTLA_KAFKA_LISTENER_HOST_ADVERTISE: 127.0.0.1:9092
      # For signing in to the console and the HTTP gateway.
      OTTLA_KAFKA_LISTENER_LOGIN_PROTOCOL: SASL_PLAINTEXT
      OTTLA_KAFKA_LISTENER_LOGIN_LISTEN: 0.0.0.0:29092
      OTTLA_KAFKA_LISTENER_LOGIN_ADVERTISE: ottla:29092
      OTTLA_REGISTRY_LISTEN: 0.0.0.0:8081
      OTTLA_GATEWAY_LISTEN: 0.0.0.0:8082
    ports:
      - 127.0.0.1:9092:19092 # Kafka
      - 127.0.0.1:9644:9644 # console and metrics
      - 127.0.0.1:8081:8081 # schema registry
      - 127.0.0.1:8082:8082 # HTTP gateway
    volumes:
      - data:/var/lib/ottla
    healthcheck:
      test: [CMD, /usr/bin/ottla, probe, --config, /etc/ottla/ottla.toml]
      interval: 2s
      timeout: 5s
      start_period: 60s
    restart: unless-stopped
    stop_grace_period: 60s
    read_only: true
    cap_drop: [ALL]

volumes:
  data:
