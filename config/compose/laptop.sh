#!/bin/sh
# Acts as the operator's computer for compose.yaml (see docs/remote-access.md), and runs the proxy.
set -eu
umask 077
cd /root

# once FILE COMMAND…: atomically saves the command's output to FILE, unless FILE already exists.
once() {
  file=$1
  shift
  [ -e "$file" ] || { "$@" >"$file.new" && sync "$file.new" && mv "$file.new" "$file"; }
}

# wait_for WHAT COMMAND…: retries the command until it succeeds, and logs its output whenever that changes.
wait_for() {
  echo "waiting for $1"
  shift
  before=
  until said=$("$@" 2>&1); do
    [ "$said" = "$before" ] || echo "$said"
    before=$said
    sleep 2
  done
}

operator_settings() {
  rm -f operator.pem
  key=$(muster operator new operator.pem) && echo "muster: {operators: [$key]}"
}

# Any HTTP response counts as success, including an authentication error.
api_answers() {
  curl --silent --insecure --noproxy '*' --max-time 5 --output /dev/null "https://$1"
}

machines_are_ready() {
  api_answers node-1:6443 && api_answers node-2:6443 && api_answers node-3:6443 &&
    muster status --json | jq '[.nodes[]? | select(.stage == "ready")] | length >= 3' | grep -q true
}

kubeconfig() {
  text=$(muster kubeconfig --address 127.0.0.1) && echo "$text" | sed "s/127.0.0.1:6443/127.0.0.1:$KUBE_PORT/" >/kubeconfig
}

shop_answers() {
  curl --fail --silent --noproxy '*' --max-time 2 http://127.0.0.1:30080
}

# The app responds before Ingress and DNS have a second replica. If this wait times out, `muster status` shows why.
# The wait ignores images that are missing on other machines, which a nearly full disk of the host can cause forever.
wait_for_replicas() {
  for _ in $(seq 40); do
    if status=$(muster status) && ! echo "$status" | grep -Ev 'without the registry|pre-pulls no' | grep -Eq '^(not up|at risk|no answer) '; then return; fi
    sleep 3
  done
}

open_shop() {
  wait_for 'k3s (`docker compose exec node-1 muster status` tells more)' api_answers 127.0.0.1:30443
  wait_for 'the cluster' muster context add compose node-1 node-2 node-3 node-4 node-5 --key /root/operator.pem --yes
  muster context use compose
  # node-4 and node-5 wait for this file.
  touch /mnt/token/formed
  wait_for 'the kubeconfig' kubeconfig
  if [ ! -e applied ]; then
    # If the app were applied earlier, all replicas would be scheduled on the first machine.
    wait_for 'three machines' machines_are_ready
    wait_for 'the cluster to take the shop' once applied muster app apply /opt/compose/shop.yaml --yes
    wait_for 'the shop' shop_answers
    wait_for_replicas
  elif ! apps=$(muster app list) || echo "$apps" | grep -q '^shop '; then
    wait_for 'the shop' shop_answers
  fi
  echo 'the cluster is ready'
  touch /run/ready
}

once /mnt/token/token muster token new --expect 3 --network compose
once /mnt/token/operator.yaml operator_settings
# A cluster from 0.3.0 lacks the file, and may need node-4 or node-5 for its quorum.
[ ! -e applied ] || touch /mnt/token/formed
open_shop &
exec haproxy -q -db -f /opt/compose/haproxy.cfg
