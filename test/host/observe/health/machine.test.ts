import { expect, it } from 'vitest'
import { parseMountInfo } from '../../../../src/host/base/files/mounts.ts'
import { measureMachineHealth, monitoredMountPoints } from '../../../../src/host/observe/health/machine.ts'

it('disk monitoring lists each disk once, and skips loop images, pod mounts and network file systems', () => {
  const mounts = parseMountInfo(`22 1 8:2 / / rw,relatime shared:1 - ext4 /dev/sda2 rw
23 22 0:5 / /dev rw,nosuid - devtmpfs udev rw
24 22 8:1 / /boot/efi rw - vfat /dev/sda1 rw
25 22 7:0 / /snap/core ro,nodev - squashfs /dev/loop0 ro
26 22 8:17 / /mnt/with\\040blank rw - xfs /dev/sdb1 rw
27 22 8:17 /volumes/a /var/lib/kubelet/pods/1/volumes/a rw - xfs /dev/sdb1 rw
28 22 0:50 / /mnt/nas rw - nfs4 192.0.2.9:/backups rw
29 22 0:51 / /run rw - tmpfs tmpfs rw`)
  expect(monitoredMountPoints(mounts, '/var/lib/muster')).toEqual(['/', '/boot/efi', '/mnt/with blank'])
})

it('disk monitoring watches the writable partition if the OS is immutable, and watches / if muster runs in a container', () => {
  const kairos = parseMountInfo(`22 1 7:0 / / ro,relatime - ext2 /dev/loop0 ro
23 22 8:5 / /usr/local rw - ext4 /dev/sda5 rw
24 22 8:5 /.state/var-lib.bind /var/lib rw - ext4 /dev/sda5 rw`)
  expect(monitoredMountPoints(kairos, '/var/lib/muster')).toEqual(['/usr/local'])
  const container = parseMountInfo(`22 1 0:60 / / rw - overlay overlay rw,lowerdir=/a,upperdir=/b
23 22 8:1 /docker/hosts /etc/hosts rw - ext4 /dev/sda1 rw`)
  expect(monitoredMountPoints(container, '/var/lib/muster')).toEqual(['/'])
})

it('a machine’s health report contains its CPU load, memory usage and disk usage', async () => {
  const { load, memory, disks, imageDiskUsed } = await measureMachineHealth('/', '/')
  expect(imageDiskUsed).toBeCloseTo(disks[0]?.used ?? Number.NaN)
  expect(load).toBeGreaterThanOrEqual(0)
  expect(memory).toBeGreaterThan(0)
  expect(memory).toBeLessThan(1)
  expect(disks[0]?.path).toBe('/')
  for (const { used } of disks) expect(used).toBeLessThanOrEqual(1)
})
