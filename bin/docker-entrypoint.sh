#!/bin/sh
# The image's entry point. It takes the commands that the images of Redis and Valkey take (docs/DEPLOYING.md).
set -ef

# New files are private to the server's user, unless the container was given a umask of its own.
[ "$(umask)" != 0022 ] || umask 0077

# A server then reads REDIS_ARGS and REDIS_PASSWORD (src/config/image-variables.ts).
export GRAMME_IMAGE=1

# As in Valkey's image, the words of VALKEY_EXTRA_FLAGS follow any command. They may hold the password.
run() {
  exec "$@" $VALKEY_EXTRA_FLAGS
}

is_program() {
  found=$(command -v "$1") && { [ -x "$found" ] || [ "${found#*/}" = "$found" ]; }
}

# The default image begins in /opt/gramme. Bare directives name paths from there; Redis's commands expect /data.
began=$(pwd)
[ "$began" != /opt/gramme ] || cd /data

case "${1--}" in
  -*) ;;
  *.conf) set -- redis-server "$@" ;;
  # The server says why it does not run as a Sentinel.
  redis-sentinel | valkey-sentinel) shift && set -- redis-server "$@" --sentinel ;;
  *)
    if is_program "$1"; then :
    elif [ -f "$1" ]; then set -- redis-server "$@"
    # the first directive may come without its dashes
    else set -- --"$@"
    fi
    ;;
esac
case "${1--}" in
  -*)
    if [ "$began" = /opt/gramme ]; then cd "$began" && run gramme-server conf/container.conf "$@"; fi
    set -- redis-server "$@"
    ;;
esac

case "${1##*/}" in
  redis-server | valkey-server | gramme-server) ;;
  *) run "$@" ;;
esac
[ "$(id -u)" = 0 ] && [ -z "$SKIP_DROP_PRIVS" ] || run "$@"
if [ "$(pwd)" != /data ]; then
  echo "gramme: the working directory is not /data, so the server runs as root: start the container as another user" >&2
  run "$@"
fi

# The server becomes the volume's owner, so a volume of Redis stays one that Redis can use.
user=$(stat -c %u .) group=$(stat -c %g .)
[ "$user" != 0 ] || user=1000
[ "$group" != 0 ] || group=$user
become="setpriv --reuid $user --regid $group --clear-groups --no-new-privs"
if ! $become true 2>/dev/null; then
  echo "gramme: this container may not change its user, so the server runs as root: start it as user $user:$group" >&2
  run "$@"
fi
# The server needs no capability. Not every container may give up the bounding set.
for option in --inh-caps=-all --bounding-set=-all; do
  if $become $option true 2>/dev/null; then become="$become $option"; fi
done
# a file may be mounted read-only; the server tells of any that it needs and can't use
[ -n "$SKIP_FIX_PERMS" ] || find . -xdev -name lost+found -prune -o ! -uid "$user" -exec chown -fh "$user" {} + || true

# Root reads the configuration, ACL and TLS files that the server's user can't, and passes them on through a pipe.
package=$(dirname "$(readlink -f "$0")")/..
lent=$(shift && node "$package/dist/private-files.js" "$user" "$group" "$@" $VALKEY_EXTRA_FLAGS) || lent=
if [ -n "$lent" ]; then
  export GRAMME_LENT_FILES=9
  exec 9<<END
$lent
END
fi
run $become "$@"
