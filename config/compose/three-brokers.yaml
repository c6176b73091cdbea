# Three brokers for development: docker compose -f config/compose/three-brokers.yaml up --wait
#
# Clients on the host connect to 127.0.0.1:9092 to 9094, and other containers to ottla-1:9092 to ottla-3:9092.
# The console is at http://127.0.0.1:9644/. See docs/get-started/install.md.

name: ottla-cluster

x-broker: &broker
  image: localhost/ottla
  pull_policy: never
  healthcheck:
    test: [CMD, /usr/bin/ottla, probe, --config, /etc/ottla/ottla.toml]
    interval: 2s
    timeout: 5s
    start_period: 60s
  restart: unless-stopped
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]

x-environment: &environment
  # Every client that can reach a port has full access, so ports are published only on 127.0.0.1.
  OTTLA_SECURITY_OPEN: "true"
  # For other brokers.
  OTTLA_CLUSTER_LISTEN: 0.0.0.0:9192
  OTTLA_CLUSTER_SEEDS: ottla-1:9192,ottla-2:9192,ottla-3:9192
  # For other containers.
  OTTLA_KAFKA_LISTEN: 0.0.0.0:9092
  # For the host. Each broker advertises the port on which this one is published.
  OTTLA_KAFKA_LISTENER_HOST_PROTOCOL: PLAINTEXT
  OTTLA_KAFKA_LISTENER_HOST_LISTEN: 0.0.0.0:19092
  # For signing in to the console and the HTTP gateway.
  OTTLA_KAFKA_LISTENER_LOGIN_PROTOCOL: SASL_PLAINTEXT
  OTTLA_KAFKA_LISTENER_LOGIN_LISTEN: 0.0.0.0:29092
  OTTLA_REGISTRY_LISTEN: 0.0.0.0:8081
  OTTLA_GATEWAY_LISTEN: 0.0.0.0:8082

# The brokers have no depends_on, because none of them becomes healthy until the others run.
services:
  ottla-1:
    <<: *broker
    # The other brokers use the same image.
    build:
      context: ../..
      dockerfile: config/packages/Containerfile
    environment:
      <<: *environment
      OTTLA_BROKER_ID: "1"
      OTTLA_CLUSTER_ADVERTISE: ottla-1:9192
      OTTLA_KAFKA_ADVERTISE: ottla-1:9092
      OTTLA_KAFKA_LISTENER_HOST_ADVERTISE: 127.0.0.1:9092
      OTTLA_KAFKA_LISTENER_LOGIN_ADVERTISE: ottla-1:29092
    ports:
      - 127.0.0.1:9092:19092 # Kafka
      - 127.0.0.1:9644:9644 # console and metrics
      - 127.0.0.1:8081:8081 # schema registry
      - 127.0.0.1:8082:8082 # HTTP gateway
    volumes:
      - data-1:/var/lib/ottla

  ottla-2:
    <<: *broker
    environment:
      <<: *environment
      OTTLA_BROKER_ID: "2"
      OTTLA_CLUSTER_ADVERTISE: ottla-2:9192
      OTTLA_KAFKA_ADVERTISE: ottla-2:9092
      OTTLA_KAFKA_LISTENER_HOST_ADVERTISE: 127.0.0.1:9093
      OTTLA_KAFKA_LISTENER_LOGIN_ADVERTISE: ottla-2:29092
    ports:
      - 127.0.0.1:9093:19092
      - 127.0.0.1:9645:9644
    volumes:
      - data-2:/var/lib/ottla

  ottla-3:
    <<: *broker
    environment:
      <<: *environment
      OTTLA_BROKER_ID: "3"
      OTTLA_CLUSTER_ADVERTISE: ottla-3:9192
      OTTLA_KAFKA_ADVERTISE: ottla-3:9092
      OTTLA_KAFKA_LISTENER_HOST_ADVERTISE: 127.0.0.1:9094
      OTTLA_KAFKA_LISTENER_LOGIN_ADVERTISE: ottla-3:29092
    ports:
      - 127.0.0.1:9094:19092
      - 127.0.0.1:9646:9644
    volumes:
      - data-3:/var/lib/ottla

volumes:
  data-1:
  data-2:
  data-3:
