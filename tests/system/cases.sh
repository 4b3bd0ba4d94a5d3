#!/usr/bin/env bash
# cases.sh CASE: the cases of tests/daily/system.rs. Each has a mount namespace, and a home with `source/file`.
set -eux -o pipefail
# shellcheck source=tests/system/common.sh
. "$(dirname "$0")/common.sh"
PATH=$PATH:/usr/sbin:/sbin

list_snapshots() { btrfs subvolume list disk && ls -A disk; }

btrfs_volumes() {
  isolate
  disk mkfs.btrfs disk 200M
  btrfs subvolume create disk/@home
  btrfs subvolume create disk/srv
  btrfs subvolume create 'disk/srv/my db'
  mount --mkdir --bind disk/@home disk/srv/home
  mkdir -p disk/srv/store/shards
  echo 'farshore shards' >disk/srv/store/shards/here
  echo old | tee disk/srv/{.,home,my\ db}/file
  sleep 3
  ends 0 backup disk/srv
  ends 0 backup disk/srv --fs-snapshot --json
  said '"files_unmodified":3'
  said '"bytes_read":0'
  # shellcheck disable=SC2016
  intercept btrfs 'real && if [ "$2" = snapshot ]; then echo new >"$4/file"; fi'
  intercepted 0 backup disk/srv --fs-snapshot --force
  ends 0 restore "latest:$PWD/disk/srv" --target back
  [ "$(cat {back,disk/srv}/{.,home,my\ db}/file | xargs)" = 'old old old new new new' ]
  [ ! -e back/store/shards ]
  touch disk/{.,srv}/bound
  mount --bind disk/{.,srv}/bound
  ends 0 backup disk/srv --fs-snapshot -x
  said 'srv/bound is NOT saved'
  said 'srv/home is NOT saved'
  said 'processed 1 file'

  mount --mkdir -t tmpfs other disk/srv/other
  ends 0 backup disk/srv --fs-snapshot
  cp source/file disk/srv/other
  ends 3 backup disk/srv --fs-snapshot
  said "possible: $PWD/disk/srv/other"
  ends 0 schedule disk/srv --fs-snapshot --no-timer
  ends 0 schedule run
  said incomplete
  ends 0 schedule accept
  ends 0 schedule run
  not said incomplete
  ends 1 backup disk/srv/other --fs-snapshot
  ends 1 schedule disk/srv/other --fs-snapshot --no-timer
  umount disk/srv/other

  intercept btrfs 'real | sed "/my db/d"'
  intercepted 3 backup disk --fs-snapshot
  said 'no file system snapshot has it'
  # shellcheck disable=SC2016
  intercept btrfs '[[ $4 != *db ]] && real'
  intercepted 1 backup disk --fs-snapshot
  nothing_is_left

  rm intercepted/btrfs
  intercept blkid 'mkdir ~/once || exit 4; real'
  intercepted 0 backup disk/@home --fs-snapshot
  said 'snapshot is left'
  ends 0 backup source
  nothing_is_left
}

btrfs_kills() {
  isolate
  disk mkfs.btrfs disk 200M
  cp source/file disk
  survives_kills btrfs disk
}

mounts() {
  mount --mkdir -t proc -o subset=pid proc source/proc
  mkdir source/nas
  # No server ever answers this one.
  exec 3<>/dev/fuse
  mount -i -c -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 nas "$PWD/source/nas"
  ends 0 backup source --exclude nas
  said 'processed 1 file'
  echo nas/ >source/.gitignore
  ends 0 backup source --git-ignore
  ends 0 schedule source -x --no-timer
  said 'nas (fuse): NOT saved'
  ends 0 schedule run
  mount --mkdir -t tmpfs disk source/new
  ends 0 schedule run
  said 'source/new is NOT saved'
  ends 0 schedule run
  not said source/new
  printf '[job.watch]\nquiet = "1s"\n' >>.config/farshore/agent.toml
  echo changed >source/file
  farshore agent run --config .config/farshore/agent.toml &
  until [ "$(farshore snapshots | grep -c job-source)" -gt 3 ]; do sleep 1 && kill -0 $!; done
  kill $!
}

