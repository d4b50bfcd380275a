#!/bin/sh
# network.sh COMMAND...: runs the command in a network of its own, with the address 192.0.2.1 and no route to anything
# else. Kubernetes accepts no endpoint on 127.0.0.1. Every process ends with the command.
set -eu
PATH=$PATH:/usr/sbin:/sbin
if [ $$ != 1 ]; then
	exec unshare --map-root-user --net --pid --fork --kill-child --mount-proc "$0" "$@"
fi
ip link set lo up
ip address add 192.0.2.1/32 dev lo
exec "$@"
