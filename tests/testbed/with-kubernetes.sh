#!/usr/bin/env bash
# Runs a command against a throwaway one-node Kubernetes: the default of CRONCORD_TEST_KUBERNETES. Needs root.
#
#   with-kubernetes.sh IMAGE.tar COMMAND...
#
# IMAGE.tar comes from `podman save`; no registry is used. The cluster and the command have their own network,
# mounts and processes, no route to the outside, and an empty /run, /var/lib and /var/log.
# There is no kube-proxy, so only headless Services work. The 16 hostPath volumes ignore fsGroup.
#
# CRONCORD_TEST_CNI  the directory of the CNI plugins; default: /usr/lib/cni
set -euo pipefail
. "$(dirname "$0")/common.sh"

CNI=${CRONCORD_TEST_CNI:-/usr/lib/cni}
NODE_IP=198.51.100.1
START_SECONDS=180

# Starts a component in the background.
start() { "$@" >"$SCRATCH/$1.log" 2>&1 & components[$1]=$!; }
declare -A components

succeeds() {
  local name
  for name in "${!components[@]}"; do
    kill -0 "${components[$name]}" 2>/dev/null || fail "$name has stopped:"$'\n'"$(tail "$SCRATCH/$name.log")"
  done
  timeout --foreground 30 "$@" >"$SCRATCH/check.log" 2>&1
}
await() {
  RETRY_INTERVAL=1 retry $START_SECONDS succeeds "$@" ||
    fail "'$*' did not succeed in $START_SECONDS s:"$'\n'"$(tail -n 6 "$SCRATCH"/*.log)"
}

isolate() {
  local path
  for path in /run /var/lib /var/log; do mount -t tmpfs tmpfs $path; done
  # The kubelet must not change this machine's kernel settings. It gets plain files for those that it writes.
  for path in /proc/sys/{vm,kernel}; do mount --bind -o ro "$path" "$path"; done
  for path in /proc/sys/{kernel/panic,kernel/panic_on_oops,vm/overcommit_memory}; do
    cat "$path" >"$SCRATCH/${path##*/}"
    mount --bind "$SCRATCH/${path##*/}" "$path"
  done
  mount --make-rshared /
  hostname node
  ip link set lo up
  ip link add pods type bridge
  ip link set pods address 02:00:00:00:00:01 up
  ip address add $NODE_IP/24 dev pods
}

start_api_server() {
  local token
  token=$(openssl rand -hex 16)
  echo "$token,admin,1,system:masters" >"$SCRATCH/tokens"
  openssl genrsa -out "$SCRATCH/accounts.key" 2048
  cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
users: [{name: test, user: {token: "$token"}}]
clusters:
  - name: test
    cluster: {server: "https://$NODE_IP:6443", certificate-authority: $SCRATCH/certs/apiserver.crt}
END
  chmod 600 "$KUBECONFIG"
  start etcd --data-dir /run/etcd
  start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$NODE_IP \
    --cert-dir="$SCRATCH/certs" --token-auth-file="$SCRATCH/tokens" \
    --service-account-{,signing-}key-file="$SCRATCH/accounts.key" --service-account-issuer=test \
    --service-cluster-ip-range=203.0.113.0/24 --kubelet-preferred-address-types=InternalIP
}

start_containerd() {
  mkdir "$SCRATCH/cni"
  cat >"$SCRATCH/cni/pods.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods", "ipam": {"type": "host-local", "subnet": "${NODE_IP%.*}.0/24"}}]}
END
  cat >"$SCRATCH/containerd.toml" <<END
version = 2
root = "$SCRATCH/store"
[plugins."io.containerd.internal.v1.opt"]
path = "$SCRATCH/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$CNI", conf_dir = "$SCRATCH/cni" }
END
  start containerd --config "$SCRATCH/containerd.toml"
  await ctr version
}

# Prints an archive of the image that holds the namespaces of each pod.
pause_image() (
  install -D /bin/busybox "$SCRATCH/pause/bin/sleep"
  cd "$SCRATCH/pause"
  tar -cf layer.tar bin
  cat >config.json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)", "config": {"Cmd": ["/bin/sleep", "999999"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <layer.tar | cut -c-64)"]}}
END
  echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' >manifest.json
  tar -c config.json manifest.json layer.tar
)

start_controllers() {
  start kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false \
    --service-account-private-key-file="$SCRATCH/accounts.key" --flex-volume-plugin-dir="$SCRATCH/flex"
  start kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false
}

start_kubelet() {
  cat >"$SCRATCH/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDNS: [$NODE_IP]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: $SCRATCH/flex
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
# The kubelet does not manage this machine's resources.
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
featureGates: {KubeletInUserNamespace: true}
END
  start kubelet --kubeconfig="$KUBECONFIG" --config="$SCRATCH/kubelet.yaml" --node-ip=$NODE_IP
}

start_dns() {
  cat >"$SCRATCH/Corefile" <<END
.:53 {
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG test
    ttl 30
  }
  cache 30
}
END
  start coredns -conf "$SCRATCH/Corefile"
}

create_volumes() {
  local number
  for number in {1..16}; do
    install -d -m 777 "$SCRATCH/volumes/$number"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: pv$number}
spec: {capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], hostPath: {path: $SCRATCH/volumes/$number}}
END
  done | kubectl apply --filename - >/dev/null
}

# The processes end with the PID namespace, but their cgroups would stay.
remove_containers() {
  kill "${components[kubelet]}" 2>/dev/null || true
  ctr tasks list --quiet | timeout --foreground 30 xargs -r ctr tasks delete --force >/dev/null 2>&1 || true
}

[ $# -ge 2 ] || usage
if [ "$1" != --inside ]; then
  need_root
  need containerd ctr:containerd runc ip:iproute2 iptables openssl /bin/busybox:busybox-static \
    "$CNI/bridge:containernetworking-plugins"
  ! ldd /bin/busybox >/dev/null 2>&1 || fail "needs a static BusyBox: sudo apt-get install busybox-static"
  need_from_conda etcd coredns kube-{apiserver,controller-manager,scheduler}:kubernetes-server=1.34 \
    kubelet:kubernetes-node=1.34 kubectl:kubernetes-client=1.34
  [ -f "$1" ] || fail "the image archive $1 does not exist."
  create_scratch
  unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY CONTAINERD_ADDRESS
  contained --net --uts "$0" --inside "$SCRATCH" "$@"
  exit
fi

[ $$ = 1 ] || usage
SCRATCH=$2 image=$3
export KUBECONFIG=$SCRATCH/config HOME=$SCRATCH CONTAINERD_NAMESPACE=k8s.io
trap 'exit 130' INT  # process 1 has no default action for signals
isolate
start_api_server
start_containerd
pause_image >"$SCRATCH/pause.tar"
for archive in "$SCRATCH/pause.tar" "$image"; do ctr images import "$archive" >/dev/null; done
await kubectl get --raw /readyz
start_controllers
start_kubelet
trap remove_containers EXIT
start_dns
create_volumes
await kubectl wait --for=condition=Ready node/node --timeout=1s
await kubectl get serviceaccount default
"${@:4}"
