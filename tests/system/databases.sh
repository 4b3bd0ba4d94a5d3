# shellcheck shell=bash
# Backs up SQLite and PostgreSQL under writes and without hooks, and checks what comes back.

# They listen only on a socket in their own directory.
pg() {
  setpriv --reuid=nobody --regid=nogroup --clear-groups env -C / HOME=/ LC_ALL=C PGDATA="$data/pg" PGHOST="$data/pg" \
    PGDATABASE=postgres "$(find /usr/lib/postgresql/*/bin/"$1" | tail -n 1)" "${@:2}"
}

start_pg() { pg pg_ctl start -s -t 600 -l "$data/pg/log" -o "-k $data/pg -c listen_addresses= -c shared_buffers=1MB -c max_wal_size=8MB -c min_wal_size=2MB"; }

# back_up_databases DIR ROUNDS: lists the snapshots in ~/frozen, and those without the flag in ~/live.
back_up_databases() {
  data=$1
  install -d -o nobody "$data/pg"
  pg initdb --no-sync --data-checksums --wal-segsize=1 --auth=trust >/dev/null
  start_pg
  pg pgbench -iq
  sqlite3 "$data/app.db" 'CREATE TABLE t (n, pad); CREATE INDEX i ON t (n);
    INSERT INTO t SELECT 0, randomblob(400) FROM generate_series(1, 20000)'
  pg pgbench -n -T 86400 --rate "${RATE:-300}" &>/dev/null &
  for ((row = 1; ; row = (row * 31 + 7) % 10000 + 1)); do
    [ ! -e ~/enough ] || break
    echo "BEGIN; UPDATE t SET n = n + 1 WHERE rowid = $row; UPDATE t SET n = n - 1 WHERE rowid = $row + 10000; COMMIT;"
  done 2>/dev/null | nice sqlite3 -bail "$data/app.db" &
  local writer=$!
  sleep 3
  for _ in $(seq "$2"); do
    farshore backup --json --fs-snapshot "$data" | tail -n 1 >>~/frozen
  done
  for _ in 1 2 3; do
    farshore backup --json "$data" | tail -n 1 >>~/live
  done
  touch ~/enough
  wait $writer
  pg pg_ctl stop -s -m immediate
  nothing_is_left
}

# Prints the number of transactions of each database, if both pass their own checks and are balanced.
examine() {
  rm -f "$data"/pg/{postmaster.pid,.s.PGSQL*}
  [ "$(sqlite3 "$data/app.db" 'PRAGMA integrity_check; SELECT sum(n) FROM t' | xargs)" = 'ok 0' ] && start_pg || return
  local counted
  pg pg_amcheck --install-missing --heapallindexed >&2 && counted=$(pg psql -XAtc 'SELECT count(*) FROM pgbench_history
    HAVING sum(delta) = (SELECT sum(abalance) FROM pgbench_accounts) AND sum(delta) = (SELECT sum(tbalance) FROM pgbench_tellers)')
  pg pg_ctl stop -s -m immediate
  [ -n "${counted:-}" ] && echo "$counted $(sqlite3 "$data/app.db" 'SELECT sum(abs(n)) / 2 FROM t')"
}

# check_databases LISTS DIR ROUNDS FLAG…: restores with the flags. Each backup must have more transactions.
check_databases() {
  data=~/restored
  for kind in frozen live; do
    grep -oP '"snapshot_id":"\K\w+' "$1/$kind" | while read -r id; do
      rm -rf "$data"
      farshore "${@:4}" restore -q "$id:$2" --target "$data"
      examine </dev/null || true
    done >~/"$kind.sound"
    echo "RESULT $kind: $(grep -c '"result":"good"' "$1/$kind") good and $(wc -l <~/"$kind.sound") sound of $(wc -l <"$1/$kind")"
  done
  [[ $(grep -c '"result":"good"' "$1/frozen") = "$3" && $(wc -l <~/frozen.sound) = "$3" ]]
  sort -cun -k1,1 ~/frozen.sound
  sort -cun -k2,2 ~/frozen.sound
  [[ $(grep -c '"result":"good"' "$1/live") != 3 || $(wc -l <~/live.sound) != 3 ]]
}
