# An image with the program and the few files that it needs: no shell and no package manager.
# The target `host` is a larger one that backs up a Docker host; see docker-host/compose.yaml.
# From the repository's root:
#   docker build -f deploy/Dockerfile -t farshore .
# Or from a binary built outside, which needs no base image:
#   deploy/image-root target/release/farshore target/image
#   docker build -f deploy/Dockerfile -t farshore --build-arg FILES=prebuilt .
ARG FILES=source

FROM docker.io/library/rust:1.100-bookworm AS source
WORKDIR /farshore
COPY . .
RUN cargo build --release --locked && deploy/image-root target/release/farshore /image

FROM scratch AS prebuilt
COPY target/image /image

FROM ${FILES} AS files

FROM docker.io/library/debian:trixie-slim AS host
RUN apt-get update \
  && apt-get install -y --no-install-recommends ca-certificates docker-cli openssh-client tzdata \
  && rm -rf /var/lib/apt/lists/* /etc/machine-id
COPY --from=files /image/usr/local/bin/farshore /usr/local/bin/
COPY deploy/docker-host/start /usr/local/bin/farshore-start
ENV HOME=/root FARSHORE_CONTAINER_AGENT=1
WORKDIR /root
EXPOSE 8400
CMD ["farshore-start"]

FROM scratch
COPY --from=files /image /
USER 1000:1000
VOLUME /var/lib/farshore
EXPOSE 7400
ENTRYPOINT ["/usr/local/bin/farshore"]
CMD ["node", "run", "--config", "/etc/farshore/node.toml"]
