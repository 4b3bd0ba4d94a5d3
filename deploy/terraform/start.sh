#!/bin/sh
# Run once by a new machine. Terraform fills in the words with braces.
set -eu
# Google Cloud runs it at every start of the machine, and would undo upgrades.
[ ! -e /etc/systemd/system/farshore-node.service ] || exit 0
# On AWS the machine's address may change meanwhile, and the transfer stands still.
curl -fsSL --retry 8 --retry-all-errors --speed-time 30 -o /usr/local/bin/farshore '${binary}'
chmod 755 /usr/local/bin/farshore
useradd --system --home-dir /var/lib/farshore --create-home farshore || true
cat > /usr/local/sbin/farshore-node-setup <<'SETUP'
#!/bin/sh
# farshore-node-setup [DIR]: points the node at its bucket and starts it. DIR is the node's directory
# from cluster init; without it the files are expected in /etc/farshore.
set -eu
[ $# = 0 ] || cp -rT "$1" /etc/farshore
[ -f /etc/farshore/node.toml ] || { echo "/etc/farshore/node.toml is missing: name the node's directory" >&2; exit 1; }
grep -q '^url = ' /etc/farshore/node.toml || cat >> /etc/farshore/node.toml <<'END'

[store]
url = "${url}"
${place}
END
chown -R farshore: /etc/farshore
cat > /etc/systemd/system/farshore-node.service <<'END'
${unit}
END
systemctl daemon-reload
systemctl enable --now farshore-node
SETUP
chmod 755 /usr/local/sbin/farshore-node-setup
# The first nodes of a cluster have no code. Their operator runs the setup.
[ -n '${code}' ] || exit 0
# The address may change during the join as well.
tries=1
until farshore node join '${code}' --write /etc/farshore; do
  [ $tries -lt 10 ] || exit 1
  tries=$((tries + 1))
  sleep 15
done
/usr/local/sbin/farshore-node-setup
