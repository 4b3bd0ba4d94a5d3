# One container that backs up this host's volumes, runs the jobs and serves the console.
# "A Docker host" in docs/recipes/server.md leads from here to the first backup.

name: farshore

services:
  farshore:
    image: farshore-host
    build: { context: ../.., dockerfile: deploy/Dockerfile, target: host }
    container_name: farshore
    # The name of this machine in its snapshots. It must not change with the container.
    hostname: ${FARSHORE_HOSTNAME:-docker-host}
    init: true
    restart: unless-stopped
    stop_grace_period: 2m
    # Plain HTTP, so only on loopback. A TLS proxy on this host can lead here.
    ports: ["127.0.0.1:8400:8400"]
    environment:
      TZ: ${TZ:-UTC}
      # The proxy's host names, with commas between them.
      FARSHORE_UI_HOSTS: ${FARSHORE_UI_HOSTS:-}
    volumes:
      # The settings, the jobs, their passphrase and .ssh. As a folder, they outlast `down --volumes`.
      - /var/lib/farshore-host:/root
      # Writable, for restores.
      - ${FARSHORE_VOLUMES:-/var/lib/docker/volumes}:/volumes
      # Disks for stores, also those that are mounted later.
      - /mnt:/mnt:rslave
      # Lets hooks and dumps run `docker exec`. It gives the container root's rights on the host.
      - ${FARSHORE_DOCKER_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock
