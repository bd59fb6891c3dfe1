#!/bin/sh
# Stands in for systemctl on the machines of a test. It starts and reloads a service as its installed unit says.
set -eu
for service; do :; done
UNIT=/etc/systemd/system/$service.service
PID=/var/lib/$service.pid

setting() { cat "$UNIT" "$UNIT".d/*.conf 2>/dev/null | sed -n "s/^$1=//p" | tr -d '"'; }

start() {
  if [ "$(setting DynamicUser)" = yes ]; then
    set -a && . "$(setting EnvironmentFile)" && set +a
    command="setpriv --reuid 61184 --regid 61184 --clear-groups $(setting ExecStart)"
  else
    user=$(setting User)
    install -d -m "$(setting StateDirectoryMode)" -o "$user" -g "$user" "/var/lib/$(setting StateDirectory)"
    command="setpriv --reuid $user --regid $user --init-groups env -i $(setting Environment) $(setting ExecStart)"
  fi
  cd "/$(setting WorkingDirectory)"
  setsid sh -c "$command & echo \$! >$PID; wait; rm $PID" </dev/null >>/var/log/gramme.log 2>&1 &
  until [ -s "$PID" ]; do sleep 0.1; done
}

end_by() {
  kill -s "$1" "$(cat "$PID")"
  while [ -e "$PID" ]; do sleep 0.1; done
}

words=$*
case ${words%"$service"} in
'' | 'reset-failed ') ;;
'is-active --quiet ') [ -s "$PID" ] ;;
'enable --quiet --now ' | 'enable --now ' | 'start ') start ;;
'reload ') MAINPID=$(cat "$PID") sh -c "$(setting ExecReload)" ;;
'stop ') end_by TERM ;;
'kill --signal=KILL ') end_by KILL && [ -n "$(setting Restart)" ] && sleep "$(setting RestartSec)" && start ;;
*) echo "systemctl $*: the stand-in does not know this command" >&2 && exit 64 ;;
esac
