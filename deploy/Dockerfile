# An image with the program and the few files that it needs: no shell and no package manager.
# From the repository's root:
#   docker build -f deploy/Dockerfile -t farshore .
# Or from a binary built outside, which needs no base image:
#   deploy/image-root target/release/farshore target/image
#   docker build -f deploy/Dockerfile -t farshore --build-arg FILES=prebuilt .
ARG FILES=source

FROM docker.io/library/rust:1.95-bookworm AS source
WORKDIR /farshore
COPY . .
RUN cargo build --release --locked && deploy/image-root target/release/farshore /image

FROM scratch AS prebuilt
COPY target/image /image

FROM ${FILES} AS files

FROM scratch
COPY --from=files /image /
USER 1000:1000
VOLUME /var/lib/farshore
EXPOSE 7400
ENTRYPOINT ["/usr/local/bin/farshore"]
CMD ["node", "run", "--config", "/etc/farshore/node.toml"]
