FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist --features parquet

FROM debian:bookworm-slim
LABEL org.opencontainers.image.title="Odeon" \
      org.opencontainers.image.description="A Kafka-compatible message broker" \
      org.opencontainers.image.version="0.1.4" \
      org.opencontainers.image.licenses="Apache-2.0"
# Existing volumes belong to this user's id, 999. A new volume gets the mode of its mount point, so every user that
# `--user` selects can write to it.
RUN useradd --system --user-group --create-home --home-dir /var/lib/odeon odeon \
 && install -d -o odeon -g odeon -m 1777 /var/lib/odeon /var/lib/kafka /var/lib/kafka/data /var/log/kafka \
      /bitnami /bitnami/kafka /bitnami/kafka/data /kafka /kafka/kafka-logs /tmp/kafka-logs /tmp/kraft-combined-logs \
 && install -d -m 1777 /opt/kafka
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/dist/odeon /source/broker/packaging/image/ /usr/local/bin/
# Kafka's tools, and the scripts that start the broker, at their paths in Kafka's images.
RUN set -e; \
    link() { mkdir -p "${2%/*}"; ln -s "/usr/local/bin/$1" "$2"; }; \
    for dir in /usr/bin /opt/kafka/bin /opt/bitnami/kafka/bin; do \
      for tool in topics console-producer console-consumer consumer-groups configs broker-api-versions cluster; do \
        link odeon "$dir/kafka-$tool"; link odeon "$dir/kafka-$tool.sh"; \
      done; \
    done; \
    link odeon /usr/bin/nc; \
    link odeon /usr/bin/cub; \
    for script in /etc/kafka/docker/run /etc/confluent/docker/run /opt/bitnami/scripts/kafka/entrypoint.sh \
      /opt/bitnami/scripts/kafka/run.sh /usr/bin/start-kafka.sh; do link odeon-entrypoint "$script"; done
ENV ODEON_IMAGE=true KAFKA_HOME=/opt/kafka
USER odeon
WORKDIR /var/lib/odeon
VOLUME /var/lib/odeon
EXPOSE 9092
HEALTHCHECK --interval=5s --start-period=2m CMD ["odeon-healthcheck"]
ENTRYPOINT ["odeon-entrypoint"]
CMD ["start", "--container"]
