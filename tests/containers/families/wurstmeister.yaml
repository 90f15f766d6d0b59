# wurstmeister/kafka: a host name and ports in place of listeners, and topics from a variable.
services:
  kafka:
    image: odeon
    command: [start-kafka.sh]
    ports: ["127.0.0.1:19092:9094"]
    volumes: ["logs:/kafka"]
    environment:
      KAFKA_BROKER_ID: -1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_PORT: 9094
      KAFKA_ADVERTISED_HOST_NAME: 127.0.0.1
      KAFKA_ADVERTISED_PORT: 19092
      KAFKA_CREATE_TOPICS: orders:4:1;stock:1:1:compact,delete
      KAFKA_CREATE_TOPICS_SEPARATOR: ;
volumes:
  logs:
