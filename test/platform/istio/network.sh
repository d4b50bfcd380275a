#!/bin/sh
# network.sh COMMAND...: runs the command on a bridge with a network namespace for each pod, and no route to anything
# else. All of it, and every process, ends with the command.
set -eu
PATH=$PATH:/usr/sbin:/sbin
if [ $$ != 1 ]; then
	exec unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc "$0" "$@"
fi
mount -t tmpfs tmpfs /run
ip link set lo up
ip link add name pods type bridge
ip link set pods up
for host in 1 2 3 4 5; do
	ip address add "192.0.2.$host/24" dev pods
done
for pod in gateway=10 shop=20 ratelimit-1=31 ratelimit-2=32 waypoint=40 own-waypoint=41; do
	name=${pod%=*}
	ip netns add "$name"
	ip link add name "$name" master pods up type veth peer name eth0 netns "$name"
	nsenter --net="/run/netns/$name" sh -ec "ip link set lo up; ip link set eth0 up; ip address add 192.0.2.${pod#*=}/24 dev eth0"
done
# The name of a headless Service resolves to all of its pods.
echo 127.0.0.1 localhost >/run/hosts
printf '192.0.2.%s ratelimit.ratelimit.svc.cluster.local\n' 31 32 >>/run/hosts
mount --bind /run/hosts /etc/hosts
exec "$@"
