# A throwaway cluster on one machine, secured like a production one, for rehearsing the procedures in this manual.
# Source this file in bash, and give sandbox the first node's command line:
#
#   source docs/operations/sandbox.sh
#   sandbox tollgate node --listen 127.0.0.1:8001 --admin 127.0.0.1:9001 --cluster 127.0.0.1:7001
#
# It starts the nodes n1 to n3 on consecutive ports and points the tollgate command at them. Their data, logs and
# secrets are in the temporary directory $data. To end it, run: stop 1 2 3

sandbox() {
  data=$(mktemp -d)
  sandbox_command=("$@")
  sandbox_ports=(0 1 2 3)
  local previous= word
  for word; do
    if [[ $previous == --admin ]]; then sandbox_admin=https://${word%1}; fi
    previous=$word
  done
  export TOLLGATE_ADMIN_URL=${sandbox_admin}1 TOLLGATE_ADMIN_CA=$data/ca.pem TOLLGATE_TOKEN_FILE=$data/token
  (
    umask 077
    tollgate keygen >"$data/cluster.key"
    openssl rand -hex 32 >"$data/token"
    echo "admin kim $(cat "$data/token")" >"$data/admin.tokens"
  )
  tollgate ca --cluster-key-file "$data/cluster.key" >"$data/ca.pem"
  for word in 1 2 3; do sandbox_launch "$word"; done
  for word in 1 2 3; do sandbox_wait "$word"; done
}

# start N [DIGIT] starts node N and waits until it is ready. DIGIT moves the node to the ports that end in it.
start() {
  sandbox_ports[$1]=${2:-${sandbox_ports[$1]}}
  sandbox_launch "$1"
  sandbox_wait "$1"
}

# stop N... shuts nodes down gracefully.
stop() {
  local n
  for n; do
    kill "${sandbox_pids[$n]}"
    wait "${sandbox_pids[$n]}"
  done
}

# crash N... kills nodes without warning.
crash() {
  local n
  for n; do
    kill -9 "${sandbox_pids[$n]}"
    wait "${sandbox_pids[$n]}" 2>/dev/null || true
  done
}

sandbox_launch() {
  local words=() word
  for word in "${sandbox_command[@]}"; do
    if [[ $word == *:*1 ]]; then word=${word%1}${sandbox_ports[$1]}; fi
    words+=("$word")
  done
  env -u TOLLGATE_TOKEN_FILE "${words[@]}" --id "n$1" --data-dir "$data/n$1" \
    --bootstrap --join "${sandbox_admin}1,${sandbox_admin}2,${sandbox_admin}3" \
    --cluster-key-file "$data/cluster.key" --admin-token-file "$data/admin.tokens" >>"$data/n$1.log" 2>&1 &
  sandbox_pids[$1]=$!
}

sandbox_wait() {
  until tollgate ready --admin-url "$sandbox_admin${sandbox_ports[$1]}" >/dev/null 2>&1; do
    if ! kill -0 "${sandbox_pids[$1]}" 2>/dev/null; then
      tail -n 5 "$data/n$1.log" >&2
      return 1
    fi
    sleep 0.2
  done
}
