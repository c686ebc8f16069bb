import { execa } from 'execa'
import { expect, it, onTestFinished } from 'vitest'
import type { LocalVolume, Machine } from '../../src/features/volumes/core/record.ts'
import { diskUsageHandler, diskUsageProblems } from '../../src/features/volumes/disk-usage.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import { startPeers } from '../../src/host/net/rpc/peers.ts'
import { testDirectory } from '../directories.ts'

it('the problem volume.fills-disk names the volume that takes up most of a nearly full disk, and clears once space is freed', async ({
  signal,
}) => {
  const disk = testDirectory()
  await execa('mount', ['-t', 'tmpfs', '-o', 'size=10000K', 'disk', disk])
  await using mounted = new AsyncDisposableStack()
  mounted.defer(async () => void (await execa('umount', [disk])))
  const machines = [{ id: 'a', name: 'rack-2', alive: true }] as Machine[]
  const handlers = [diskUsageHandler(SYSTEM_CLOCK, signal)]
  const { ask, stop } = startPeers({ self: 'a', nodes: () => machines, handlers: () => handlers } as never)
  onTestFinished(stop)
  const volumes = ['missing', 'notes', 'till'].map(
    (name) => ({ claim: `shop/${name}`, machine: 'rack-2', path: `${disk}/${name}` }) as LocalVolume,
  )
  const problemsAfter = async (script: string) => {
    await execa('sh', ['-ec', script], { cwd: disk })
    return await diskUsageProblems(ask, volumes, machines)
  }
  expect(
    await problemsAfter('mkdir notes till; fallocate -l 500K notes/a; fallocate -l 8300K till/a'),
  ).toMatchObject([
    {
      code: 'volume.fills-disk.shop/till',
      message: expect.stringMatching(/shop\/till.* 83 %.*rack-2.* 88 %/),
    },
  ])
  expect(await problemsAfter('fallocate -l 1200K till/b')).toMatchObject([
    { message: expect.stringMatching(/95 %.*100 %/) },
  ])
  expect(await problemsAfter('rm till/a')).toEqual([])
})
