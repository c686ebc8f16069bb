import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { ephemeralReason } from '../../../src/host/state/ephemeral.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const DISK = '36 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw'
const STATE = '/var/lib/muster'

describe('muster’s state directory', () => {
  const root = useEmptyDirectory()

  const put = (path: string, text: string): string => putFile(join(root, path), text)
  const mounts = (...lines: string[]): string => put('proc/self/mountinfo', `${lines.join('\n')}\n`)

  it('counts as persistent if it is on a disk', () => {
    mounts(DISK, '40 36 0:5 / /run rw - tmpfs tmpfs rw')
    expect(ephemeralReason(STATE, root)).toBeNull()
  })

  it('counts as ephemeral if it is on a tmpfs, and the reason names the mount point', () => {
    mounts(DISK, '40 36 0:5 / /var rw - tmpfs tmpfs rw')
    expect(ephemeralReason(STATE, root)).toBe('/var is a tmpfs')
  })

  it('counts as persistent on a disk mounted at /var/lib, even if /var and /var/lib/muster-cache are tmpfs mounts', () => {
    mounts(
      DISK,
      '40 36 0:5 / /var rw - tmpfs tmpfs rw',
      '41 40 8:2 / /var/lib rw - ext4 /dev/sda2 rw',
      '42 41 0:6 / /var/lib/muster-cache rw - tmpfs tmpfs rw',
    )
    expect(ephemeralReason(STATE, root)).toBeNull()
  })

  it('counts as ephemeral if a tmpfs is mounted on top of the disk at /var', () => {
    mounts(DISK, '40 36 8:2 / /var rw - ext4 /dev/sda2 rw', '41 40 0:5 / /var rw - tmpfs tmpfs rw')
    expect(ephemeralReason(STATE, root)).toBe('/var is a tmpfs')
  })

  it('counts as ephemeral on an overlayfs whose upper directory is on a tmpfs, and as persistent if the upper directory is on a disk', () => {
    const overlay = '36 1 0:9 / / rw - overlay overlay rw,lowerdir=/l,upperdir=/up/upper,workdir=/up/work'
    mounts(overlay, '40 36 0:5 / /up rw - tmpfs tmpfs rw')
    expect(ephemeralReason(STATE, root)).toBe('/ is an overlay whose changes are kept in a tmpfs')
    mounts(overlay, '40 36 8:2 / /up rw - ext4 /dev/sda2 rw')
    expect(ephemeralReason(STATE, root)).toBeNull()
  })

  it('counts as persistent on a container’s overlayfs, whose upper directory cannot be inspected', () => {
    mounts('36 1 0:9 / / rw - overlay overlay rw,lowerdir=/a,upperdir=/var/lib/docker/x/diff,workdir=/w')
    expect(ephemeralReason(STATE, root)).toBeNull()
  })

  it('counts as ephemeral if it is on the overlayfs of a live system', () => {
    mounts('36 1 0:9 / / rw - overlay overlay rw,lowerdir=/a,upperdir=/cow/up,workdir=/cow/work')
    put('proc/cmdline', 'BOOT_IMAGE=/vmlinuz boot=live quiet\n')
    expect(ephemeralReason(STATE, root)).toBe('/ is the overlay of a live system')
  })

  it('counts as ephemeral if Kairos has booted into recovery mode, even if the directory is on a disk', () => {
    mounts(DISK)
    put('run/cos/recovery_mode', '')
    expect(ephemeralReason(STATE, root)).toBe('this is the recovery system')
  })

  it('counts as ephemeral on a tmpfs whose mount point contains a space', () => {
    mounts(DISK, '40 36 0:5 / /my\\040data rw - tmpfs tmpfs rw')
    expect(ephemeralReason('/my data/state', root)).toBe('/my data is a tmpfs')
  })

  it('counts as ephemeral if it is under the test host’s real /dev/shm', () => {
    expect(ephemeralReason('/proc')).toBeNull()
    expect(ephemeralReason('/dev/shm')).toMatch(/tmpfs/)
  })
})
