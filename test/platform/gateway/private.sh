#!/bin/sh
# private.sh DIR COMMAND...: runs the command with the files and programs of this machine, but with a network, a /etc and a
# root directory of its own, so that it can listen and write where it likes. DIR is an empty directory. It has to be
# started by `unshare --map-root-user --net --mount`.
set -eu
root=$1
shift
ip link set lo up
mount -t tmpfs tmpfs "$root"
for entry in /*; do
	if [ -L "$entry" ]; then
		cp -P "$entry" "$root"
	elif [ -d "$entry" ]; then
		mkdir "$root$entry"
		[ "$entry" = /etc ] || mount --rbind "$entry" "$root$entry"
	fi
done
mkdir "$root/.etc" "$root/.work"
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$root/.etc,workdir=$root/.work" "$root/etc"
exec unshare --root="$root" --wd="$PWD" "$@"