# accounts FIRST SECOND
accounts() { printf 'root:x:0:0::/:\nfirst:x:%s:0::/:\nsecond:x:%s:0::/:\n' "$@"; }

owners() {
  accounts 4001 4002 >passwd
  mount --bind passwd /etc/passwd
  chown first source/file
  setfacl -m u:second:r source/file
  setfacl -m d:u:second:r,d:u:first:w,u:4003:r source
  getfacl source source/file | sort >before
  ends 0 backup source
  accounts 4002 4001 >passwd
  ends 0 restore --all --target back
  env -C "back$PWD" getfacl source source/file | sort | diff before -
  ends 0 restore --all --target back --ownership-by-name
  said 'no name for them: user 4003'
  env -C "back$PWD" getfacl source source/file | sort | diff before -
  chmod 600 "back$PWD/source/file"
  ends 0 restore --all --target back --ownership-by-number
  [ "$(stat -c %u:%a "back$PWD/source/file")" = 4001:600 ]

  mkdir -p mounted/etc
  accounts 4005 4006 >mounted/etc/passwd
  ends 0 restore "latest:$PWD/source" --target mounted/home
  [ "$(stat -c %u mounted/home/file)" = 4005 ]

  chmod u+xs source/file
  accounts 4001 4002 >passwd
  install -D passwd source/etc/passwd
  ends 0 backup source
  ends 0 backup source --as / --tag system
  accounts 4001 4002 | sed 's/first/third/; s/second/fourth/' >passwd
  ends 0 restore "latest:$PWD/source" --path "$PWD/source" --include /file --target strangers
  said 'others have their numbers: user first, user second'
  [[ $(stat -c %u strangers/file) = 0 && ! -u strangers/file && $(getfacl -n strangers/file) != *4002* ]]
  ends 0 restore latest --tag system --target system
  [ "$(stat -c %u:%a system system/file | xargs)" = '0:700 4001:4744' ]
}

living_system() {
  mkdir -p {old,new}/{boot,etc/netplan,run} new/{tmp,var/tmp}
  echo old | tee old/{boot/kernel,run/pid,etc/{crypttab,fstab,motd,netplan/old.yaml}}
  echo older >old/etc/fstab.farshore-saved
  echo new | tee new/{boot/kernel,etc/{fstab,motd,netplan/new.yaml}}
  accounts 4001 4002 >old/etc/passwd
  accounts 4002 4001 >new/etc/passwd
  ends 0 backup old --as /
  program=$(realpath "$(command -v farshore)")
  ldd "$program" | grep -o '/[^ ]*' | xargs cp -L --parents -t new
  cp "$program" new/farshore
  for store in a b; do mount --mkdir --bind $store new/$store; done
  mount --mkdir -t proc -o subset=pid proc new/proc
  mount -t tmpfs run new/run
  farshore() { HOME=/tmp chroot new /farshore --store /a --store /b "$@"; }
  ends 0 restore --all --target / --verify --ownership-by-name
  said 'has them: /etc/fstab'
  [ "$(cat new/{boot/kernel,etc/{fstab,netplan/*,motd}} | xargs)" = 'new new new old' ]
  [ "$(cat new/{boot.farshore-saved/*,etc/{fstab,crypttab}.farshore-saved} | xargs)" = 'old old old' ]
  [[ ! -e new/etc/crypttab && ! -e new/run/pid ]]
  ends 0 restore --all --target /
  said 'accounts were replaced: user 4001 was second and is first'
  ends 0 restore --all --target / --include /etc/fstab
  grep old new/etc/fstab
  ends 0 restore latest --target /
  said 'this restore includes /etc/fstab'
}

holes() {
  truncate -s 6M source/a
  head -c 5M /dev/urandom >source/b
  truncate -s 64M source/c
  mount --mkdir -t tmpfs -o size=8m disk small
  ends 0 backup source
  ends 0 restore "latest:$PWD/source" --target small
  said 'became holes'
  diff -r source small
}

"$1"
