#!/bin/sh
# Installs the node whose files lie beside this script, and starts it under systemd. `gramme init` writes those files.
# Run it as root, on a machine that has the package, installed for all users with npm install --global.
# A later run installs the certificate again, and has the node load it. It keeps the configuration, the unit and the data,
# and does not start a node that was stopped.
set -eu
cd "$(dirname "$0")"
umask 022
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin

ETC=/etc/gramme
UNIT=/etc/systemd/system/gramme.service
# A node must present its certificate within this many seconds. A start with much data can take longer.
WAIT_SECONDS=30
# The node must then keep running for this many seconds.
STAY_SECONDS=2

fail() {
  echo "install.sh: $*" >&2
  exit 1
}

# Prints the last value of a directive in a file.
value_of() {
  tr -d '\r' <"$2" | sed -n "s/^[[:blank:]]*$1[[:blank:]][[:blank:]]*\([^[:blank:]]*\).*/\1/p" | tail -n 1
}

# Copies a file into $ETC in one step, so that the node never reads half of it.
put() {
  install -m 640 -o gramme -g gramme "$1" "$ETC/$1.new"
  mv -f "$ETC/$1.new" "$ETC/$1"
}

# Prints the folder of a program that the service needs.
folder_of() {
  file=$(command -v "$1") || fail "$1 is not on root's PATH. Install Node.js, and then Gramme's tarball with npm install --global"
  case $(readlink -f "$file") in
  /home/* | /root/* | /tmp/*) fail "a service can't use $file. Install Node.js and Gramme for all users, such as in /usr/local" ;;
  esac
  dirname "$file"
}

# Prints the files and folders on the way to a program that other users than their owner can't use.
closed_on_the_way_to() {
  file=$(readlink -f "$1")
  while [ "$file" != / ]; do
    find "$file" -maxdepth 0 ! -perm -o=rx -printf " '%p'"
    file=$(dirname "$file")
  done
}

# Everything is checked before anything is changed.
for file in gramme.conf gramme.service node.crt node.key ca.crt; do
  [ -f "$file" ] || fail "$file is missing. Copy the whole folder that gramme init has written for this machine"
done
[ -z "$(value_of dir gramme.conf)" ] || [ "$(dirname "$(value_of tls-key-file gramme.conf)")" = "$ETC" ] ||
  fail "gramme.conf has its files outside of $ETC, as for a rehearsal. Run gramme init without --local"
# The unit lets the server write only to certain directories, so another dir must be added to them.
if [ -e "$ETC/gramme.conf" ]; then data=$(value_of dir "$ETC/gramme.conf"); else data=$(value_of dir gramme.conf); fi
case $data in
'' | . | ./ | /var/lib/gramme | /var/lib/gramme/) data=/var/lib/gramme ;;
[!/]* | *[!A-Za-z0-9_./-]*) fail "dir is $data, but this script needs an absolute path without quotes or special characters" ;;
/ | /home | /home/* | /root | /root/* | /run | /run/* | /tmp | /tmp/* | /var/tmp | /var/tmp/*)
  fail "dir is $data, where a service can't keep data. Choose another directory, or remove dir to use /var/lib/gramme"
  ;;
esac
[ "$(id -u)" = 0 ] || fail "run this script as root"
systemctl show-environment >/dev/null 2>&1 || fail "systemd does not run here. DEPLOYING.md has other ways to run a node"
node_folder=$(folder_of node)
server_folder=$(folder_of gramme-server)
# Under a umask such as 027, npm installs a package that only root can read. Before the first run, nobody stands for gramme.
node -e '
  const [uid, gid] = process.argv.slice(2).map(Number);
  process.exit(require("node:child_process").spawnSync(process.argv[1], ["--version"], { uid, gid, cwd: "/" }).status ?? 1);
' "$server_folder/gramme-server" "$(id -u gramme 2>/dev/null || echo 65534)" "$(id -g gramme 2>/dev/null || echo 65534)" || {
  closed=$(for file in "$node_folder" "$node_folder/node" "$server_folder" "$server_folder/gramme-server"; do closed_on_the_way_to "$file"; done)
  package=$(dirname "$(dirname "$(readlink -f "$server_folder/gramme-server")")")
  fail "the service's user can't run gramme-server, as after an installation under a strict umask. Run this, and then this script again:
    chmod -R o+rX '$package'${closed:+ && chmod o+rx$closed}"
}
node -e '
  const [{ X509Certificate, createPrivateKey }, { readFileSync }] = [require("node:crypto"), require("node:fs")];
  const [own, authority] = ["node.crt", "ca.crt"].map((file) => new X509Certificate(readFileSync(file)));
  const isWhole = own.checkPrivateKey(createPrivateKey(readFileSync("node.key"))) && own.verify(authority.publicKey);
  process.exit(isWhole && new Date(own.validTo) > new Date() ? 0 : 1);
' 2>/dev/null || fail "node.crt has expired, or does not match node.key and ca.crt. Run gramme init --renew, and copy the folder again"

# The certificate of another host or cluster would cut a running node off.
host=$(value_of cluster-announce-ip gramme.conf)
identity="$host, with the authority $(tr -d '\r' <ca.crt | sha256sum | cut -c 1-16)"
if [ -e "$ETC/gramme.conf" ]; then
  installed=$(cat "$ETC/installed-for" 2>/dev/null) ||
    fail "$ETC/gramme.conf was not installed by this script. To replace that node, stop it, and move $ETC and $data away"
  # A node that has moved has the new address in its configuration.
  [ "$installed" = "$identity" ] || [ "$(value_of cluster-announce-ip "$ETC/gramme.conf"),${installed#*,}" = "$identity" ] ||
    fail "this folder is for $identity, but this machine has $installed.
If the node has a new address, put that into $ETC/gramme.conf first. To replace the node, stop it, and move $ETC and $data away"
elif systemctl is-active --quiet gramme; then
  fail "the service gramme runs without $ETC/gramme.conf. Stop it first"
fi

getent group gramme >/dev/null || groupadd --system gramme
id gramme >/dev/null 2>&1 || useradd --system --gid gramme --home-dir /var/lib/gramme --shell /usr/sbin/nologin gramme
for folder in "$ETC" /var/backups/gramme; do
  [ -d "$folder" ] || install -d -m 750 -o gramme -g gramme "$folder"
done

put node.key
put node.crt
[ ! -f grown.conf ] || [ -e "$ETC/grown.conf" ] || put grown.conf
[ -e "$ETC/ca.crt" ] && [ -e "$ETC/gramme.conf" ] || put ca.crt
rm -f "$ETC/installed-for.new"
echo "$identity" >"$ETC/installed-for.new"
mv -f "$ETC/installed-for.new" "$ETC/installed-for"
if [ ! -e "$ETC/gramme.conf" ]; then
  rm -f "$ETC/has-run"
  put gramme.conf
  [ -z "$(ls -A "$data" 2>/dev/null)" ] ||
    echo "$data has data, and the node starts with it. If it is that of another cluster, stop the node and move it away."
elif ! cmp -s gramme.conf "$ETC/gramme.conf"; then
  echo "$ETC/gramme.conf differs from the file in this folder, and is kept. To change a setting, edit it there."
fi
if [ ! -e "$UNIT" ]; then
  # The PATH of a service lacks folders such as /opt/node/bin.
  mkdir -p "$UNIT.d"
  printf '[Service]\nEnvironment="PATH=%s:%s:/usr/local/bin:/usr/bin:/bin"\n' "$node_folder" "$server_folder" >"$UNIT.d/path.conf"
  install -m 644 gramme.service "$UNIT"
fi
if [ "$data" != /var/lib/gramme ]; then
  ! grep -q '^ExecStart=.* --dir /var/lib/gramme$' "$UNIT" ||
    fail "$UNIT has --dir, which overrides dir in gramme.conf. Replace it with the gramme.service of this release"
  # A directory that has files keeps its owner, because it may serve other programs too. A new volume has only lost+found.
  [ -n "$(ls -A -I lost+found "$data" 2>/dev/null)" ] || install -d -m 700 -o gramme -g gramme "$data"
  mkdir -p "$UNIT.d"
  printf '[Unit]\nRequiresMountsFor=%s\n[Service]\nReadWritePaths=%s\n' "$data" "$data" >"$UNIT.d/installed-dir.conf"
else
  rm -f "$UNIT.d/installed-dir.conf"
fi

systemctl daemon-reload
if systemctl is-active --quiet gramme; then
  systemctl reload gramme
elif [ -e "$ETC/has-run" ]; then
  # The operator may have removed this node from its cluster, which it would join again.
  echo "The files are installed. The service was stopped, and stays so. To start it, run: systemctl start gramme"
  exit 0
else
  systemctl reset-failed gramme 2>/dev/null || true
  systemctl enable --quiet --now gramme
fi

# systemd reports success before the node has read its files, so ask the node which certificate it presents. A start can
# still fail after that, so the connection must also stay open for a while.
port=$(value_of tls-port "$ETC/gramme.conf")
node -e '
  const [host, port, seconds, staySeconds] = process.argv.slice(1);
  const { raw } = new (require("node:crypto").X509Certificate)(require("node:fs").readFileSync("node.crt"));
  const ask = (address, next) => {
    const socket = require("node:tls").connect({ host: address, port: Number(port), rejectUnauthorized: false });
    let [pings, end, hasStayed] = [undefined, undefined, false];
    socket.setTimeout(5000, () => socket.destroy()).on("error", () => {}).resume();
    socket.on("secureConnect", () => {
      if (!socket.getPeerCertificate().raw?.equals(raw)) return socket.end();
      pings = setInterval(() => socket.writable && socket.write("PING\r\n"), 300);
      end = setTimeout(() => ((hasStayed = true), socket.end()), staySeconds * 1000);
    });
    socket.on("close", () => {
      if (hasStayed) process.exit(0);
      clearInterval(pings);
      clearTimeout(end);
      setTimeout(ask, 250, next, address);
    });
  };
  ask("127.0.0.1", host);
  setTimeout(() => process.exit(1), seconds * 1000);
' "$host" "$port" "$WAIT_SECONDS" "$STAY_SECONDS" ||
  fail "after $WAIT_SECONDS s, the node does not run at port $port, or has another certificate. Its log says why: journalctl -u gramme
To correct a setting, edit $ETC/gramme.conf, and run this script again."
: >"$ETC/has-run"
echo "The node $host runs, and presents the certificate of this folder."
