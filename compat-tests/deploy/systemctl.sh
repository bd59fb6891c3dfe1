#!/bin/sh
# Stands in for systemctl on the machines of a test. It starts and reloads the service as the installed unit says.
set -eu
UNIT=/etc/systemd/system/gramme.service
PID=/var/lib/gramme.pid

setting() { cat "$UNIT" "$UNIT".d/*.conf | sed -n "s/^$1=//p" | tr -d '"'; }

start() {
  user=$(setting User)
  install -d -m "$(setting StateDirectoryMode)" -o "$user" -g "$user" "/var/lib/$(setting StateDirectory)"
  command="setpriv --reuid $user --regid $user --init-groups env -i $(setting Environment) $(setting ExecStart)"
  cd /
  setsid sh -c "$command & echo \$! >$PID; wait; rm $PID" </dev/null >>/var/log/gramme.log 2>&1 &
  until [ -s $PID ]; do sleep 0.1; done
}

case $* in
show-environment | daemon-reload | 'reset-failed gramme') ;;
'is-active --quiet gramme') [ -s $PID ] ;;
'enable --quiet --now gramme' | 'start gramme') start ;;
'reload gramme') MAINPID=$(cat $PID) sh -c "$(setting ExecReload)" ;;
'stop gramme')
  kill "$(cat $PID)"
  while [ -e $PID ]; do sleep 0.1; done
  ;;
*) echo "systemctl $*: the stand-in does not know this command" >&2 && exit 64 ;;
esac
