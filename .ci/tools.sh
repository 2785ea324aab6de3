# shellcheck shell=bash
# The tools of the checks. `need NAME…` installs those that are missing, and is safe beside other stages that do the same.
# System packages need root on Debian. Everything else goes into target/tools. Without micromamba, install Helm and Go first.
export QUORATE_MODULES=$PWD/target/tools
export PATH=$PATH:$QUORATE_MODULES/go/bin:$QUORATE_MODULES/helm/bin
# Without cgo, `go vet` and the tests share one build cache.
export CGO_ENABLED=0
# Tests of the architecture read the source tree while Python tests run.
export PYTHONDONTWRITEBYTECODE=1

need() {
    local name
    for name; do exclusively "$QUORATE_MODULES/locks/$name" "install_$name"; done
}

need_all() {
    need basics python node java go chromium firefox promtool mosquitto haproxy nginx mbedtls packaging helm
}

# `exclusively LOCK COMMAND…` runs a command while no other process has the same lock.
exclusively() {
    mkdir -p "$(dirname "$1")"
    (
        flock 9
        "${@:2}" 9>&-
    ) 9>"$1"
}

# `once FOLDER KEY COMMAND…` runs a command that fills a folder, unless it has already done so with the same key and arguments.
once() {
    local stamp=$1/.installed wanted="${*:2}"
    [[ ! -e $stamp || $(<"$stamp") != "$wanted" ]] || return 0
    rm -rf "$1"
    "${@:3}"
    echo "$wanted" >"$stamp"
}

# Runs a command that uses apt, with current package lists. The lock is the same for all checkouts.
with_apt() {
    exclusively /run/lock/quorate-apt update_and_run "$@"
}

update_and_run() {
    if [[ ! -e ${run_dir:?}/apt-is-updated ]]; then
        apt-get update -qq
        touch "$run_dir/apt-is-updated"
    fi
    DEBIAN_FRONTEND=noninteractive "$@"
}

apt_install() {
    apt-get install -y -qq --no-install-recommends -o DPkg::Lock::Timeout=600 -o Dpkg::Use-Pty=0 "$@"
}

debian_packages() {
    local package missing=()
    for package; do
        [[ $(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null) == installed* ]] || missing+=("$package")
    done
    ((${#missing[@]} == 0)) || with_apt apt_install "${missing[@]}"
}

# `unpack PACKAGE PATTERN…` installs the libraries that a package needs, but only these of its files, so that no service starts.
unpack() {
    local libraries folder
    mapfile -t libraries < <(apt-cache depends "$1" | awk '$1 == "Depends:" && $2 ~ /^lib/ { print $2 }')
    apt_install "${libraries[@]}"
    folder=$(mktemp -d)
    (cd "$folder" && apt-get download -qq "$1")
    dpkg-deb --fsys-tarfile "$folder"/*.deb | tar -xC / --skip-old-files --wildcards "${@:2}"
    rm -r "$folder"
}

# The tests of flushes and of failing calls use strace. The examples of the manual use most of the others.
install_basics() {
    debian_packages age curl iproute2 mosquitto-clients openssl procps strace
}

install_python() {
    command -v pip >/dev/null || debian_packages python3-pip python3-venv
    once "$QUORATE_MODULES/python" "$(python3 --version)" \
        pip install --quiet --root-user-action ignore --target "$QUORATE_MODULES/python" 'ruff==0.*' 'mypy==2.*' \
        'paho-mqtt==2.*' 'aiomqtt==2.*' 'kubernetes-validate==1.*' 'moto[s3]==5.*' 'flask==3.*' 'flask-cors==6.*' 'xxhash==3.*' 'lz4==4.*' \
        'standardwebhooks==1.*' 'websockets>=15' regex types-regex
}

install_node() {
    command -v npm >/dev/null || debian_packages nodejs npm
    once "$QUORATE_MODULES/node_modules" "$(node --version)" \
        npm install --silent --no-audit --no-fund --prefix "$QUORATE_MODULES" playwright-core@1 puppeteer-core@24 axe-core@4 \
        eslint@9 @eslint/js@9 globals@16 typescript@5 @types/node@20 mqtt@5 oidc-provider@8 \
        react@19 react-test-renderer@19 @types/react@19
}

# This includes the MQTT clients for Java.
install_java() {
    if ! command -v javac >/dev/null || ! command -v mvn >/dev/null; then debian_packages default-jdk-headless maven; fi
    once "$QUORATE_MODULES/java" "$(cksum <tests/mqtt/clients/java/pom.xml)" \
        mvn -B -q -f tests/mqtt/clients/java dependency:copy-dependencies -DoutputDirectory="$QUORATE_MODULES/java"
}

# Debian's Go is too old for Paho. With the modules in Go's cache, a build needs no network.
install_go() {
    command -v go >/dev/null || micromamba create -qy -p "$QUORATE_MODULES/go" -c conda-forge 'go-nocgo>=1.26'
    go -C tests/mqtt/clients/go mod download
    go -C tests/faults mod download
}

# tests/mqtt/clients/interop.py repeats this build, which then needs no network.
install_rumqttc() {
    (cd tests/mqtt/clients/rumqttc && cargo build --quiet --locked --target-dir target)
}

install_chromium() {
    debian_packages chromium
}

install_firefox() {
    debian_packages firefox-esr
}

install_promtool() {
    command -v promtool >/dev/null || with_apt unpack prometheus ./usr/bin/promtool
}

install_mosquitto() {
    [[ -x /usr/sbin/mosquitto && -x /usr/bin/mosquitto_passwd ]] ||
        with_apt unpack mosquitto ./usr/sbin/mosquitto ./usr/bin/mosquitto_passwd
}

install_haproxy() {
    [[ -x /usr/sbin/haproxy ]] || with_apt unpack haproxy ./usr/sbin/haproxy
}

install_nginx() {
    [[ -x /usr/sbin/nginx ]] || with_apt unpack nginx ./usr/sbin/nginx
}

# A test builds a device with TLS 1.2 from this library.
install_mbedtls() {
    debian_packages libmbedtls-dev
}

install_packaging() {
    debian_packages buildah ca-certificates dpkg-dev mandoc systemd
}

install_helm() {
    command -v helm >/dev/null || micromamba create -qy -p "$QUORATE_MODULES/helm" -c conda-forge kubernetes-helm
}

install_postgresql() {
    local package
    if [[ ! -x /usr/lib/postgresql/15/bin/postgres || ! -x /usr/lib/postgresql/15/bin/psql ]]; then
        debian_packages openssl tzdata
        for package in postgresql-15 postgresql-client-15; do
            with_apt unpack "$package" './usr/*/postgresql/*'
        done
    fi
    once "$QUORATE_MODULES/postgresql" "$(python3 --version)" \
        create_venv "$QUORATE_MODULES/postgresql" 'psycopg==3.*' 'psycopg2-binary==2.*' 'urllib3==2.*' 'websockets>=15' \
        types-psycopg2 types-regex 'ruff==0.*' 'mypy==2.*'
}

create_venv() {
    python3 -m venv "$1"
    "$1/bin/pip" install --quiet "${@:2}"
}
