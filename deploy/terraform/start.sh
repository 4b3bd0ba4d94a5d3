#!/bin/sh
# Run once by a new machine. Terraform fills in the words with braces.
set -eu
unit=/etc/systemd/system/farshore-node.service
# Google Cloud runs it at every start of the machine, and would undo upgrades.
[ ! -e $unit ] || exit 0
# On AWS the machine's address may change meanwhile, and the transfer stands still.
curl -fsSL --retry 8 --retry-all-errors --speed-time 30 -o /usr/local/bin/farshore '${binary}'
chmod 755 /usr/local/bin/farshore
cat > /usr/local/sbin/farshore-node-setup <<'SETUP'
#!/bin/sh
# farshore-node-setup [BUNDLE]: starts a first node on its bucket. BUNDLE is its bundle or directory from
# cluster init, or - for standard input; without it the files are expected in /etc/farshore.
set -eu
if [ $# = 0 ]; then
  [ ! -e /etc/systemd/system/farshore-node.service ] || exec systemctl start farshore-node
  mv -T /etc/farshore /etc/farshore.given
  set -- /etc/farshore.given
fi
exec farshore node join --bundle "$1" --store '${url}'
SETUP
chmod 755 /usr/local/sbin/farshore-node-setup
# The first nodes of a cluster have no code. Their operator runs the setup.
[ -n '${code}' ] || exit 0
# The address may change during the join as well. An installed node waits for its DNS name by itself.
tries=1
until farshore node join '${code}' --store '${url}' || [ -e $unit ]; do
  [ $tries -lt 10 ] || exit 1
  tries=$((tries + 1))
  sleep 15
done
