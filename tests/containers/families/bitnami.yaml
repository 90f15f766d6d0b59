# bitnami/kafka: KRaft without replication factors, its own user, and its data directory.
services:
  kafka:
    image: odeon
    user: "1001"
    ports: ["127.0.0.1:19092:9094"]
    volumes: ["logs:/bitnami/kafka"]
    environment:
      - KAFKA_ENABLE_KRAFT=yes
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
      - KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:9092,EXTERNAL://127.0.0.1:19092
      - KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT
    healthcheck:
      test: [CMD, kafka-topics.sh, --list, --bootstrap-server, "localhost:9092"]
  setup:
    image: odeon
    entrypoint: [/bin/sh, -c]
    command:
      - >-
        /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092
        --create --if-not-exists --topic orders --partitions 4
volumes:
  logs:
