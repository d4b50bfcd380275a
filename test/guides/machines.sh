#!/bin/bash
# machines.sh COMMAND...: runs a command beside three machines, 10.0.0.1 to 10.0.0.3. Each has its own systemd, and a
# copy-on-write view of this machine's /usr and /etc. They are in namespaces with no way out, and end with the command.
# The command shares the network of 10.0.0.1. It logs in with `ssh -F /run/machines/ssh/config ADDRESS`.
set -euo pipefail

self=$(realpath "$0")
state=/run/machines

outside() {
	CGROUP=$(findmnt --types cgroup2 --noheadings --first-only --output TARGET)/ratelimit-test-$$
	trap 'find "$CGROUP" -depth -type d -delete' EXIT
	mkdir -p "$CGROUP"/{1,2,3}
	CGROUP=$CGROUP PART=network setpriv --pdeathsig KILL unshare --net --mount --pid --fork --kill-child --mount-proc "$self" "$@"
}

network() {
	mount -t tmpfs tmpfs /run
	mkdir -p -m 700 $state/ssh
	ssh-keygen -q -t ed25519 -N '' -f $state/ssh/key
	cp $state/ssh/key.pub $state/ssh/authorized_keys
	printf '%s\n' "IdentityFile $state/ssh/key" 'StrictHostKeyChecking no' 'UserKnownHostsFile /dev/null' 'LogLevel error' >$state/ssh/config
	ip link set lo up
	ip link add switch up type bridge
	ip address add 10.0.0.1/24 dev switch
	boot 1 &
	for n in 2 3; do
		ip netns add vm$n
		ip link add vm$n up master switch type veth peer eth0 netns vm$n
		printf '%s\n' 'link set lo up' 'link set eth0 up' "address add 10.0.0.$n/24 dev eth0" | ip -netns vm$n -batch -
		boot $n nsenter --net=/run/netns/vm$n &
	done
	for n in 1 2 3; do
		ssh -F $state/ssh/config -o ConnectionAttempts=120 10.0.0.$n true
	done
	"$@"
}

# boot NUMBER [WRAPPER...]
boot() {
	echo $BASHPID >"$CGROUP/$1/cgroup.procs"
	PART=machine exec "${@:2}" unshare --mount --uts --ipc --cgroup --pid --fork --kill-child "$self" "$1" </dev/null
}

machine() {
	mkdir -p "$state/$1/root" && cd "$state/$1"
	mount -t tmpfs -o mode=755 tmpfs root
	mkdir -p root/{proc,sys,dev,run,home,root,var/{lib,log,cache}} && mkdir -m 1777 root/tmp root/var/tmp
	for dir in usr etc; do
		mkdir root/$dir $dir $dir.work
		mount -t overlay overlay -o "lowerdir=/$dir,upperdir=$PWD/$dir,workdir=$PWD/$dir.work" root/$dir
	done
	cd root
	for link in /bin /sbin /lib*; do ln -s "usr$link" .; done
	ln -s /run var/run
	mount_kernel
	mkdir -p .$state && cp -a $state/ssh .$state && cp -a $state/ssh root/.ssh
	install -d -o redis -g redis var/lib/redis var/log/redis
	echo "vm$1" >etc/hostname
	echo "127.0.0.1 localhost vm$1" >etc/hosts
	write_units
	pivot_root . . && umount --lazy . && cd /
	mount --make-rshared /
	exec env -i container=test /lib/systemd/systemd
}

# The settings and the devices of the kernel belong to the real machine, so systemd must not reach them.
mount_kernel() {
	mount -t proc proc proc
	mount --bind -o ro proc/sys proc/sys
	mount -t sysfs -o ro sysfs sys
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	mount -t tmpfs -o mode=755 tmpfs run
	mount -t tmpfs -o mode=755 tmpfs dev
	cp -a /dev/{null,zero,full,random,urandom,tty} dev
	ln -s pts/ptmx dev/ptmx
}

# Only the journal, SSH and the units of Redis remain. Debian starts those when it installs them.
write_units() {
	local units=usr/lib/systemd/system
	rm -rf $units $units-generators etc/systemd/system etc/init.d
	mkdir $units etc/systemd/system
	cp /$units/{redis-server.service,redis-sentinel.service,systemd-journald.service,systemd-journald.socket} $units
	echo '[Unit]' | tee $units/{sysinit,basic,multi-user}.target >/dev/null
	printf '%s\n' '[Unit]' 'Wants=systemd-journald.service ssh.service redis-server.service redis-sentinel.service' >$units/default.target
	mkdir -p etc/dropbear
	printf '%s\n' '[Service]' 'ExecStart=/usr/sbin/dropbear -F -R -s' >$units/ssh.service
}

"${PART:-outside}" "$@"
