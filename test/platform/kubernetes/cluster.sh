#!/bin/bash
# cluster.sh COMMAND...: runs a command beside the control plane of a new Kubernetes with three nodes. It has kubectl and
# helm, and reaches all pods. The cluster is in namespaces of its own with no way out, keeps its files in memory, and
# ends with the command. Its logs stay in .cache/kubernetes/log. Run prepare.sh first.
set -euo pipefail

self=$(realpath "$0")
cache=${self%/test/*}/.cache/kubernetes
. "$cache/env.sh"
export KUBECONFIG=/run/cluster/kubeconfig
export IMAGE=test.invalid/ratelimit:checkout # prepare.sh builds it, and the documented commands install it
export CLUSTER_DOMAIN=${CLUSTER_DOMAIN:-cluster.local}
control=10.77.0.100

# start PROGRAM...: runs it in the background, with a log of its own.
start() { "$@" </dev/null >"$cache/log/$HOSTNAME-$1" 2>&1 & }

# await COMMAND...: waits for three minutes at most until it succeeds.
await() {
	local end=$((SECONDS + 180))
	until "$@" >/dev/null 2>&1; do
		[ $SECONDS -lt $end ] || { echo "cluster.sh: waited in vain for: $*. See $cache/log" >&2 && exit 1; }
		sleep 0.5
	done
}

outside() {
	export CGROUP=ratelimit-test-$$
	trap 'find /sys/fs/cgroup -depth -type d -path "*/$CGROUP-*" -delete || true' EXIT
	mkdir -p "$cache/log"
	PART=control_plane setpriv --pdeathsig KILL unshare --net --mount --pid --fork --kill-child --mount-proc "$self" "$@"
}

control_plane() {
	HOSTNAME=control
	mount -t tmpfs tmpfs /run
	for disk in /run/cluster/disks/{1..15}; do mount --mkdir -t tmpfs -o size=1g,mode=755 tmpfs $disk; done
	export HOME=/run/cluster # for the caches of kubectl and helm
	ip link set lo up
	ip link add switch up type bridge
	ip address add $control/24 dev switch

	# One key signs everything, and all parts have the token of the administrator.
	local key=/run/cluster/key certificate=/run/cluster/certificate token
	token=$(openssl rand -hex 16)
	openssl req -x509 -newkey rsa:2048 -nodes -keyout $key -out $certificate -subj /CN=kubernetes \
		-addext "subjectAltName=IP:$control,IP:10.96.0.1" 2>/dev/null
	echo "$token,admin,admin,system:masters" >/run/cluster/tokens
	cat >$KUBECONFIG <<-END
		clusters: [{name: test, cluster: {server: "https://$control:6443", certificate-authority: $certificate}}]
		users: [{name: test, user: {token: "$token"}}]
		contexts: [{name: test, context: {cluster: test, user: test}}]
		current-context: test
	END

	start etcd --data-dir /run/cluster/etcd
	start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $control --authorization-mode RBAC \
		--token-auth-file /run/cluster/tokens --tls-cert-file $certificate --tls-private-key-file $key \
		--service-account-issuer https://kubernetes.default.svc --service-account-{,signing-}key-file=$key \
		--service-cluster-ip-range 10.96.0.0/16 --kubelet-preferred-address-types InternalIP --enable-aggregator-routing
	for n in 1 2 3; do
		ip netns add node-$n
		ip link add node-$n up master switch type veth peer name eth0 netns node-$n
		ip route add 10.244.$n.0/24 via 10.77.0.$n
		PART=node nsenter --net=/run/netns/node-$n unshare --uts --mount "$self" $n &
	done
	await kubectl get --raw /readyz
	local options=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
	start kube-controller-manager "${options[@]}" --flex-volume-plugin-dir /run/cluster/plugins \
		--root-ca-file $certificate --service-account-private-key-file $key
	start kube-scheduler "${options[@]}"
	printf '%s\n' "$CLUSTER_DOMAIN {" 'kubernetes {' "kubeconfig $KUBECONFIG test" 'ttl 30' '}' 'cache 30' '}' \
		'. {' 'template ANY ANY {' 'rcode NXDOMAIN' '}' '}' >/run/cluster/Corefile
	start coredns -conf /run/cluster/Corefile

	# Every node can use every disk, as with network storage.
	for disk in /run/cluster/disks/*; do
		echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk-${disk##*/}}, spec: {
  capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], local: {path: $disk},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}}"
	done | kubectl create -f - >/dev/null
	await kubectl wait --for condition=Ready node/node-{1,2,3}
	echo "cluster.sh: three nodes are ready after $SECONDS s"
	CONTROL_PLANE=$control "$@"
}

