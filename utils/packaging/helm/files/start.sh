#!/bin/sh
# Starts a pod's server. Usage, in the data directory: POD_NAME=NAME start.sh FILE [OPTION...]
#
# All pods share FILE, so each keeps its last valid copy and uses that while the server refuses FILE. Only the last pod
# fails instead: a rollout begins there, and must stop. The files seeds and last-pod are beside FILE.
file=$1 copy=last-valid.conf
shift
seeds=$(cat "${file%/*}/seeds")
# shellcheck disable=SC2086
[ -z "$seeds" ] || set -- --cluster-seeds $seeds "$@"

if error=$(disque-server --check "$file" "$@" 2>&1); then
    # A full disk must not prevent the start.
    (umask 077 && cat "$file" >$copy.new && mv -f $copy.new $copy) || rm -f $copy.new
elif [ -s $copy ] && [ "$POD_NAME" != "$(cat "${file%/*}/last-pod")" ] &&
    disque-server --check - "$@" <$copy >/dev/null 2>&1; then
    printf '%s\nStarting with the last valid configuration instead.\n' "$error" >&2
    exec disque-server - "$@" <$copy
fi
exec disque-server "$file" "$@"
