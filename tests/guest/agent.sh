# shellcheck shell=bash
# Runs in the guest, and executes the requests of machine.py. Each request and each reply is one line.
echo ready
while read -r request argument; do
  case $request in
    run)
      # Files, not pipes: a background process must not delay the reply.
      work=$(mktemp -d -p /run)
      base64 -d <<<"$argument" >"$work/script"
      { bash -eo pipefail "$work/script" </dev/null >"$work/stdout" 2>"$work/stderr"; } 2>/dev/null
      echo "result $? $(base64 -w0 "$work/stdout") $(base64 -w0 "$work/stderr")"
      rm -r "$work" ;;
    exit) exit "$argument" ;;
  esac
done
exit 1
