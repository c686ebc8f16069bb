/** Tests how a backup server creates repositories, with the real restic. */
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { PACE } from '../../lab/volumes/rig.ts'
import { randomFrom } from '../../sim/random.ts'
import { SimulatedServer } from '../../sim/volumes/server.ts'
import { Host, World } from '../../sim/volumes/world.ts'
import { ownRepository } from '../../src/features/volumes/backup-server/repositories.ts'
import { directoryStore } from '../../src/features/volumes/backup-server/stores.ts'
import { copySnapshots, listSnapshots, saveDirectory } from '../../src/features/volumes/restic.ts'
import { sizeOf } from '../../src/features/volumes/tools.ts'
import { temporary } from '../features/backups/fixtures.ts'

it('a second backup server does not upload the volume again', async () => {
  const [volume, usb] = [temporary(), temporary()]
  await execa('sh', ['-c', 'head -c 12000000 /dev/urandom > photos'], { cwd: volume })
  const folder = directoryStore('folder', usb, () => 'usb')
  const { server } = new SimulatedServer(new World(randomFrom(1, '')), new Host('a', true), new Map())
  const tags = {
    kind: 'live',
    bytes: 12e6,
    baseline: 0,
    machine: 'd',
    volume: 'pvc-1',
    cluster: 'ours',
  } as const
  for (const serial of [1_000, 2_000]) {
    const own = directoryStore('server', temporary(), () => 'server')
    const from = await ownRepository({ ...server, own, external: [folder] }, 'shop/till', {
      ...PACE,
      report: () => undefined,
    })
    await saveDirectory(from, volume, { ...tags, at: serial, serial }, { ...PACE, distrustsTimes: false })
    await copySnapshots(from, await folder.findOrCreate('key', 'shop/till', PACE, from), [], PACE)
  }
  expect(await listSnapshots(await folder.findOrCreate('key', 'shop/till', PACE), PACE)).toMatchObject([
    { ...tags, serial: 1_000 },
    { serial: 2_000 },
  ])
  expect(await sizeOf(usb, 'apparent', PACE)).toBeLessThan(14e6)
})
