#!/bin/sh
# A system like Kairos, after its initrd has mounted the root, /oem and /usr/local, and the machine has a network. It
# mounts what immucore mounts, and lets kairos-agent tell muster of the cloud-config. Then muster's log goes to standard
# output.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
mount -t tmpfs tmp /tmp

# Changes in these directories are lost at the next boot.
for at in etc var root; do
  layer=/run/overlay/$at
  mkdir -p $layer/upper $layer/work
  mount -t overlay -o lowerdir=/$at,upperdir=$layer/upper,workdir=$layer/work overlay /$at
done
# These subdirectories are on the persistent partition.
for at in etc/init.d etc/rancher etc/runlevels var/lib/rancher var/log; do
  kept=/usr/local/.state/$(echo $at | tr / -).bind
  mkdir -p $kept /$at
  cp -a /$at/. $kept/
  mount -o bind $kept /$at
done
mkdir -p /run/cos /run/openrc
touch /run/cos/active_mode

# Rotate the log, so that only this boot's lines are shown.
log=/var/log/muster.log
[ ! -e $log ] || mv $log $log.1
touch $log

# kairos-agent gives its providers a long cloud-config in a file.
text=$(sed 's/\\/\\\\/g; s/"/\\"/g; s/$/\\n/' /oem/90_custom.yaml | tr -d '\n')
echo "{\"config\": \"$text\"}" >/tmp/event
echo '{"name": "agent.bootstrap", "data": "", "file": "/tmp/event"}' | agent-provider-muster agent.bootstrap
echo

exec tail -f $log
