# Sourced by .ci/run. Reads .ci/stages.txt and the arguments, and sets `selected`, `is_release` and `is_partial`.

usage="usage: .ci/run [--release] [--only STAGE]... [--shard [0-6]]... [--from STAGE] [--list]

Runs the fixed part of .ci/stages.txt, and the shard that .ci/rotation selects.
  --only STAGE   runs this stage instead
  --shard N      runs this shard instead, without the fixed part
  --shard        runs the shard and the simulation seeds that .ci/rotation selects
  --release      uses the release binary, and runs every stage unless others are selected
  --from STAGE   leaves out the stages before this one
  --list         prints the selected stages, and runs nothing"

refuse() {
  printf '%s\n\n%s\n' "$1" "$usage" >&2
  exit 64
}

n=$(<.ci/rotation)
[[ $n =~ ^(0|[1-9][0-9]{0,8})$ ]] || refuse ".ci/rotation must contain one number, without leading zeros"

names=()
declare -A part_of lane_of command_of
while read -r part lane name command; do
  [[ "$part $lane $command" =~ ^(fixed|[0-6]|full)\ (first|idle|script|last)\ . && -z ${part_of[$name]:-} ]] ||
    refuse ".ci/stages.txt: this line is malformed, or repeats a stage: $part $lane $name $command"
  names+=("$name")
  part_of[$name]=$part lane_of[$name]=$lane command_of[$name]=$command
done < <(grep -v -e '^#' -e '^ *$' .ci/stages.txt)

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
        [0-6]) chosen_parts[$2]=1 && shift ;;
        --*) chosen_parts[$((n % 7))]=1 chosen_stages[seeds]=1 ;;
        *) refuse "there is no shard $2" ;;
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
  chosen_parts=([fixed]=1 [$((n % 7))]=1)
  ! $is_release || chosen_parts+=([0]=1 [1]=1 [2]=1 [3]=1 [4]=1 [5]=1 [6]=1 [full]=1)
fi

selected=()
for name in "${names[@]}"; do
  [ -n "${chosen_stages[$name]:-}${chosen_parts[${part_of[$name]}]:-}" ] || continue
  [ "$name" != "$from" ] || from=""
  [ -n "$from" ] || selected+=("$name")
done
[ -z "$from" ] || refuse "--from $from: that stage is not selected; it is in part ${part_of[$from]}"

if $is_list; then
  for name in "${selected[@]}"; do
    printf '%-6s %-15s %s\n' "${part_of[$name]}" "$name" "${command_of[$name]}"
  done
  exit
fi
