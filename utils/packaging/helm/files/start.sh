#!/bin/sh
# Starts a pod's server. Usage, in the data directory: POD_NAME=NAME start.sh FILE [OPTION...]
#
# All pods share FILE, so each keeps its last valid copy and uses that while FILE has an invalid line. Only the last pod
# fails instead: a rollout begins there, and must stop. The files seeds and last-pod are beside FILE.
file=$1 copy=last-valid.conf
shift
seeds=$(cat "${file%/*}/seeds")
# shellcheck disable=SC2086
[ -z "$seeds" ] || set -- --cluster-seeds $seeds "$@"

# The server exits at the first invalid directive. If that is the one added here, all lines of the file are valid.
error=$(disque-server "$file" --end-of-check 2>&1)
case $error in
    *end-of-check*)
        # A full disk must not prevent the start.
        (umask 077 && cat "$file" >$copy.new && mv -f $copy.new $copy) || rm -f $copy.new
        ;;
    *)
        if [ -s $copy ] && [ "$POD_NAME" != "$(cat "${file%/*}/last-pod")" ]; then
            printf '%s\nStarting with the last valid configuration instead.\n' "$error" >&2
            exec disque-server - "$@" <$copy
        fi
        ;;
esac
exec disque-server "$file" "$@"
