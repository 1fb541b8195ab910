# Installs what the suites of tests/clients/run need. That script sources this file.

# What old programs need may become impossible to install; all others must be there.
readonly DISPENSABLE=" django-q cargo namespaces debian-unstable "
mkdir "$work/missing"

# provide NEED REASON COMMAND...: if the command fails, records the reason for the suites that name this need.
provide() {
    "${@:3}" >&2 || echo "$2" >"$work/missing/$1"
}

apt_install() {
    local as_root
    as_root=$([ "$(id -u)" = 0 ] || echo sudo)
    # A new machine has no list of packages yet.
    $as_root apt-get update --quiet >&2 &&
        $as_root env DEBIAN_FRONTEND=noninteractive apt-get install --yes --quiet --no-install-recommends "$@" >&2
}

example_languages() {
    local packages=()
    {
        command -v npm || packages+=(nodejs npm)
        python3 -c 'import ensurepip' || packages+=(python3-venv)
    } >/dev/null 2>&1
    # If this fails, so do the suites that need the packages.
    [ ${#packages[@]} -eq 0 ] || apt_install "${packages[@]}" || echo "cannot install ${packages[*]}" >&2
}

# Makes a virtual environment in this directory, unless it has one of today's python3.
python_environment() {
    [ "$("$1/bin/python" --version 2>&1)" = "$(python3 --version)" ] || python3 -m venv --clear "$1"
}

# Installs one set of Python packages into a directory of its own, unless it is there. The sets cannot share one:
# they have different versions of the same package.
python_set() {
    local name=$1 dir=.venv/sets/$1
    [ -x .venv/bin/python ] || python3 -m venv .venv
    cmp --silent "requirements/$name.txt" "$dir/installed.txt" && return
    rm -rf "$dir"
    .venv/bin/pip install --quiet --disable-pip-version-check --no-deps --target "$dir" \
        --requirement "requirements/$name.txt" >&2 || return 1
    cp "requirements/$name.txt" "$dir/installed.txt"
}

python_sets() {
    local name
    for name; do
        provide "$name" "pip cannot install requirements/$name.txt" python_set "$name"
    done
}

# Prints a checksum of these folders and files, and of this script, so that what is installed from them can be kept.
checksum() {
    find install.sh "$@" \( -name node_modules -o -name __pycache__ -o -name build \) -prune -o -type f -print0 |
        sort --zero-terminated | xargs --null sha256sum | sha256sum
}

# unless_current STAMP CHECKSUM COMMAND...: runs the command, unless it has last succeeded with this checksum.
unless_current() {
    [ "$(cat "$1" 2>/dev/null)" != "$2" ] || return 0
    rm -f "$1"
    "${@:3}" && echo "$2" >"$1"
}

# kept_folder NAME CHECKSUM COMMAND...: the command makes $work/NAME. Later runs with the same checksum get a copy of it.
kept_folder() {
    local kept=.venv/kept/$1
    mkdir -p .venv/kept
    unless_current "$kept.sum" "$2" make_and_keep "$1" "${@:3}" || return 1
    [ -d "$work/$1" ] || cp --archive "$kept" "$work/$1"
}

make_and_keep() {
    "${@:2}" && rm -rf ".venv/kept/$1" && cp --archive "$work/$1" ".venv/kept/$1"
}

# install_own_package ENVIRONMENT CONSTRAINTS [PACKAGE...]: installs our package as its README says, with what its tests need.
install_own_package() {
    # Building leaves files in the source.
    local copy=$work/python-$1
    cp -r ../../clients/python "$copy"
    python_environment ".venv/$1" && ".venv/$1/bin/python" -m pip install --quiet --disable-pip-version-check \
        --constraint "$2" "$copy[celery,django,opentelemetry,reload]" \
        aiosqlite flask-sqlalchemy gevent opentelemetry-sdk pytest sentry-sdk uvicorn "${@:3}" >&2
}

with_newest_dependencies() {
    install_own_package disque-client requirements/disque-client.txt pytest-xdist \
        asyncpg fastapi "psycopg[binary]" psycopg2-binary
}

with_oldest_dependencies() {
    # For each package, the first of its lines counts.
    awk -F == '!seen[$1]++' requirements/oldest.txt requirements/disque-client.txt >"$work/oldest.txt"
    install_own_package oldest "$work/oldest.txt"
}

# own_python_package ENVIRONMENT FUNCTION: installs our package there, unless that has today's.
own_python_package() {
    local sum
    sum="$(checksum ../../clients/python requirements/{disque-client,oldest}.txt) $(python3 --version)"
    provide "$1" "pip cannot install clients/python" unless_current ".venv/$1/installed.sum" "$sum" "$2"
}

# An application outside the checkout, with the Node package as `npm pack` ships it.
node_application() {
    cp -r node-application "$work/application"
    (cd "$work/application" && npm ci --silent &&
        npm install --silent --no-save "$(npm pack --silent "$work/node")") >&2
}

# Only the source package of Kombu has its tests.
kombu_tests() {
    .venv/disque-client/bin/pip download --quiet --disable-pip-version-check --no-deps --no-binary kombu --dest "$work/kombu" \
        --constraint requirements/disque-client.txt kombu >&2 &&
        tar --extract --file "$work"/kombu/kombu-*.tar.gz --directory "$work/kombu" --strip-components 1 --wildcards '*/t/*'
}

own_node_package() {
    cp -r ../../clients/node "$work/node"
    (cd "$work/node" && npm install --silent --no-save --no-package-lock) >&2
}

drizzle_kit() {
    npm install --silent --no-save --no-package-lock --prefix .venv/drizzle $DRIZZLE_PACKAGES
}

node_clients() {
    cmp --silent package-lock.json node_modules/installed.json && return
    npm ci --silent && cp package-lock.json node_modules/installed.json
}

# The server's lock file gives the versions. One of their own would name the version of disque, and be outdated by each release.
rust_task_programs() {
    cp ../../Cargo.lock rust-tasks
    cargo build --quiet --manifest-path rust-tasks/Cargo.toml --target-dir rust-tasks/target
}

last_release() {
    ../releases/unpack .venv/last-release && ln -s "$here/.venv/kept/node/node_modules" .venv/last-release/clients/node
}

install_our_packages() {
    local node
    node="$(checksum ../../clients/node) $(node --version 2>&1 || true)"
    own_python_package disque-client with_newest_dependencies &
    provide go-tests "go cannot build the tests of clients/go" \
        ../../utils/with-go --race go test -C ../../clients/go -vet=off -c -o "$here/.venv/go/package.test" &
    python_sets sqlmodel &
    provide disque-client-node "npm cannot install clients/node" kept_folder node "$node" own_node_package
    wait
}

# Debian's JDK is too old for the package, so a machine without Java 25 gets that of conda-forge.
java_tools() {
    [ ! -d .venv/jdk ] || export JAVA_HOME=$here/.venv/jdk/lib/jvm PATH=$here/.venv/jdk/bin:$PATH
    { javac --release 25 --version && mvn --version; } >/dev/null 2>&1 && return
    [ ! -d .venv/jdk ] && micromamba create --quiet --yes --prefix "$here/.venv/jdk" -c conda-forge openjdk=25 maven && java_tools
}

java_build() { java_tools && java/build "$@"; }

install_java_package() { provide java-package "Maven cannot build clients/java" java_build; }

install_rust_programs() {
    # After `cargo test` there is nothing to compile.
    provide faults-worker "cargo cannot build the example faults-worker" \
        env --chdir ../.. cargo build --quiet --locked --profile test --example faults-worker
    provide rust-tasks "cargo cannot build rust-tasks" rust_task_programs
}

install_extended() {
    own_python_package oldest with_oldest_dependencies
    python_sets alembic
    debian_packages postgresql postgresql
    debian_packages pgbouncer pgbouncer
    provide drizzle-kit "npm cannot install drizzle-kit" unless_current .venv/drizzle.sum "$DRIZZLE_PACKAGES" drizzle_kit
    provide go-programs "go cannot build the programs in tests/clients/go" go/build
    provide java-programs "Maven cannot build the programs in tests/clients/java" java_build programs
    provide last-release "git cannot unpack the last release" last_release
    # The rest is not kept between runs, or would wait for another build.
    ! "$only_installs" || return 0
    provide node-application "npm cannot install node-application" node_application
    provide kombu-tests "pip cannot download the source of Kombu" kombu_tests
    install_rust_programs
}

# debian_packages NEED PACKAGE...: installs these packages, unless they are there.
debian_packages() {
    dpkg --status "${@:2}" >/dev/null 2>&1 || provide "$1" "apt-get cannot install ${*:2}" apt_install "${@:2}"
}

# Succeeds if this user may create the networks in which a node can be cut off.
has_namespaces() {
    provide namespaces "it needs root and TUN devices" unshare --net --mount test -c /dev/net/tun
    [ ! -f "$work/missing/namespaces" ]
}

install_php() {
    local packages
    mapfile -t packages <php/packages.txt
    debian_packages php "${packages[@]}"
}

valkey() {
    command -v valkey-server || [ -x .venv/valkey/bin/valkey-server ] ||
        micromamba create --quiet --yes --prefix "$here/.venv/valkey" -c conda-forge valkey-server
}

install_php_extras() {
    has_namespaces || return 0
    own_python_package disque-client with_newest_dependencies
    debian_packages php-tools nftables iproute2 debootstrap
    provide php-tools "it needs valkey-server, or micromamba" valkey
    provide debian-unstable "debootstrap cannot install Debian unstable" ./unstable true
}

install_celery() {
    own_python_package disque-client with_newest_dependencies
    provide valkey "it needs valkey-server, or micromamba" valkey
}

# Installs what the examples in Java and Node.js need.
install_examples() {
    { javac -version && mvn --version; } >/dev/null 2>&1 || debian_packages java default-jdk-headless maven
    provide java "Maven cannot install the libraries for Java" \
        unless_current .venv/java.sum "$(checksum java ../../examples/workers/java)" java/install
    provide node "npm cannot install package-lock.json" node_clients
}

# example_libraries NEED [PACKAGE...]: the same for Ruby, PHP and Go, with further Debian packages.
example_libraries() {
    debian_packages "$1" ruby ruby-redis php-cli php-redis php-predis golang-github-gomodule-redigo-dev "${@:2}"
    provide go-programs "go cannot build the programs in tests/clients/go" go/build
}

install_recovery() {
    install_examples
    example_libraries example-libraries
    debian_packages postgresql postgresql
    "$only_installs" || install_rust_programs
}

install_sentinel() {
    has_namespaces || return 0
    example_libraries failover-tools nftables iproute2 debootstrap haproxy
    provide debian-unstable "debootstrap cannot install Debian unstable" ./unstable true
    python_sets pytest
}

install_third_party() {
    local rust=(--quiet --locked --manifest-path rust/Cargo.toml --target-dir rust/target)
    if ! command -v redis-cli >/dev/null || ! command -v redis-benchmark >/dev/null; then
        provide redis-tools "apt-get cannot install redis-tools" apt_install redis-tools
    fi
    [ "${CI:-}" != true ] || example_languages
    python_sets redis8 redis7 hiredis pydisque django-q prometheus hosted-redis
    install_examples
    install_sentinel
    provide last-release "git cannot unpack the last release" last_release
    provide cargo "cargo cannot build rust" cargo build "${rust[@]}"
    provide redis-rs "cargo cannot build the tests of rust" cargo test --no-run "${rust[@]}"
}
