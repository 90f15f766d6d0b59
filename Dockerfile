FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist --features parquet

FROM debian:bookworm-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/dist/odeon /usr/local/bin/
RUN useradd --system --user-group --create-home --home-dir /var/lib/odeon odeon
USER odeon
WORKDIR /var/lib/odeon
VOLUME /var/lib/odeon
EXPOSE 9092
ENTRYPOINT ["odeon"]
CMD ["start", "--container"]
