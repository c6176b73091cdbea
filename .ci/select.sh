# Sourced by .ci/run. Reads .ci/stages.txt and the arguments, and sets `selected`, `is_release` and `is_partial`.

usage="usage: .ci/run [--release] [--only STAGE]... [--shard [NAME]]... [--changed [RANGE]] [--from STAGE] [--list]

Runs the fixed part of .ci/stages.txt, and the shard that .ci/rotation selects.
  --only STAGE      runs this stage instead
  --shard NAME      runs this shard instead, without the fixed part
  --shard           runs the shard and the simulation seed that .ci/rotation selects
  --changed A..B    runs the shards whose paths these commits change, without the fixed part
  --changed BASE    the same for all changes since HEAD branched off BASE, including uncommitted ones
  --changed         the same, with the upstream branch as BASE
  --release         uses the release binary, and runs every stage unless others are selected
  --from STAGE      leaves out the stages before this one
  --list            prints the selected stages, and runs nothing"

refuse() {
  printf '%s\n\n%s\n' "$1" "$usage" >&2
  exit 64
}

n=$(<.ci/rotation)
[[ $n =~ ^(0|[1-9][0-9]{0,8})$ ]] || refuse ".ci/rotation must contain one number, without leading zeros"

shards=()
declare -A paths_of
while read -r _ shard paths; do
  [[ $shard =~ ^[a-z-]+$ && -n $paths ]] || refuse ".ci/stages.txt: this line is malformed: shard $shard $paths"
  [ -n "${paths_of[$shard]:-}" ] || shards+=("$shard")
  paths_of[$shard]+=" $paths"
done < <(grep '^shard ' .ci/stages.txt)
rotation_shard=${shards[n % ${#shards[@]}]}

names=()
declare -A part_of lane_of command_of
while read -r part lane name command; do
  [[ $part =~ ^(fixed|full)$ || -n ${paths_of[$part]:-} ]] || refuse ".ci/stages.txt: there is no line \`shard $part\`"
  [[ "$lane $command" =~ ^(first|idle|script|last)\ . && -z ${part_of[$name]:-} ]] ||
    refuse ".ci/stages.txt: this line is malformed, or repeats a stage: $part $lane $name $command"
  names+=("$name")
  part_of[$name]=$part lane_of[$name]=$lane command_of[$name]=$command
done < <(grep -v -e '^#' -e '^ *$' -e '^shard ' .ci/stages.txt)

# `changed_files RANGE PATH...` prints the changed files below these paths. A moved file counts at both of its places.
changed_files() {
  if [[ $1 == *..* ]]; then
    git log --format= --name-only --no-renames --full-history --diff-merges=combined "$1" -- "${@:2}"
  else
    git diff --name-only --no-renames --merge-base "$1" -- "${@:2}" &&
      git ls-files --others --exclude-standard -- "${@:2}"
  fi
}

choose_changed_shards() {
  local shard paths files changed=()
  for shard in "${shards[@]}"; do
    read -r -a paths <<<"${paths_of[$shard]}"
    files=$(changed_files "$1" "${paths[@]}") ||
      refuse "--changed cannot compare with $1: name a branch or a range, such as main or HEAD~3..HEAD"
    [ -z "$files" ] || changed+=("$shard") chosen_parts[$shard]=1
  done
  echo "Changed shards: ${changed[*]:-none}" >&2
}

declare -A chosen_parts=() chosen_stages=()
is_release=false is_partial=false is_list=false from=""
while [ $# -gt 0 ]; do
  case "$1" in
    --only | --from)
      [[ -n ${2:-} && -n ${part_of[$2]:-} ]] || refuse "$1 needs one of these stages: ${names[*]}"
      if [ "$1" = --only ]; then chosen_stages[$2]=1 is_partial=true; else from=$2; fi
      shift
      ;;
    --shard)
      is_partial=true
      case "${2:---}" in
        -*) chosen_parts[$rotation_shard]=1 chosen_stages[seeds]=1 ;;
        *)
          [ -n "${paths_of[$2]:-}" ] || refuse "--shard needs one of these shards: ${shards[*]}"
          chosen_parts[$2]=1
          shift
          ;;
      esac
      ;;
    --changed)
      is_partial=true
      case "${2:---}" in
        -*) choose_changed_shards '@{upstream}' ;;
        *)
          choose_changed_shards "$2"
          shift
          ;;
      esac
      ;;
    --release) is_release=true ;;
    --list) is_list=true ;;
    -h | --help) echo "$usage" && exit ;;
    *) refuse "unknown argument: $1" ;;
  esac
  shift
done
if ! $is_partial; then
  chosen_parts=([fixed]=1 ["$rotation_shard"]=1)
  if $is_release; then
    for part in "${shards[@]}" full; do
      chosen_parts[$part]=1
    done
  fi
fi

selected=()
for name in "${names[@]}"; do
  [ -n "${chosen_stages[$name]:-}${chosen_parts[${part_of[$name]}]:-}" ] || continue
  [ "$name" != "$from" ] || from=""
  [ -n "$from" ] || selected+=("$name")
done
[ -z "$from" ] || refuse "--from $from: that stage is not selected; it is in part ${part_of[$from]}"
# --changed found no shard.
[ ${#selected[@]} -gt 0 ] || exit 0

if $is_list; then
  for name in "${selected[@]}"; do
    printf '%-11s %-17s %s\n' "${part_of[$name]}" "$name" "${command_of[$name]}"
  done
  exit
fi
