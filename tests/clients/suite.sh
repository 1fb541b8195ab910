# Runs the suites of tests/clients/run, several at once, and counts their cases. That script sources this file.

source ../../utils/servers.sh
certificates=(--tls-cert-file "$DISQUE_CERTIFICATES/server.crt" --tls-key-file "$DISQUE_CERTIFICATES/server.key"
    --tls-ca-cert-file "$DISQUE_CERTIFICATES/authority.crt")
suites_started=0
mkdir "$work/reports"

# Runs a command in its own network namespace, if this user may create one. Otherwise a concurrent suite can take a port
# between its choice and the start of a server, or while that server restarts.
in_own_network=(unshare --net sh -c 'ip link set lo up && exec "$@"' sh)
"${in_own_network[@]}" true 2>/dev/null || in_own_network=()

# The command for start_server. The suites expect HTTP 10000 below the port, and TLS 5000 below.
exec_server() {
    exec "$server" --port "$port" --bind 127.0.0.1 --dir "$(mktemp -d "$work/server.XXXXXX")" \
        --http-port $((port - 10000)) --tls-port $((port - 5000)) "${certificates[@]}" "$@"
}

# Checks the internal consistency of both servers. A server that has ended fails the check.
audit() {
    local answer port reply
    for port in "$DISQUE_PORT" "$DISQUE_LOCKED_PORT"; do
        answer=
        if exec {reply}<>"/dev/tcp/127.0.0.1/$port"; then
            printf 'AUTH default %s\r\nDEBUG AUDIT\r\n' "$DISQUE_PASSWORD" >&"$reply"
            IFS= read -r -t 20 answer <&"$reply" || true
            IFS= read -r -t 20 answer <&"$reply" || true
            exec {reply}>&-
        fi 2>/dev/null
        [ "$answer" = $'+OK\r' ] || echo "not ok $1: the audit of the server says '$answer'"
    done
}

# Runs a suite's command, and reports a failure that its output does not show.
run_command() {
    local name=$1 status=0
    timeout --kill-after 60 "$SUITE_SECONDS" "${@:2}" &
    # In the background, so that a signal to this shell can end the command at once.
    wait $! || status=$?
    if [ "$status" -ne 0 ] && ! grep --quiet '^not ok' "$report"; then
        # The output of an interrupted command may end within a line, where the failure would not be counted.
        printf '\n%s\n' "not ok $name: ended with status $status"
    elif ! grep --quiet '^ok\|^not ok\|^excluded' "$report"; then
        echo "not ok $name: reported nothing"
    fi
}

run_with_servers() {
    local ready_text="ready to accept connections"
    start_server "$work/open-$suites_started.log" exec_server
    export DISQUE_PORT=$port
    start_server "$work/locked-$suites_started.log" exec_server --requirepass "$DISQUE_PASSWORD"
    export DISQUE_LOCKED_PORT=$port DISQUE_TLS_PORT=$((port - 5000))
    run_command "$@"
    audit "$1"
    stop_servers
}

# schedule RUNNER NAME NEEDS COMMAND...: starts a suite when there is room, and prints its output when it has ended.
schedule() {
    local runner=$1 name=$2 needs=$3 need report=$work/reports/$((++suites_started))
    [[ $name == *"$pattern"* ]] || return 0
    for need in ${needs//,/ }; do
        if [ -f "$work/missing/$need" ]; then
            case $DISPENSABLE in
                *" $need "*) echo "skip $name: $(<"$work/missing/$need")" ;;
                *) echo "not ok $name: $(<"$work/missing/$need")" ;;
            esac | tee "$report"
            return
        fi
    done
    while [ "$(jobs -pr | wc -l)" -ge "$MOST_SUITES" ]; do wait -n || true; done
    # The marker stays if the shell below ends early, so that the suite counts as failed.
    echo "not ok $name: did not finish" >"$report.unfinished"
    (
        SECONDS=0
        trap 'stop_servers; kill $(jobs -p) 2>/dev/null || true' EXIT
        "$runner" "$name" "${@:4}" >>"$report" 2>>"$report.errors" </dev/null
        rm "$report.unfinished"
        { echo "== $name ($SECONDS s)"; cat "$report.errors" "$report"; } >"$report.shown"
        flock "$work/reports" cat "$report.shown"
        rm "$report.errors" "$report.shown"
    ) &
}

# suite NAME NEEDS COMMAND...: a suite that starts its own servers from DISQUE_SERVER. NEEDS has commas between the names.
suite() { schedule run_command "$1" "$2" "${in_own_network[@]}" "${@:3}"; }

# The same for a program that reports no cases. It counts as one case, which its exit status decides.
program_suite() {
    suite "$1" "$2" bash -c '"$@" >&2 && echo "ok $0"' "$1" "${@:3}"
}

# pytest_suite NAME NEEDS ARGUMENT...: the same for pytest, whose summary gives the cases. `python` may name its interpreter.
pytest_suite() {
    local rename='s/^PASSED /ok /; s/^(FAILED|ERROR) ((at \w+ of )?[^ ]+\.py)/not ok \2/; s/^SKIPPED /skip /; s/^XFAIL (at setup of )?/excluded /'
    # At the time limit only pytest reacts, so that it cleans up and reports the cases that have ended.
    local pipeline='trap : TERM; "$@" | (trap "" TERM; sed --regexp-extended "$0")'
    suite "$1" "$2" bash -o pipefail -c "$pipeline" "$rename" "${python:-.venv/disque-client/bin/python}" \
        -m pytest --quiet -rpfEsx --tb short --color no --basetemp "$work/pytest-$suites_started" "${@:3}"
}

# The same for a suite that gets two fresh servers, one with a password. Both are audited afterwards.
client_suite() { schedule run_with_servers "$@"; }

# A client suite in Python; the sets that it needs are those on its path.
python_suite() {
    local name=$1 needs=$2 need path=
    shift 2
    for need in ${needs//,/ }; do path+=":$here/.venv/sets/$need"; done
    client_suite "$name" "$needs" env PYTHONPATH="${path#:}" .venv/bin/python "$@"
}

# Waits for all suites, prints the totals, and fails if a case has failed.
summarize() {
    local all=$work/report
    wait
    [ -n "$(ls "$work/reports")" ] || { echo "no suite has '$pattern' in its name" >&2; exit 2; }
    # Only unfinished suites leave these files.
    find "$work/reports" -name '*.errors' -exec cat {} \; -delete >&2
    # Node reports a skipped test as "ok ... # SKIP".
    sed --regexp-extended 's/^ *ok (.* # SKIP)/skip \1/' "$work"/reports/* >"$all"
    if [ "${CI:-}" = true ]; then
        sed --in-place 's/^skip /not ok (skipped in CI) /' "$all"
    fi
    count() { grep --count "^$1 " "$all" || true; }
    grep --extended-regexp '^(not ok|skip|excluded) ' "$all" || true
    echo "$(count ok) passed, $(count "not ok") failed, $(count skip) skipped"
    [ "$(count "not ok")" -eq 0 ]
}
