FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo xtask package --notices >third-party-notices
RUN cargo build --locked --profile dist --features parquet

FROM debian:bookworm-slim
LABEL org.opencontainers.image.title="Odeon" \
      org.opencontainers.image.description="A Kafka-compatible message broker" \
      org.opencontainers.image.version="0.1.5" \
      org.opencontainers.image.licenses="Apache-2.0"
# Existing volumes belong to this user's id, 999. A new volume gets the mode of its mount point, so every user that
# `--user` selects can write to it.
RUN useradd --system --user-group --create-home --home-dir /var/lib/odeon odeon \
 && install -d -o odeon -g odeon -m 1777 /var/lib/odeon /var/lib/kafka /var/lib/kafka/data /var/log/kafka \
      /bitnami /bitnami/kafka /bitnami/kafka/data /kafka /kafka/kafka-logs /tmp/kafka-logs /tmp/kraft-combined-logs \
 && install -d -m 1777 /opt/kafka
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/dist/odeon /source/broker/packaging/image/odeon-* /usr/local/bin/
COPY --from=build /source/LICENSE /source/third-party-notices /usr/share/doc/odeon/
COPY --from=build /source/broker/packaging/image/script-names /usr/local/share/odeon/
COPY --from=build /source/broker/packaging/image/confluent/ /etc/confluent/docker/
# Kafka's tools, and the scripts that start the broker, at their paths in Kafka's images. Testcontainers edits
# Confluent's scripts, so the container's user can write to them.
RUN set -e; \
    link() { mkdir -p "${2%/*}"; ln -s "/usr/local/bin/$1" "$2"; }; \
    for dir in /usr/bin /opt/kafka/bin /opt/bitnami/kafka/bin; do \
      for tool in $(cat /usr/local/share/odeon/script-names); do \
        link odeon "$dir/$tool"; link odeon "$dir/$tool.sh"; \
      done; \
      link odeon-kafka-storage "$dir/kafka-storage"; link odeon-kafka-storage "$dir/kafka-storage.sh"; \
    done; \
    link odeon /usr/bin/nc; \
    link odeon /usr/bin/cub; \
    cp /etc/confluent/docker/configure /etc/confluent/docker/ensure; \
    chown -R odeon:root /etc/confluent/docker; \
    chmod -R 775 /etc/confluent/docker; \
    for script in /etc/kafka/docker/run /opt/bitnami/scripts/kafka/entrypoint.sh \
      /opt/bitnami/scripts/kafka/run.sh /usr/bin/start-kafka.sh; do link odeon-entrypoint "$script"; done
ENV ODEON_IMAGE=true KAFKA_HOME=/opt/kafka
USER odeon
WORKDIR /var/lib/odeon
VOLUME /var/lib/odeon
EXPOSE 9092
HEALTHCHECK --interval=5s --start-period=2m CMD ["odeon-healthcheck"]
ENTRYPOINT ["odeon-entrypoint"]
CMD ["start", "--container"]
