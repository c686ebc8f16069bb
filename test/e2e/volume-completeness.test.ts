/** Checks with the real restic that a backup is complete, or reports what it lacks. */
import { expect, it } from 'vitest'
import { createRig, PACE } from '../../lab/volumes/rig.ts'
import { missingDumpReason } from '../../src/features/volumes/machine/check-dump.ts'
import { requireDisks } from '../../src/features/volumes/machine/mounted-disks.ts'
import {
  checkRepository,
  copySnapshots,
  createRepository,
  DamagedRepository,
  listSnapshots,
  requireRestic,
} from '../../src/features/volumes/restic.ts'

it('a volume backup includes btrfs subvolumes and file systems mounted inside the volume, and fails if such a file system is no longer mounted', async () => {
  await using rig = await createRig({ type: 'btrfs', size: '400M' })
  const { path } = rig
  await rig.sh(
    'btrfs subvolume create photos; mkdir usb; mount -t tmpfs usb usb; echo 1 >photos/a; echo 2 >usb/b',
    path,
  )
  const { kind, snapshot } = await rig.save()
  expect([kind, await rig.sh('cat photos/a usb/b', await rig.restore(snapshot))]).toEqual([
    'consistent',
    '1\n2',
  ])
  await expect(rig.fetch(snapshot, path)).rejects.toThrow('usb is a mount point')
  await rig.sh('umount usb', path)
  await expect(rig.save()).rejects.toThrow('usb is not mounted')

  await rig.sh(
    'sed -i /usb/d disk/.muster/till/mounts; mount -t tmpfs usb disk/till; fallocate -l 45M disk/till/large',
  )
  expect(await rig.save()).toMatchObject({ kind: 'unfit', misfit: expect.stringContaining('another disk') })
  expect(await rig.sh('umount disk/till; ls disk/.muster/till')).toBe('known\nmounts')
  await expect(rig.save()).rejects.toThrow('till is not mounted')

  await rig.sh(
    `printf '%s ext4 %s\\n' '#a ${path}/a' ro 'b ${path}/b' noauto 'c ${path}2' ro 'd ${path}/d/' nofail >fstab`,
  )
  await expect(requireDisks(path, `${rig.scratch}/none`, `${rig.scratch}/fstab`)).rejects.toThrow(
    'till/d is not mounted',
  )
})

it('a volume restore keeps a sparse file sparse, but restic before 0.15 needs free space for the file’s full size (volume.sparse)', async () => {
  await using rig = await createRig({ size: '32M' })
  await rig.sh('yes | head -c 3M >0; for n in $(seq 20); do ln 0 $n; done; truncate -s 33M index', rig.path)
  const { restoresSparse } = await requireRestic(PACE)
  const saved = await rig.save()
  expect(saved).toMatchObject({ kind: 'consistent', isTooSparse: !restoresSparse })
  const clear = () => rig.machine.handlers.clear({ ...saved, path: rig.path }, PACE.signal)
  if (!restoresSparse) {
    await expect(clear()).rejects.toMatchObject({ hint: expect.stringContaining('restic 0.15') })
    // Use a new image, because another test's mount namespace may keep the old one mounted at its old size.
    await rig.sh('mkfs.ext4 -q -d disk larger.img 128M; umount disk; mount -o loop larger.img disk')
  }
  await clear()
  expect(await rig.sh('stat -c "%s %b" index', await rig.restore(saved.snapshot))).toBe(`${33 * 2 ** 20} 0`)
})

it('a volume backup reports an error if the database dump is empty, or if a restic snapshot in the repository is damaged', async () => {
  await using rig = await createRig({ size: '64M' })
  const { path, repository } = rig
  const method = { kind: 'dump', command: '' } as const
  await rig.machine.handlers.look({ path }, PACE.signal)
  await rig.sh(': >empty.sql', path)
  const first = await rig.save(method)
  expect(first).toMatchObject({ kind: 'unfit', misfit: 'the dump command wrote nothing to the volume' })
  await rig.sh('echo rows >dump.sql', path)
  const second = await rig.save({ ...method, file: 'dump.sql' })
  expect(second.kind).toBe('dump')
  for (const file of ['empty.sql', 'missing.sql', '../../disk.img'])
    expect(await missingDumpReason(path, { ...method, file }, 1e6, PACE)).toContain(`nothing to ${file}`)
  expect(await missingDumpReason(path, method, Date.now() + 2_000, PACE)).toContain('wrote nothing')

  const other = { ...repository, address: `${rig.scratch}/other` }
  await expect(checkRepository(other, 5, PACE)).rejects.toMatchObject({ name: 'ToolError' })
  await createRepository(other, PACE)
  // Each copy gets its own target, because restic fails if another process removes a lock that it has just listed.
  const third = { ...repository, address: `${rig.scratch}/third` }
  await createRepository(third, PACE)
  await rig.sh(`truncate -s 100 snapshots/${second.snapshot}`, repository.address)
  await Promise.all([
    expect(listSnapshots(repository, PACE)).rejects.toMatchObject({
      readableSnapshots: [{ id: first.snapshot }],
    }),
    expect(checkRepository(repository, 5, PACE)).rejects.toThrow(DamagedRepository),
    expect(copySnapshots(repository, other, [], PACE)).rejects.toThrow('load snapshot'),
    expect(copySnapshots(repository, third, [second.snapshot], PACE)).rejects.toThrow('load snapshot'),
  ])
  expect(await listSnapshots(other, PACE), 'the intact snapshot is copied').toHaveLength(1)
  expect(await rig.save({ kind: 'live' }), 'backups continue').toMatchObject({ kind: 'live' })
})
