# Six nodes in three regions, to try Farshore on one machine. All containers share one network.
#
#   docker build -f deploy/Dockerfile -t farshore .
#   farshore cluster init --dir deploy/cluster \
#     --node a1=cloud-a/north=a1:7400 --node a2=cloud-a/north=a2:7400 \
#     --node b1=cloud-b/south=b1:7400 --node b2=cloud-b/south=b2:7400 \
#     --node c1=cloud-c/west=c1:7400  --node c2=cloud-c/west=c2:7400
#   docker compose -f deploy/compose.yaml up -d
#   docker compose -f deploy/compose.yaml run --rm client cluster status
#
# The configuration directories are writable, because the bootstrap node renames bootstrap.json.

x-node: &node
  image: farshore
  # Only the user who ran `cluster init`, and root, can read the keys: export FARSHORE_UID=$(id -u).
  user: "${FARSHORE_UID:-0}"
  restart: unless-stopped
  command: ["node", "run", "--config", "/etc/farshore/node.toml"]
  expose: ["7400"]
  networks: [wan]
  # Lets requests in flight finish. Acknowledged writes are already synced.
  stop_grace_period: 20s

services:
  a1:
    <<: *node
    volumes: ["./cluster/nodes/a1:/etc/farshore", "a1:/var/lib/farshore"]
  a2:
    <<: *node
    volumes: ["./cluster/nodes/a2:/etc/farshore", "a2:/var/lib/farshore"]
  b1:
    <<: *node
    volumes: ["./cluster/nodes/b1:/etc/farshore", "b1:/var/lib/farshore"]
  b2:
    <<: *node
    volumes: ["./cluster/nodes/b2:/etc/farshore", "b2:/var/lib/farshore"]
  c1:
    <<: *node
    volumes: ["./cluster/nodes/c1:/etc/farshore", "c1:/var/lib/farshore"]
  c2:
    <<: *node
    volumes: ["./cluster/nodes/c2:/etc/farshore", "c2:/var/lib/farshore"]

  # Runs any command inside the network: docker compose run --rm client snapshots
  client:
    image: farshore
    user: "${FARSHORE_UID:-0}"
    profiles: [client]
    entrypoint: ["/usr/local/bin/farshore"]
    command: ["cluster", "status"]
    networks: [wan]
    environment:
      FARSHORE_PROFILE: /run/farshore/profile.toml
      FARSHORE_REPOSITORY: ${FARSHORE_REPOSITORY:-main}
      FARSHORE_PASSWORD: ${FARSHORE_PASSWORD:-}
    volumes: ["./cluster/profile.toml:/run/farshore/profile.toml:ro"]

networks:
  wan: {}

volumes:
  a1: {}
  a2: {}
  b1: {}
  b2: {}
  c1: {}
  c2: {}
