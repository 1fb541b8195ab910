# Starts servers for the shell scripts of the tests and measurements, which source this file.

server_pids=()

is_listening() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# Sets `port` to a free port whose bus port, 10000 above, is free too. Both are below the ephemeral range.
free_port() {
    while port=$((20000 + RANDOM % 2700)); is_listening "$port" || is_listening $((port + 10000)); do :; done
}

# start_server LOG COMMAND...: starts a server with a free port for the word PORT, and sets `port`. Waits until the
# server has logged `ready_text`, if that is set, and else until it listens.
start_server() {
    local log=$1 words=("${@:2}") deadline=$((SECONDS + 60))
    while [ "$SECONDS" -lt "$deadline" ]; do
        free_port
        : >"$log"
        "${words[@]/#PORT/$port}" >>"$log" 2>&1 &
        server_pids+=($!)
        while kill -0 $! 2>/dev/null && [ "$SECONDS" -lt "$deadline" ]; do
            if [ -n "${ready_text:-}" ]; then grep --quiet "$ready_text" "$log"; else is_listening "$port"; fi && return
            sleep 0.05
        done
        # Another program may have taken the port. Any other failure would repeat.
        grep --quiet "in use" "$log" || break
    done
    { echo "${words[*]} did not start:"; cat "$log"; } >&2
    return 1
}

stop_servers() {
    [ ${#server_pids[@]} -eq 0 ] || { kill -KILL "${server_pids[@]}"; wait "${server_pids[@]}"; } 2>/dev/null || true
    server_pids=()
}
