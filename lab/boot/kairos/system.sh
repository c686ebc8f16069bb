#!/bin/sh
# Imitates the Kairos boot after the root, /oem, /usr/local and the network are available. It creates the same mounts as
# immucore, passes the cloud-config to muster as kairos-agent does, and then prints muster's log.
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

# kairos-agent passes large events to its providers in a file.
text=$(sed 's/\\/\\\\/g; s/"/\\"/g; s/$/\\n/' /oem/90_custom.yaml | tr -d '\n')
echo "{\"config\": \"$text\"}" >/tmp/event
echo '{"name": "agent.bootstrap", "data": "", "file": "/tmp/event"}' | agent-provider-muster agent.bootstrap
echo

exec tail -f $log
