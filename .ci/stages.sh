# Sourced by .ci/quick and .ci/run. The first failure ends the run, and the times of all stages are printed at the end.
# A stage is never skipped: one that cannot run fails.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TERM_PROGRESS_WHEN=never

stage_dir=$(mktemp -d)
declare -A lanes=()
stage_pid="" lane_output=""
overrun_seconds=1200
# Reaches CI's output from within a lane.
exec {ci_output}>&1

# `stage NAME COMMAND...` runs a command and records its times, and its evidence if it fails.
stage() {
  check_lanes
  local shown="${*:2}" evidence=$stage_dir/running/$1 watchdog code=0
  shown=${shown#keep_output }
  printf '\n== %s: %s\n' "$1" "${shown#eval }"
  mkdir -p "$evidence"
  [ -z "$lane_output" ] || ln -s "$lane_output" "$evidence/output"
  # In the background, because bash postpones its traps until a foreground command has ended.
  (
    trap - INT QUIT
    exec {ci_output}>&-
    export STAGE_EVIDENCE=$evidence
    echo "$BASHPID" >"$evidence/pid"
    stage_name=$1 stage_began=$SECONDS
    trap 'record_stage $?' EXIT
    trap "trap - EXIT; exit 1" HUP INT TERM
    "${@:2}"
  ) <&0 &
  stage_pid=$!
  exec {watchdog}> >(watch_stage "$1" >&"$ci_output")
  wait "$stage_pid" || code=$?
  stage_pid=""
  exec {watchdog}>&-
  wait $! || true

  rm -f "$evidence/pid"
  [ "$code" -eq 0 ] || print_evidence "$1" "failed" >>"$stage_dir/evidence"
  rm -rf "$evidence"
  return "$code"
}

# Keeps a command's output for the evidence. In a lane, all output is kept anyway.
keep_output() {
  if [ -n "$lane_output" ]; then
    "$@"
  else
    "$@" 2>&1 | tee "$STAGE_EVIDENCE/output"
  fi
}

# `print_evidence STAGE EVENT` prints in one piece, because lanes share the output.
print_evidence() {
  local report repeat=$0
  report=$(STAGE_EVIDENCE=$stage_dir/running/$1 python3 -I tests/harness/evidence.py report 2>&1) || true
  if [ -n "${is_release:-}" ]; then
    repeat=".ci/run$(! $is_release || echo " --release")${part_of[$1]:+ --only $1}"
  fi
  printf '\n== Evidence: %s %s\n%s%sTo repeat: %s\n' "$1" "$2" "${report:+$report$'\n'}" "${n:+Rotation $n. }" "$repeat"
}

# Prints a stage's evidence at intervals, until its input is closed. It never ends the stage: the host may be slow.
watch_stage() {
  local began=$SECONDS seconds minute
  while true; do
    seconds=$overrun_seconds
    # CI kills a run after 90 minutes, however recently the stage began.
    for minute in 80 87; do
      ((60 * minute <= SECONDS || 60 * minute >= SECONDS + seconds)) || seconds=$((60 * minute - SECONDS))
    done
    read -r -t "$seconds" || [ $? -gt 128 ] || return 0
    print_evidence "$1" "is still running after $((SECONDS - began)) s"
  done
}

print_running_stages() {
  local evidence
  for evidence in "$stage_dir"/running/*; do
    [ ! -d "$evidence" ] || print_evidence "${evidence##*/}" "was running when the run was terminated"
  done
}

record_stage() {
  local stat result=""
  # Fields 16 and 17 are the user and system time of the finished children, in hundredths of a second.
  read -r -a stat 2>/dev/null </proc/$BASHPID/stat || stat=()
  [ "$1" -eq 0 ] || result="  FAILED (exit $1)"
  printf '%6d s %6d s %6d s  %s%s\n' "$stage_began" $((SECONDS - stage_began)) \
    $(((${stat[15]:-0} + ${stat[16]:-0}) / 100)) "$stage_name" "$result" >>"$stage_dir/times"
}

# `start_lane FUNCTION` runs a function's stages in the background. Their output is printed when the lane has ended.
start_lane() {
  # Job control gives the lane its own process group, so that it can be killed with its children.
  set -m
  (
    set +m
    lanes=() lane_output=$stage_dir/$1
    "$1"
  ) >"$stage_dir/$1" 2>&1 </dev/null &
  lanes[$1]=$!
  set +m
}

await_lane() {
  local code=0
  [ -n "${lanes[$1]:-}" ] || return 0
  wait "${lanes[$1]}" || code=$?
  unset "lanes[$1]"
  cat "$stage_dir/$1"
  return "$code"
}

# `await_stage LANE STAGE` waits until the stage has passed or the lane has ended, and fails if the lane has failed.
await_stage() {
  [ -n "${lanes[$1]:-}" ] || return 0
  while ! grep -q "  $2\$" "$stage_dir/times" && kill -0 "${lanes[$1]}" 2>/dev/null; do
    sleep 1
  done
  ! grep FAILED "$stage_dir/times"
}

# Fails as soon as a lane has failed.
check_lanes() {
  local lane
  for lane in "${!lanes[@]}"; do
    kill -0 "${lanes[$lane]}" 2>/dev/null || await_lane "$lane"
  done
}

# Spelling; a prebuilt binary from PyPI, seconds instead of minutes.
typos() {
  local home="${XDG_CACHE_HOME:-$HOME/.cache}/ottla-ci/typos-1.54.1"
  [ -x "$home/bin/typos" ] || { python3 -m venv "$home" && "$home/bin/pip" install -q typos==1.54.1; }
  "$home/bin/typos" --format brief
}

clippy() {
  cargo clippy --quiet --locked "$@" --workspace --all-targets -- -D warnings
}

stage_report() {
  local code=$? lane
  # After a signal, the stage may still be cleaning up.
  [ -z "$stage_pid" ] || wait "$stage_pid" || true
  for lane in "${!lanes[@]}"; do
    kill -- "-${lanes[$lane]}" 2>/dev/null || true
    cat "$stage_dir/$lane"
    printf '\nThe lane %s did not finish.\n' "$lane"
    [ "$code" -ne 0 ] || code=1
  done
  printf '\n%8s %8s %8s  %s\n' start elapsed CPU stage
  [ ! -f "$stage_dir/times" ] || sort -n -s "$stage_dir/times"
  printf '%6d s in total: %s\n' "$SECONDS" "$([ "$code" -eq 0 ] && echo passed || echo FAILED)"
  # Last, because CI may keep only the end of the output.
  [ ! -f "$stage_dir/evidence" ] || cat "$stage_dir/evidence"
  [[ $code -eq 0 || -z ${failure_hint:-} ]] || echo "$failure_hint"
  rm -rf "$stage_dir"
  exit "$code"
}
trap stage_report EXIT
trap "exit 1" INT
trap "print_running_stages; exit 1" HUP TERM