node() {
	local n=$1 dir=/run/cluster/node-$1
	HOSTNAME=node-$n
	hostname "$HOSTNAME"
	ip link set lo up
	ip link set eth0 up
	ip address add "10.77.0.$n/24" dev eth0
	ip route add default via $control
	for other in 1 2 3; do [ $other = "$n" ] || ip route add 10.244.$other.0/24 via 10.77.0.$other; done
	# Drop packets to deleted pods without an ICMP error, so that connections to them always time out.
	ip route add blackhole "10.244.$n.0/24"
	echo 1 >/proc/sys/net/ipv4/ip_forward

	mkdir -p "$dir/cni" /run/containerd
	cd "$dir"
	for own in /var/lib /var/log /run/containerd; do mount -t tmpfs tmpfs $own; done
	# The kubelet would change these settings for the whole machine. It gets files that have what it wants.
	for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1,keys/root_max{keys=1000000,bytes=25000000}}; do
		echo "${setting#*=}" >"${setting##*/}"
		[ ! -e "/proc/sys/${setting%=*}" ] || mount --bind "${setting##*/}" "/proc/sys/${setting%=*}"
	done
	for root in $(findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET); do
		mkdir -p "$root/$CGROUP-$n"
		for file in cpuset.cpus cpuset.mems; do [ ! -e "$root/$file" ] || cat "$root/$file" >"$root/$CGROUP-$n/$file"; done
	done

	echo '{"cniVersion": "1.0.0", "name": "pods", "type": "ptp",
		"ipam": {"type": "host-local", "dataDir": "'"$dir"'/addresses",
			"subnet": "10.244.'"$n"'.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}' >cni/pods.conf
	cat >containerd.toml <<-END
		version = 2
		disabled_plugins = ["io.containerd.internal.v1.opt"]
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "test.invalid/pause:1"
		restrict_oom_score_adj = true # which needs no CAP_SYS_RESOURCE
		cni = {bin_dir = "$cache/conda/lib/cni", conf_dir = "$dir/cni"}
	END
	start containerd --config containerd.toml
	await ctr version
	for image in "$cache"/images/*.tar; do ctr --namespace k8s.io images import "$image" >/dev/null; done
	await kubectl get --raw /readyz
	start kubelet --kubeconfig $KUBECONFIG --node-ip "10.77.0.$n" --node-labels "topology.kubernetes.io/zone=zone-$n" \
		--cgroup-root "/$CGROUP-$n" --cluster-dns $control --cluster-domain "$CLUSTER_DOMAIN" --resolv-conf '' \
		--fail-swap-on=false --eviction-hard '' --local-storage-capacity-isolation=false --volume-plugin-dir "$dir/plugins"
	await kubectl get node "$HOSTNAME"
	start kube-proxy --kubeconfig $KUBECONFIG --proxy-mode nftables --cluster-cidr 10.244.0.0/16 --conntrack-max-per-core 0
	# It enforces NetworkPolicies.
	start kube-router --kubeconfig $KUBECONFIG --hostname-override "$HOSTNAME" --run-router=false --run-service-proxy=false \
		--service-cluster-ip-range 10.96.0.0/16 --health-port 0
}

"${PART:-outside}" "$@"
