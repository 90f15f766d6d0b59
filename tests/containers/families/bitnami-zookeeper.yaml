# bitnami/kafka with ZooKeeper: it listens on 9092, whichever port it advertises.
services:
  kafka:
    image: odeon
    ports: ["127.0.0.1:19092:9092"]
    volumes: ["logs:/bitnami"]
    environment:
      - ALLOW_PLAINTEXT_LISTENER=yes
      - KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:19092
      - KAFKA_CFG_NUM_PARTITIONS=4
volumes:
  logs:
