import { randomBytes } from 'node:crypto'
import { chmodSync, globSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { randomFrom } from '../../../sim/engine/random.ts'
import { ClaimDeletion } from '../../../sim/volumes/claim-deletion.ts'
import { SimulatedServer } from '../../../sim/volumes/server.ts'
import { FULL_BYTES, Host, MINUTE, World } from '../../../sim/volumes/world.ts'
import { deletedVolumeProblems } from '../../../src/features/volumes/core/deleted-volumes.ts'
import { volumeProblems } from '../../../src/features/volumes/core/problems.ts'
import * as restic from '../../../src/features/volumes/restic.ts'
import { defined } from '../../defined.ts'

test('a claim stays while its only backup is in a repository that muster has found damaged', async () => {
  const world = new World(randomFrom(1, 'volumes'))
  const servers = new Map<Host, SimulatedServer>()
  const deletion = new ClaimDeletion(world, servers)
  const failedChecks: number[] = []
  world.everyMs = 60 * MINUTE
  world.hosts = [...'abcd'].map((name, i) => new Host(name, i < 3))
  for (const host of world.hosts.slice(0, 3)) {
    const simulated = new SimulatedServer(world, host, servers)
    const { view, tools } = simulated.server
    // The default: no folder and no bucket.
    simulated.server.view = () => ({ ...view(), offSiteLocations: [] })
    const readBack = async (_: unknown, percent: number): Promise<string> => {
      failedChecks.push(percent)
      throw new restic.DamagedRepository('repository contains errors')
    }
    if (host.name === 'a') Object.assign(tools, { readBack })
    servers.set(host, simulated)
  }
  const { server, scheduler } = defined(servers.get(defined(world.host('b'))))
  const problems = (): string[] =>
    [
      ...volumeProblems(scheduler.volumes ?? [], server.view()),
      ...deletedVolumeProblems(scheduler.deleted, server.view()),
    ].map(({ code }) => code)
  world.install(defined(world.host('d')), FULL_BYTES)
  world.every(1_000, () => world.runApp())
  world.every(1_000, () => deletion.runKubernetes())
  await world.run(2 * MINUTE)
  expect(problems()).toContain('volume.damaged.shop/till')

  await deletion.begin()
  await world.run(5 * MINUTE)
  const places = [...world.repositories.keys()]
  const seen = { isDeleted: world.claim === undefined, places, failedChecks, problems: problems() }
  expect(!seen.isDeleted || places.some((place) => place !== 'a'), JSON.stringify(seen)).toBe(true)
})

test('restic: a new backup into a damaged repository succeeds, and cannot be restored', {
  tags: ['restic'],
}, async () => {
  await using work = await mkdtempDisposable(join(tmpdir(), 'damaged-'))
  const repository = { address: join(work.path, 'repository'), password: 'test' }
  const volume = join(work.path, 'volume')
  const pace = { signal: new AbortController().signal, isUrgent: true, distrustsTimes: true }
  const about = { kind: 'consistent', bytes: 1e5, machine: 'd', volume: 'pv', cluster: 'c' } as const
  mkdirSync(volume)
  writeFileSync(join(volume, 'data'), randomBytes(1e5))
  await restic.createRepository(repository, pace)
  await restic.saveDirectory(repository, volume, { ...about, at: 1e12 }, pace)
  const pack = defined(globSync(`${repository.address}/data/*/*`).find((path) => statSync(path).size > 1e5))
  chmodSync(pack, 0o600)
  writeFileSync(pack, readFileSync(pack).fill(0, 1_000, 1_016))
  await restic.saveDirectory(repository, volume, { ...about, at: 2e12 }, pace)
  const restored = restic.restoreSnapshot(repository, 'latest', join(work.path, 'restored'), pace)
  await expect(restored).rejects.toThrow(/verification failed|error/)
})
