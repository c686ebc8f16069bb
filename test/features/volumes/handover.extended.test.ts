/** Runs the real second copies, last backups and handovers in the simulated world of sim/volumes (rule 33). */
import { describe, expect, it } from 'vitest'
import { BUCKET, CLAIM, MINUTE } from '../../../sim/volumes/world.ts'
import type { NodeId } from '../../../src/core/base/ids.ts'
import type { DepartureKind } from '../../../src/core/membership/vetoes.ts'
import { describeDepartingVolumes } from '../../../src/features/volumes/backup-server/departure.ts'
import { submitVolumeRequest } from '../../../src/features/volumes/backup-server/submit-request.ts'
import { NoResponseError } from '../../../src/features/volumes/calls.ts'
import { mayDropRecord } from '../../../src/features/volumes/core/deleted-volumes.ts'
import { requestSchema, toListedVolume } from '../../../src/features/volumes/core/listing.ts'
import type { ClusterView, VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import { departingVolumes, membersAfterDeparture } from '../../../src/features/volumes/departing-volumes.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { CONFIG_MAPS, recordName } from '../../../src/features/volumes/kubernetes/records.ts'
import { defined } from '../../defined.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'
import { clusterWithApp } from './simulated-cluster.ts'

const { signal } = new AbortController()
const departureOf = (name: string, kind: DepartureKind = 'remove') => ({
  kind,
  node: name as NodeId,
  name,
  isReachable: true,
})

/** Forms a cluster whose app runs on the agent d. The servers a and b have two backups, and there is no off-site location. */
async function startCluster(view: Partial<ClusterView> = { offSiteLocations: [] }) {
  const cluster = await clusterWithApp('d', view)
  const { world, server, servers, departures } = cluster

  async function during<T>(work: Promise<T>, minutes = 1): Promise<T> {
    await world.run(minutes * MINUTE)
    expect(world.violation).toBeNull()
    return await work
  }

  const save = () =>
    during(submitVolumeRequest(server, requestSchema.parse({ kind: 'save', claim: CLAIM }), signal), 2)
  await save()
  return {
    ...cluster,
    during,
    save,
    /** The number of backups on the servers a, b and c. */
    counts: () => [...'abc'].map((name) => world.repositories.get(name)?.length ?? 0),
    listed: async () =>
      toListedVolume(defined((await during(readInventory(server.api), 0.01)).volumes[0]), server.view()),
    depart: async (name: string, kind: DepartureKind = 'remove', isDrained = true) =>
      defined(
        await during(
          departures.attempt(defined(world.host(name)), defined(world.host('b')), kind, isDrained),
          4,
        ),
      ),
    describe: async (name: string, kind?: DepartureKind) =>
      (await during(describeDepartingVolumes(server, departureOf(name, kind), signal))).map(
        ({ state, message }) => `${state}: ${message}`,
      ),

    /** Runs `step` before each call with this name. */
    onCall(name: string, step: (machine: string) => unknown): void {
      for (const each of servers) {
        const original = each.call
        const call = async (...args: Parameters<typeof original>) => {
          if (args[1] === name) await step(args[0].name)
          return await original(...args)
        }
        Object.assign(each, { call })
      }
    },

    setRecord(fields: Partial<VolumeRecord>): void {
      const data = { record: JSON.stringify({ ...world.record, ...fields }) }
      world.kubernetes.handle('PATCH', `${CONFIG_MAPS}/${recordName(world.volume)}`, { data })
    },

    /** Makes these calls fail on these machines. */
    fail(
      name: string,
      machines: string,
      error: (machine: string) => Error = (machine) => new NoResponseError(machine),
    ): void {
      for (const each of servers) {
        const original = each.call
        const call = (...args: Parameters<typeof original>) =>
          args[1] === name && machines.includes(args[0].name)
            ? Promise.reject(error(args[0].name))
            : original(...args)
        Object.assign(each, { call })
      }
    },
  }
}

describe('a volume’s history', () => {
  it('is kept on two servers', async () => {
    const { counts, listed } = await startCluster()
    expect([counts(), (await listed()).places]).toEqual([
      [2, 2, 0],
      ['a', 'b'],
    ])
  })

  it.each(['a', 'b'])('is on two servers again soon after the loss of the server %s', async (lost) => {
    const { world, counts, destroy, listed, problems } = await startCluster()
    const kept = lost === 'a' ? 'b' : 'a'
    destroy(lost)
    await world.run(2 * MINUTE)
    expect(counts().toSorted()).toEqual([0, 2, 2])
    expect([world.record?.keeper, world.record?.copies[0]?.place]).toEqual([kept, kept])
    if (lost === 'a') expect([(await listed()).places, problems()]).toEqual([['b', 'c'], []])
  })

  it('moves with the backups to a new backup server', async () => {
    const { world, counts, save } = await startCluster()
    for (const name of 'ab') Object.assign(defined(world.host(name)), { isFull: true })
    await save()
    expect([world.record?.keeper, counts()]).toEqual(['c', [2, 2, 3]])
  })

  it('goes to a third server if the second one is full, and is reported if no server takes it', async () => {
    const { world, counts, save, problems } = await startCluster()
    defined(world.host('b')).isFull = true
    await save()
    expect([counts(), problems()]).toEqual([[3, 2, 3], []])

    defined(world.host('c')).isFull = true
    await save()
    expect(problems()).toMatchObject([
      { code: 'volume.not-copied.shop/till', message: expect.stringContaining('the disk is full') },
    ])

    defined(world.host('c')).isFull = false
    await world.run(3 * MINUTE)
    expect([counts(), problems()]).toEqual([[4, 2, 4], []])
  })

  it('goes to a third server if the second one’s repository is damaged', async () => {
    const { world, counts, save, setRecord } = await startCluster()
    world.damagedAt.set('b', 0)
    setRecord({ secondCopy: { place: 'b', fault: null, checkedAt: 0, damage: 'it has errors' } })
    await save()
    expect([world.record?.secondCopy?.place, counts()[2]]).toEqual(['c', 3])
  })

  it('is restored from the second server if the backup server’s repository is damaged', async () => {
    const { server, during, setRecord } = await startCluster()
    setRecord({ copies: [{ place: 'a', fault: null, checkedAt: 0, damage: 'it has errors' }] })
    const request = requestSchema.parse({ kind: 'restore', claim: CLAIM, dryRun: true })
    expect((await during(submitVolumeRequest(server, request, signal))).backup?.place).toBe('b')
  })

  it('still counts on a server that cannot be listed for a moment', async () => {
    const { world, fail, save, listed } = await startCluster()
    world.repositories.delete('b')
    fail('backups', 'a')
    await save()
    expect([(await listed()).places, world.snapshots.length]).toEqual([['a'], 3])
  })

  it('is written by one job at a time, and gives way to a command for that server', async () => {
    const { world, server, scheduler, during } = await startCluster()
    const holding = scheduler
      .withRepository(CLAIM, 0, signal, (aborted) => server.clock.sleep(60 * MINUTE, aborted))
      .catch((error: Error) => error.message)
    await expect(scheduler.withRepository(CLAIM, 0, signal, async () => null)).rejects.toThrow(
      'another job is using',
    )

    world.repositories.delete('a')
    await during(
      submitVolumeRequest(server, requestSchema.parse({ kind: 'restore', claim: CLAIM }), signal),
      2,
    )
    expect(world.record?.outcome).toMatchObject({
      ok: true,
      message: expect.stringContaining('its app is starting'),
    })
    expect(await holding).toContain('cancelled')
  })

  it('of a claim that was deleted without a final backup is tracked until a second server has it', async () => {
    const { world, server } = await startCluster()
    const record = defined(world.record)
    const view = { ...server.view(), self: 'a' }
    const onlyOnA = { ...record, storedOn: { at: defined(record.backup).at, servers: ['a'] } }
    expect([mayDropRecord(record, view), mayDropRecord(onlyOnA, view)]).toEqual([true, false])
  })

  it('is not copied off site again each time that the second copy is retried', async () => {
    const { world, fail, save } = await startCluster({})
    fail('replicate', 'bc')
    await save()
    let uploads = 0
    world.atCriticalStep = () => uploads++
    await world.run(5 * MINUTE)
    expect(uploads).toBe(0)
  })

  it('is not reported as saved once it has left the cluster, and a new backup is made at once', async () => {
    const { world, destroy, fail, save, listed } = await startCluster()
    fail('replicate', 'bc')
    await save()
    destroy('a')
    expect(await listed()).toMatchObject({ backup: null, places: [], otherServer: null })
    await world.run(MINUTE)
    expect((await listed()).places).toEqual(['b'])
  })

  it('of a deleted claim reaches the bucket through the second server if the first is lost', async () => {
    const { world, deleteClaim, destroy, placesWithLastWrite, problems } = await startCluster({})
    world.isBucketUp = false
    await deleteClaim()
    destroy('a')
    world.isBucketUp = true
    await world.run(5 * MINUTE)
    expect([placesWithLastWrite().sort(), problems()]).toEqual([['b', BUCKET, 'c'], []])
  })
})

describe('before a machine leaves, muster', () => {
  it('backs up the last write of its volume on two servers', async () => {
    const { depart, departures, counts } = await startCluster()
    expect(await depart('d')).toMatchObject({
      refusal: null,
      notes: [expect.stringContaining('is on a, b')],
    })
    expect([counts(), [...departures.events]]).toEqual([[3, 3, 0], ['departure saved a volume']])
  })

  it('reads the files of a stopped app directly, because a dump command would find no pod', async () => {
    const { world, depart } = await startCluster()
    const annotations = { 'muster.dev/backup-command': 'pg_dumpall' }
    world.kubernetes.handle('PATCH', '/api/v1/persistentvolumeclaims/till', { metadata: { annotations } })
    expect((await depart('d')).refusal).toBeNull()
  })

  it('keeps the machine if a pod starts on it after the last backup', async () => {
    const { world, depart, onCall } = await startCluster()
    onCall('snapshots', () => world.host('d')?.drains.clear())
    expect((await depart('d')).refusal?.message).toContain('can still write')
  })

  it('keeps the machine if a restore takes the place of the last backup', async () => {
    const { server, depart, onCall } = await startCluster()
    const restore = requestSchema.parse({ kind: 'restore', claim: CLAIM })
    let restoring: Promise<unknown> | undefined
    onCall('save', () => {
      restoring ??= submitVolumeRequest(server, restore, signal)
      return restoring
    })
    expect((await depart('d')).refusal?.message).toContain('cancelled by a restore')
  })

  it('lets it go if a move has taken the volume away in place of the last backup', async () => {
    const { world, server, depart, onCall } = await startCluster()
    let isMoving = false
    onCall('wake', () => {
      if (isMoving) return null
      isMoving = true
      return submitVolumeRequest(server, requestSchema.parse({ kind: 'move', claim: CLAIM }), signal)
    })
    expect([await depart('d'), world.boundTo?.name]).toEqual([{ refusal: null, notes: [] }, 'a'])
  })

  it('backs up a volume that is still in use, but keeps the machine', async () => {
    const { depart, counts } = await startCluster()
    expect((await depart('d', 'remove', false)).refusal?.message).toContain(
      'the pod till on d can still write',
    )
    expect(counts()).toEqual([3, 3, 0])
  })

  it('keeps the machine if the last backup fails', async () => {
    const { depart, fail } = await startCluster()
    fail('save', 'd')
    expect((await depart('d')).refusal?.message).toMatch(/newest data of shop\/till: the save .* failed/)
  })

  it('waits for a backup that is already running, and makes its own afterwards', async () => {
    const { world, server, depart, counts } = await startCluster()
    void submitVolumeRequest(server, requestSchema.parse({ kind: 'save', claim: CLAIM }), signal)
    await world.run(1_500)
    expect([(await depart('d')).refusal, counts()]).toEqual([null, [4, 4, 0]])
  })

  it.each(['remove', 'demote'] as const)(
    'hands its repository to two servers for a %s, and records them',
    async (kind) => {
      const { world, depart, counts } = await startCluster()
      expect((await depart('a', kind)).refusal).toBeNull()
      expect([counts(), world.record?.storedOn?.servers]).toEqual([
        [2, 2, 2],
        ['a', 'b', 'c'],
      ])
    },
  )

  it('hands over the repository of an agent that once was a server', async () => {
    const { world, depart } = await startCluster()
    const [first, ...later] = defined(world.repositories.get('a'))
    for (const name of 'ab') world.repositories.set(name, [...later])
    world.repositories.set('d', [defined(first)])
    expect((await depart('d')).refusal).toBeNull()
    expect(world.repositories.get('b')).toContain(first)
  })

  it('does not count a copy that cannot be read back', async () => {
    const { world, depart } = await startCluster()
    for (const name of 'bc') world.damagedAt.set(name, 0)
    expect((await depart('a')).refusal?.message).toMatch(
      /only a has the backup of shop\/till.*contains errors/,
    )
  })

  it('saves the newest backup even if the others cannot be copied, and names those', async () => {
    const { world, depart, counts } = await startCluster()
    const [first] = defined(world.repositories.get('a'))
    world.repositories.delete('b')
    world.isReadable = (place, backup) => place !== 'a' || backup !== first
    expect((await depart('a')).refusal?.message).toMatch(
      /^only a has the backup of shop\/till from [\w:-]+: a backup is damaged/,
    )
    expect(counts()).toEqual([2, 1, 1])
  })

  it.each([
    ['the bucket has the backups', {}, true],
    ['there is no off-site location', { offSiteLocations: [] }, false],
  ])('lets it go without a copy on another server only if one is off site: %s', async (_, view, mayLeave) => {
    const { world, depart, fail } = await startCluster(view)
    world.repositories.delete('b')
    fail('upload', 'a')
    expect((await depart('a')).refusal === null).toBe(mayLeave)
  })

  it.each(['repositories', 'snapshots'])('keeps the machine if it cannot list its %s', async (call) => {
    const { depart, fail } = await startCluster()
    fail(call, 'a')
    expect((await depart('a')).refusal?.message).toMatch(/^muster cannot list the .*backups/)
  })

  it.each(['repositories', 'snapshots'])('stops waiting for its %s if its disk hangs', async (name) => {
    const { world, server, departures } = await startCluster()
    const { call } = server
    Object.assign(server, {
      call: (...args: Parameters<typeof call>) =>
        args[1] === name ? server.clock.sleep(600 * MINUTE, args[3]) : call(...args),
    })
    const attempt = departures.attempt(defined(world.host('a')), defined(world.host('b')), 'remove', true)
    await world.run(10 * MINUTE)
    expect((await Promise.race([attempt, null]))?.refusal?.message).toMatch(/^muster cannot list .*timed out/)
  })

  it.each([
    ['retained after its claim was deleted', 'c', 'Released', 'Retain', true, 1],
    ['reserved for a claim', 'c', 'Available', 'Delete', true, 1],
    ['being deleted with its claim', 'c', 'Released', 'Delete', true, 0],
    ['never used', 'c', 'Available', 'Retain', false, 0],
    ['on another machine', 'b', 'Released', 'Retain', true, 0],
  ])(
    'names a volume without a claim only if it has data there: one that is %s',
    async (_, machine, phase, policy, hasClaim, count) => {
      const { world, describe } = await startCluster()
      const { metadata, spec } = localVolume('other', machine)
      const claimRef = hasClaim ? spec.claimRef : undefined
      world.kubernetes.put('persistentvolumes', {
        metadata,
        spec: { ...spec, claimRef, persistentVolumeReclaimPolicy: policy },
        status: { phase },
      })
      expect(await describe('c')).toHaveLength(count)
    },
  )
})

it.each([
  ['stops a removal', 'remove', { lastSeen: null, hadNoVolumes: false }, false],
  ['allows a removal if the cluster had no volumes', 'remove', { lastSeen: null, hadNoVolumes: true }, true],
  ['stops a factory reset even then', 'erase', { lastSeen: null, hadNoVolumes: true }, false],
  ['allows `muster reset`', 'reset', { lastSeen: null, hadNoVolumes: false }, true],
  ['stops `muster reset` if volumes were seen', 'reset', { lastSeen: {}, hadNoVolumes: false }, false],
] as const)('a Kubernetes API that does not answer %s', async (_, kind, memory, isAllowed) => {
  const plan = { settings: { distribution: 'k3s' }, datastore: { clusterId: '1' } }
  const context = { settings: () => plan.settings, driver: { plan: () => plan } }
  const volumes = { ...memory, withServer: () => Promise.reject(new Error('no answer')) }
  const data = defined(departingVolumes(context as never, volumes as never).departingData)(
    departureOf('a', kind),
    signal,
  )
  expect(await data.catch(() => null)).toEqual(isAllowed ? [] : null)
})

it.each([
  ['omit a server that is being removed', { kind: 'remove', node: 'a', why: 'removed' }, ['server b']],
  [
    'have a server that is being demoted as an agent',
    { kind: 'remove', node: 'a', why: 'demoted' },
    ['agent a', 'server b'],
  ],
  ['include a server that reboots', { kind: 'reboot', node: 'a' }, ['server a', 'server b']],
])('the machines for volume jobs %s', (_, lock, expected) => {
  const members = [...'ab'].map((id) => ({ id, role: 'server' }))
  expect(
    membersAfterDeparture(members as never, lock as never).map(({ id, role }) => `${role} ${id}`),
  ).toEqual(expected)
})
