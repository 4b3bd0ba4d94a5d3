# shellcheck shell=bash
# The part of tests/containers/run that follows "A Docker host" in docs/recipes/server.md.
# It needs a Debian root in $DEBIAN_ROOT.

host_compose() { docker-compose --progress quiet -f deploy/docker-host/compose.yaml "$@"; }
in_container() { podman exec -e FARSHORE_PASSWORD farshore farshore "$@"; }
sql() { podman exec -i db psql -U postgres -qAt "$@"; }
console_status() { curl --noproxy '*' -so /dev/null -w '%{http_code}' "$@" http://127.0.0.1:8400/; }

# No image can be pulled, so the root stands in for Debian's image and for PostgreSQL's.
build_host_image() {
  podman import --quiet "$DEBIAN_ROOT" docker.io/library/debian:trixie-slim
  podman build --quiet --pull=never --network=none -f deploy/Dockerfile --target host -t farshore-host --build-arg FILES=prebuilt .
}

start_host() {
  mkdir /var/lib/farshore-host
  podman volume create app_files
  podman run --detach --name db --user postgres -e PATH=/usr/lib/postgresql/17/bin:/usr/bin -e PGDATA=/tmp/db \
    -e PGHOST=/tmp debian:trixie-slim sh -c 'initdb && exec postgres -k /tmp'
  host_compose up -d
  eventually sql -c 'select 1'
}

try_docker_host() {
  echo "--- docker host: back up a volume and a database"
  export FARSHORE_VOLUMES=$WORK/storage/volumes FARSHORE_DOCKER_SOCKET=$WORK/podman.sock FARSHORE_UI_HOSTS=backup.example.org
  local files=$FARSHORE_VOLUMES/app_files/_data password rows
  mkdir -p lib/over lib/work
  mount -t overlay overlay -o "lowerdir=/var/lib,upperdir=$WORK/lib/over,workdir=$WORK/lib/work" /var/lib
  mount -t tmpfs --make-shared tmpfs /mnt
  build_host_image
  start_host
  cp -a tree/. "$files"
  sql -c 'create table t as select md5(n::text) from generate_series(1, 9999) n'
  rows=$(sql -c 'table t' | sha256sum)
  in_container setup home/usb=/mnt/usb/backup parents/nas=/mnt/nas/backup office/disk=/mnt/office/backup
  in_container schedule /volumes/app_files/_data --name files --keep-daily 14 --at '* * * * *'
  in_container schedule --name db --keep-daily 14 --stdin-filename db.sql \
    --stdin-from-command -- docker exec db pg_dumpall -U postgres
  in_container schedule run db

  echo "--- docker host: the console"
  password=$(in_container ui --new-password | awk '$1 == "Password" { print $2 }')
  [ "$(console_status) $(console_status -u x:wrong) $(console_status -u "x:$password")" = "401 401 200" ]
  [ "$(console_status -u "x:$password" -H 'Host: backup.example.org' -H 'Origin: https://backup.example.org')" = 200 ]
  [ "$(console_status -u "x:$password" -H 'Host: other.example.org')" = 403 ]

  echo "--- docker host: a new container is the same machine, and runs the jobs unasked"
  host_compose up -d --force-recreate
  echo later | tee tree/later >"$files/later"
  # shellcheck disable=SC2317 # It is called by name.
  has_later() { in_container ls latest --tag job-files | grep later; }
  eventually has_later || eventually has_later
  in_container status | tee status
  if grep -i 'same-as\|timer has' status; then false; fi

  echo "--- docker host: the host and a store are lost"
  host_compose down
  podman rm --force --time 0 db
  podman volume rm app_files
  rm -r /var/lib/farshore-host /mnt/usb
  start_host
  in_container setup --recover /mnt/nas/backup /mnt/office/backup --yes
  in_container restore --all --target /
  podman exec farshore cat /db.sql | sql >/dev/null
  in_container schedule resume db
  diff -r tree "$files"
  [ "$(sql -c 'table t' | sha256sum)" = "$rows" ]
  host_compose down
  podman rm --force --time 0 db
}
