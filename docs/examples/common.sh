# shellcheck shell=bash
# Shared by the `run` scripts of the examples, which source it from their own directory.
set -euo pipefail

# The defaults are the addresses of `ottla dev`.
export OTTLA_BROKERS=${OTTLA_BROKERS:-127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094}
export PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1

cache=${XDG_CACHE_HOME:-$HOME/.cache}/ottla-examples
services=()

fail() {
  echo "error: $*" >&2
  exit 1
}

need() {
  command -v "$1" >/dev/null || fail "$1 was not found. $2"
}

# Installs requirements.txt into a virtual environment, and puts its `python` on the PATH.
install_python() {
  local venv
  need python3 "Install Python 3.14 or later."
  python3 -c 'import sys; sys.exit(sys.version_info < (3, 14))' ||
    fail "python3 is $(python3 --version). Install Python 3.14 or later."
  venv=$cache/python-$({ python3 --version && cat requirements.txt; } | cksum | cut -d ' ' -f 1)
  if [ ! -e "$venv/complete" ]; then
    echo "Installing requirements.txt into $venv"
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r requirements.txt
    touch "$venv/complete"
  fi
  PATH=$venv/bin:$PATH
}

# Handles the script's arguments, checks that the cluster is reachable, and creates the directory $work.
begin() {
  case "$*" in
    "") ;;
    --install) exit 0 ;;
    *) echo "usage: $0 [--install]" >&2 && exit 2 ;;
  esac
  need "${OTTLA_BIN:-ottla}" "Put it on the PATH, or set OTTLA_BIN to its absolute path."
  ottla topic list >/dev/null || fail "run 'ottla dev' in another terminal, or set OTTLA_BROKERS."
  work=$(mktemp -d -t ottla-example-XXXXXX)
  trap clean_up EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM
}

clean_up() {
  stop_services || true
  if [ -n "${KEEP_FILES:-}" ]; then echo "The files are in $work"; else rm -rf "$work"; fi
}

# The default timeout of ten seconds can be too short for three brokers on one busy machine. `consume` and `queue`
# can fail if they start while a partition's leader changes, and are safe to repeat.
ottla() {
  local command=("$(type -P "${OTTLA_BIN:-ottla}")" "$@" --timeout 60)
  case $1 in
    consume | queue) "${command[@]}" || { sleep 2 && "${command[@]}"; } ;;
    *) "${command[@]}" ;;
  esac
}

step() {
  printf '\n== %s\n' "$*"
}

# Prints a command, and runs it.
show() {
  local word line=\$
  for word; do
    if [[ $word == *" "* ]]; then line+=" '$word'"; else line+=" $word"; fi
  done
  echo "$line"
  "$@"
}

# Runs a program in the background until stop_services.
start_service() {
  "$@" &
  services+=($!)
}

# Sends SIGTERM to each service, in the reverse order of their start, and waits for it to exit.
stop_services() {
  local status=0
  while [ ${#services[@]} -gt 0 ]; do
    kill "${services[-1]}" 2>/dev/null || true
    wait "${services[-1]}" || [ $? -eq 143 ] || status=1
    unset 'services[-1]'
  done
  return $status
}

# Repeats a command until it succeeds. Fails if a service exits first, or after three minutes.
wait_until() {
  local deadline=$((SECONDS + 180)) pid
  until "$@"; do
    for pid in "${services[@]}"; do
      kill -0 "$pid" 2>/dev/null || fail "a program of the example exited unexpectedly."
    done
    [ $SECONDS -lt $deadline ] || fail "timed out waiting for: $*"
    sleep 0.3
  done
}

# has_records COUNT TOPIC: whether the topic has that many different committed records.
has_records() {
  [ "$(ottla consume "$2" --exit-at-end --read-committed --format '%k %v\n' | sort -u | wc -l)" -ge "$1" ]
}

# has_lines COUNT FILE
has_lines() {
  [ -e "$2" ] && [ "$(wc -l <"$2")" -ge "$1" ]
}

# Copies standard input at one line every so many seconds, so that there is time to watch and to kill a broker.
slowly() {
  local line
  while IFS= read -r line; do
    printf '%s\n' "$line"
    sleep "$1"
  done
}
