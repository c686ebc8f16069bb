/** Gives a lab machine the directory layout of Kairos. */

import { join } from 'node:path'
import { expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'

/**
 * Switches to a new root with pivot_root(2), which also affects processes that enter the namespace later. $2 says
 * whether /oem exists. $4 is the checkout, which contains Node.
 */
const PIVOT = `
set -e
new=/mnt
mount -t tmpfs tmpfs $new
for path in /*; do
  case $path in
    /etc | /var | /mnt | /oem) continue ;;
  esac
  if [ -L "$path" ]; then cp -P "$path" $new; continue; fi
  [ -d "$path" ] || continue
  mkdir $new"$path"
  mount --rbind "$path" $new"$path"
done
mkdir $new/etc $new/var $new/mnt $new/old
cp -a /etc/passwd /etc/group /etc/nsswitch.conf /etc/hosts /etc/hostname /etc/machine-id $new/etc/
[ ! -e /etc/ssl ] || cp -a /etc/ssl $new/etc/
echo KAIROS_VERSION=v3 >$new/etc/kairos-release
mkdir -p $new/var/lib $new/var/tmp $new/var/cache
ln -s /run $new/var/run
mkdir -p $1/local/cloud-config $1/oem
mount -o remount,bind,ro $new/usr
mount --bind $1/local $new/usr/local
directory=$1/local/cloud-config
if [ "$2" = oem ]; then
  mkdir $new/oem
  mount --bind $1/oem $new/oem
  directory=$1/oem
fi
{ echo '#cloud-config'; cat $3; } >$directory/90_custom.yaml
for path in etc var; do mount --bind $new/$path $new/$path; done
case $4 in /var/* | /mnt/*) mkdir -p "$new$4" && mount --bind "$4" "$new$4" ;; esac
pivot_root $new $new/old
umount -l /old
mount -o remount,bind,ro /
! touch /probe /usr/probe 2>/dev/null
touch /etc/probe /var/probe /usr/local/probe
`

/** Resets all volatile directories, as a boot does. */
export async function makeImmutable(host: LabHost, hasOem: boolean): Promise<void> {
  const config = '/run/lab/shared/muster.yaml'
  const checkout = join(import.meta.dirname, '../..')
  const oem = hasOem ? 'oem' : 'none'
  const { exitCode, stderr } = await host.exec([
    'bash',
    '-c',
    PIVOT,
    'pivot',
    DISK_PATH,
    oem,
    config,
    checkout,
  ])
  expect(exitCode, stderr).toBe(0)
}
