# Three nodes without TLS or logins. See docs/containers.md.
name: odeon

x-node: &node
  build: ../..
  command: [start, --console, "0.0.0.0:9644"]
  restart: unless-stopped
  # A node hands over its partitions and syncs its logs before it exits.
  stop_grace_period: 1m

x-settings: &settings
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@odeon-1:9093,2@odeon-2:9093,3@odeon-3:9093
  KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_ODEON_CLUSTER_SECRET: ${ODEON_CLUSTER_SECRET:?generate one with openssl rand -hex 32}
  KAFKA_ODEON_HTTP_CONSOLE_OPEN: "true"
  KAFKA_ODEON_REGISTRY_LISTENER: 0.0.0.0:8081

services:
  odeon-1:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://odeon-1:9092,HOST://127.0.0.1:9092
    ports: ["127.0.0.1:9092:9094", "127.0.0.1:9644:9644", "127.0.0.1:8081:8081"]
    volumes: ["data-1:/var/lib/odeon"]
  odeon-2:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://odeon-2:9092,HOST://127.0.0.1:9094
    ports: ["127.0.0.1:9094:9094", "127.0.0.1:9645:9644"]
    volumes: ["data-2:/var/lib/odeon"]
  odeon-3:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://odeon-3:9092,HOST://127.0.0.1:9096
    ports: ["127.0.0.1:9096:9094", "127.0.0.1:9646:9644"]
    volumes: ["data-3:/var/lib/odeon"]

volumes:
  data-1:
  data-2:
  data-3:
