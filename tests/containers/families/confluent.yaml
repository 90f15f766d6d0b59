# confluentinc/cp-kafka: ZooKeeper, listeners at the advertised ports, its start script, nc and cub.
services:
  kafka:
    image: odeon
    command: bash -c 'echo starting && exec /etc/confluent/docker/run'
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["logs:/var/lib/kafka/data"]
    environment:
      KAFKA_BROKER_ID: 1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:29092,PLAINTEXT_HOST://127.0.0.1:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE: "false"
      KAFKA_AUTHORIZER_CLASS_NAME: kafka.security.authorizer.AclAuthorizer
      KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND: "true"
      KAFKA_JMX_PORT: 9101
    healthcheck:
      test: nc -z localhost 29092
  setup:
    image: odeon
    command: >-
      bash -c 'cub kafka-ready -b kafka:29092 1 60 &&
      /bin/kafka-topics --bootstrap-server kafka:29092 --create --if-not-exists --topic orders --partitions 4'
    environment:
      KAFKA_BROKER_ID: ignored
      KAFKA_ZOOKEEPER_CONNECT: ignored
volumes:
  logs:
