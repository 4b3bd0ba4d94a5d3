# shellcheck shell=bash
# The steps that run in the guest. vda is its own disk, and /vault has the stores.

export FARSHORE_PASSWORD='a long passphrase'
# The emulator would translate each program again at each of its addresses.
echo 0 >/proc/sys/kernel/randomize_va_space

# No progress bars.
exec &> >(cat)

list_snapshots() { lvs && dmsetup ls; }

set_up() {
  farshore setup a/x=/vault/a b/x=/vault/b c/x=/vault/c
  sed -i 's/^linger_seconds.*/linger_seconds = 120/' ~/.local/share/farshore/cluster/on-demand.toml
}

# Hashing a passphrase takes long under emulation.
use_key_file() {
  farshore key add --new-key-file ~/key
  unset FARSHORE_PASSWORD
  export FARSHORE_KEY_FILE=~/key
}

lvm_databases() {
  vgcreate vg /dev/vda
  lvcreate -L 400M -n srv vg
  mkfs.ext4 -q /dev/vg/srv
  mount /dev/vg/srv /srv
  set_up
  use_key_file
  # The writers must leave the nodes enough of the emulated processor for their heartbeats.
  echo 0 >/proc/sys/kernel/sched_autogroup_enabled
  trap 'tail -n 20 ~/.local/share/farshore/cluster/nodes/*/log' EXIT
  RATE=4 back_up_databases /srv "$1"
  trap - EXIT
  cp ~/{frozen,live} /vault
}

lvm_faults() {
  vgcreate vg /dev/vda
  lvcreate -L 100M -n srv vg
  lvcreate --config 'global/thin_check_executable=""' --thin -L 400M -V 320M -n thin vg/pool
  mkfs.ext4 -q /dev/vg/srv
  mkfs.xfs -q /dev/vg/thin
  mount /dev/vg/srv /srv
  mount --mkdir /dev/vg/thin /srv/thin
  echo old | tee /srv/{.,thin}/file
  set_up
  use_key_file
  # shellcheck disable=SC2016
  intercept lvm 'real && case ${!#} in vg/srv) echo new >/srv/file ;; vg/thin) echo new >/srv/thin/file ;; esac'
  intercepted 0 backup --fs-snapshot /srv
  ends 0 restore latest:/srv --target ~/back
  [ "$(cat {~/back,/srv}/{.,thin}/file | xargs)" = 'old old new new' ]
  umount /srv/thin
  mkdir /srv/data
  cp /srv/file /srv/data
  survives_kills lvm /srv/data

  lvcreate -l $(($(vgs --noheadings -o vg_free_count vg) - 2)) -n filler vg
  head -c 20M /dev/urandom >/srv/data/large
  ends 0 snapshots
  mv ~/said ~/before
  {
    until grep -q farshore-snapshot /proc/mounts; do sleep 0.2; done
    dd if=/dev/zero of=/srv/data/large bs=1M count=20 conv=notrunc,fsync
  } 2>/dev/null &
  ends 1 backup --fs-snapshot /srv/data --limit-upload 1024
  said overflowed
  nothing_is_left
  ends 0 snapshots
  diff ~/{before,said}
  lvextend -l +100%FREE vg/filler
  ends 1 backup --fs-snapshot /srv/data
  said 'has no free space'
  nothing_is_left
}

# runbook HEADING: runs the commands of that section, with this machine's stores and UUIDs.
runbook() {
  # shellcheck disable=SC2016
  sed -n "/^## $1/,/^## /p" /vault/server.md | sed -n '/^```sh/,/^```/p' | grep -v '^```' |
    sed "s#/media/usb#/vault/a#; s#/media/nas#/vault/b#; s#NEW_DISK#/dev/vda#; s/BOOT_UUID/${boot:-}/; s/ROOT_UUID/${root:-}/" >~/section
  # shellcheck source=/dev/null
  . ~/section
}

install_server() {
  printf 'label: gpt\n,1M,21686148-6449-6E6F-744E-656564454649\n,200M\n,,V\n' | sfdisk -q /dev/vda
  udevadm settle
  vgcreate vg /dev/vda3
  lvcreate -L 1G -n root vg
  mkfs.ext4 -q /dev/vda2
  mkfs.ext4 -q /dev/vg/root
  mount --mkdir /dev/vg/root /target
  mount --mkdir /dev/vda2 /target/boot
  tar -c --one-file-system --exclude=postgresql --exclude='libicu*' --exclude='perl*' -C / . | tar -xC /target
  printf 'UUID=%s %s ext4 defaults 0 0\n' "$(blkid -s UUID -o value /dev/vg/root)" / "$(blkid -s UUID -o value /dev/vda2)" /boot >/target/etc/fstab
  new=/dev/vda runbook 'Install the boot loader'
}

back_up_server() {
  head -c 1M /dev/urandom >/srv/data
  sha256sum /srv/data >/vault/sum
  set_up
  # The timer would catch up with a run at an unknown moment.
  ends 0 schedule / --name system --fs-snapshot --exclude /vault --no-timer
  said '/boot (ext4): saved live'
  ends 0 schedule run system
  not said incomplete
  nothing_is_left
}

rescue_server() {
  rm -r /vault/c
  runbook 'Read the layout' >~/layout
  cat ~/layout
  boot=$(awk '/vda2 +part/ { print $NF }' ~/layout)
  root=$(awk '/vg-root +lvm/ { print $NF }' ~/layout)
  for section in 'Prepare the disk' 'Restore the files' 'Install the boot loader'; do runbook "$section"; done
  mkdir /target/vault
}

resume_server() {
  grep BOOT_IMAGE /proc/cmdline
  mountpoint /boot
  sha256sum -c /vault/sum
  runbook 'Resume the backups'
  ends 0 schedule history system --json
  said '"result":"good"'
  [ "$(grep -oP '"bytes_added":\K\d+' ~/said | tail -n 1)" -lt 10000000 ]
  ends 0 cat snapshot latest
  said '"incremental"'
}
