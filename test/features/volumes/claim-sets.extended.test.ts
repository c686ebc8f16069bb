/** Runs the real jobs on a pod with two claims, in the simulated world of sim/volumes. */
import { describe, expect, it } from 'vitest'
import { randomFrom } from '../../../sim/engine/random.ts'
import { SimulatedServer } from '../../../sim/volumes/server.ts'
import { LOG_CLAIM, LOG_PATH, SetScenario, SetWorld } from '../../../sim/volumes/set-scenario.ts'
import { addressOf, CLAIM, Host, MINUTE, type StoredSnapshot } from '../../../sim/volumes/world.ts'
import { submitVolumeRequest } from '../../../src/features/volumes/backup-server/submit-request.ts'
import { type CallMachine, OlderReleaseError } from '../../../src/features/volumes/calls.ts'
import { requestSchema, type VolumeRequest } from '../../../src/features/volumes/core/listing.ts'
import { readClaimSet } from '../../../src/features/volumes/kubernetes/claim-sets.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { defined } from '../../defined.ts'

/** Forms a cluster of the servers a, b and c and the agent d, and waits for the first scheduled backup. */
async function startCluster({ logOn = 'd', logAnnotations = {} } = {}) {
  const world = new SetWorld(randomFrom(1, 'sets'))
  const servers = new Map<Host, SimulatedServer>()
  const host = (name: string): Host => defined(world.host(name))
  world.everyMs = 60 * MINUTE
  world.hosts = [...'abcd'].map((name, i) => new Host(name, i < 3))
  for (const own of world.hosts.slice(0, 3)) servers.set(own, new SimulatedServer(world, own, servers))
  world.installSet(host('d'), host(logOn))
  world.kubernetes.handle('PATCH', '/api/v1/persistentvolumeclaims/log', {
    metadata: { annotations: logAnnotations },
  })
  world.every(1_000, () => world.runApp())
  await world.run(2 * MINUTE)
  const { server } = defined(servers.get(host('b')))

  async function during<T>(work: Promise<T>, ms = 2 * MINUTE): Promise<T> {
    work.catch(() => undefined)
    await world.run(ms)
    return await (world.violation === null ? work : Promise.reject(new Error(world.violation)))
  }

  return {
    world,
    host,
    server,
    servers,
    during,
    submit: (request: Partial<VolumeRequest>, ms?: number) =>
      during(
        submitVolumeRequest(
          server,
          requestSchema.parse({ claim: CLAIM, ...request }),
          new AbortController().signal,
        ),
        ms,
      ),
    machines: () => [world.boundTo?.name, world.logBoundTo?.name],
    changeBackups(claim: string, change: (snapshots: StoredSnapshot[]) => StoredSnapshot[]): void {
      for (const address of ['a', 'b', 'c', 'bucket'].map((place) => addressOf(place, claim))) {
        const snapshots = world.repositories.get(address)
        if (snapshots !== undefined) world.repositories.set(address, change(snapshots))
      }
    },
  }
}

describe('the claims of a pod', () => {
  it('are backed up at one moment, by the schedule and on request', async () => {
    const { world, submit } = await startCluster()
    expect((await submit({ kind: 'save' })).others).toMatchObject([{ claim: LOG_CLAIM }])

    const moments = [...Map.groupBy(world.snapshots, ({ moment }) => moment).values()]
    expect(moments.map((snapshots) => snapshots.length)).toEqual([2, 2])
    for (const [first, second] of moments) expect(first?.data).toEqual(second?.data)
  })

  it('stay a set once their app is deleted', async () => {
    const { world, server, during } = await startCluster()
    Object.assign(world, { runApp: () => undefined })
    for (const key of ['pods/till', 'deployments/till']) world.kubernetes.objects.delete(key)

    const { volumes } = await during(readInventory(server.api), 1_000)
    expect(await during(readClaimSet(server.api, defined(volumes[0]), volumes), 1_000)).toHaveLength(2)
  })

  it.for([true, false])('move together (rsync: %s)', async (hasRsync) => {
    const { world, submit, machines } = await startCluster()
    world.hasRsync = hasRsync
    const { others } = await submit({ kind: 'move', to: 'c' }, 3 * MINUTE)
    expect(others).toEqual([{ claim: LOG_CLAIM, from: 'd', to: 'c', backup: null }])
    expect([...machines(), world.podHost?.name]).toEqual(['c', 'c', 'c'])
    expect(world.record?.outcome?.message).toContain('the volumes shop/log, shop/till are on c')
  })

  it.for([CLAIM, LOG_CLAIM])('are reunited by a move of %s', async (claim) => {
    const { world, submit, machines } = await startCluster({ logOn: 'c' })
    await submit({ kind: 'move', claim, to: 'c' })
    expect([...machines(), world.podHost?.name]).toEqual(['c', 'c', 'c'])
  })

  it('stay where they are if either claim’s job is cancelled', async () => {
    const { world, submit, machines } = await startCluster()
    await submit({ kind: 'move', to: 'c' }, 3_000)
    expect((await submit({ kind: 'cancel' })).others).toMatchObject([{ claim: LOG_CLAIM }])
    expect(machines()).toEqual(['d', 'd'])
    expect([world.record?.outcome?.ok, world.logRecord?.outcome?.ok]).toEqual([false, false])
  })

  it('are moved by this server if their backup server would move each on its own', async () => {
    const { world, server, submit, machines } = await startCluster()
    const { call } = server
    const callOlder: CallMachine = (to, name, ...rest) =>
      name === 'expectSet' && to.name !== 'b'
        ? Promise.reject(new OlderReleaseError(to.name))
        : call(to, name, ...rest)
    Object.assign(server, { call: callOlder })

    await submit({ kind: 'move', to: 'c' }, 3_000)
    expect([world.record?.keeper, world.record?.order?.by]).toEqual(['a', 'b'])
    await world.run(2 * MINUTE)
    expect(machines()).toEqual(['c', 'c'])
  })

  it.for(['swap', 'bind'])(
    'both arrive if their server dies when only one record has the step %s',
    async (step) => {
      const { world, host, servers, submit, machines } = await startCluster()
      const put = world.kubernetes.put.bind(world.kubernetes)
      world.kubernetes.put = (plural, object) => {
        const stored = put(plural, object)
        const order = world.logRecord?.order
        if (order?.step === step && order.by === 'a' && servers.delete(host('a')))
          Object.assign(host('a'), { isUp: false, boot: 1 })
        return stored
      }

      await submit({ kind: 'move', to: 'c' }, 3 * MINUTE)
      expect([host('a').isUp, ...machines(), world.podHost?.name]).toEqual([false, 'c', 'c', 'c'])
    },
  )
})

describe('a restore of a pod’s claims', () => {
  it('passes over a backup that the other claim lacks, unless it is asked for', async () => {
    const { world, submit, changeBackups } = await startCluster()
    const older = defined(world.record?.backup).at
    await submit({ kind: 'save' })
    const newer = defined(world.record?.backup).at
    changeBackups(LOG_CLAIM, (snapshots) => snapshots.filter(({ at }) => at !== newer))

    const exact = await submit({ kind: 'restore', at: newer, dryRun: true })
    expect([exact.backup?.at, exact.others?.[0]?.backup?.at]).toEqual([newer, older])
    expect(exact.warnings.join()).toContain('made separately')

    const { backup, others, warnings } = await submit({ kind: 'restore' })
    expect([backup?.at, others?.[0]?.backup?.at]).toEqual([older, older])
    expect(warnings.join()).toContain('no usable backup to match')
    expect(world.record?.outcome?.ok).toBe(true)
  })

  it('warns that backups without a moment were made separately, even if their times are equal', async () => {
    const { world, submit, changeBackups } = await startCluster()
    for (const claim of [CLAIM, LOG_CLAIM])
      changeBackups(claim, (snapshots) => snapshots.map(({ moment: _, ...snapshot }) => snapshot))

    const { id, warnings } = await submit({ kind: 'restore' })
    expect(warnings).toEqual([expect.stringContaining('these backups were made separately')])
    expect(world.record?.outcome).toMatchObject({ id, ok: true })
  })

  it('gets a backup that only another server has', async () => {
    const { world, submit } = await startCluster()
    for (const address of ['a', 'bucket']) world.repositories.delete(addressOf(address, LOG_CLAIM))

    const { backup, others } = await submit({ kind: 'restore' })
    expect(backup?.server).not.toBe(others?.[0]?.backup?.server)
    expect(world.record?.outcome?.ok).toBe(true)
  })

  it.for([
    ['takes along a claim without backups', true, 'c', 'keeps its current data'],
    ['leaves behind such a claim if its machine is lost', false, 'd', 'its data on d is not available'],
  ] as const)('%s', async ([, isUp, logMachine, warning]) => {
    const { world, host, submit, machines } = await startCluster({
      logAnnotations: { 'muster.dev/backup': 'none' },
    })
    Object.assign(world, { runApp: () => undefined })
    host('d').isUp = isUp

    expect((await submit({ kind: 'restore', to: 'c' })).warnings.join()).toContain(warning)
    expect(machines()).toEqual(['c', logMachine])
  })

  it('keeps the app stopped while only one claim is restored, and then completes', async () => {
    const { world, host, submit } = await startCluster()
    host('d').stuckPaths.add(world.path)
    await submit({ kind: 'restore' })
    expect(world.podHost).toBeUndefined()
    expect(world.record?.outcome?.message).toContain('the app stays stopped: the directory cannot be renamed')
    await expect(submit({ kind: 'cancel' })).rejects.toThrow('too late')

    host('d').stuckPaths.clear()
    await world.run(MINUTE)
    expect([world.violation, world.podHost?.name, world.record?.outcome?.ok]).toEqual([null, 'd', true])
  })

  it('is undone if its first swap fails', async () => {
    const { world, host, submit } = await startCluster()
    host('d').stuckPaths.add(LOG_PATH)
    await submit({ kind: 'restore' })
    expect([world.podHost?.name, world.record?.order, world.record?.outcome?.ok]).toEqual(['d', null, false])
  })

  it('from a directory is refused while the app has pods', async () => {
    const { submit, host, world } = await startCluster()
    await submit({ kind: 'move', to: 'c' })
    host('d').directories.set(world.path, { writtenAt: 0, bytes: 1 })
    await expect(submit({ kind: 'restore', from: { machine: 'd', path: world.path } })).rejects.toThrow(
      '--from restores only shop/till',
    )
  })
})

describe('a PodDisruptionBudget', () => {
  const BUDGET = {
    metadata: { name: 'till', namespace: 'shop' },
    spec: { selector: {} },
    status: { disruptionsAllowed: 0 },
  }

  it.for([
    { kind: 'move', dryRun: true },
    { kind: 'move', dryRun: false },
    { kind: 'restore', dryRun: false },
  ] as const)('refuses %o before anything changes', async (request) => {
    const { world, submit } = await startCluster()
    world.kubernetes.put('poddisruptionbudgets', BUDGET)
    await expect(submit(request)).rejects.toThrow(
      'the PodDisruptionBudget shop/till does not allow muster to stop till',
    )
    expect([world.record?.outcome, world.podHost?.name]).toEqual([null, 'd'])
  })

  it('ends a move if it becomes exhausted during the copy', async () => {
    const { world, submit, machines } = await startCluster()
    await submit({ kind: 'move', to: 'c' }, 3_000)
    world.kubernetes.put('poddisruptionbudgets', BUDGET)
    await world.run(2 * MINUTE)
    expect(world.record?.outcome?.message).toContain('the PodDisruptionBudget shop/till')
    expect(machines()).toEqual(['d', 'd'])
  })

  it('must allow all pods of the claims to stop at once', async () => {
    const { world, submit } = await startCluster()
    const pod = defined(world.kubernetes.objects.get('pods/till'))
    const status = { conditions: [{ type: 'Ready', status: 'True' }] }
    for (const name of ['till', 'twin'])
      world.kubernetes.put('pods', { ...pod, metadata: { ...pod.metadata, name }, status })
    world.kubernetes.put('poddisruptionbudgets', { ...BUDGET, status: { disruptionsAllowed: 1 } })
    await expect(submit({ kind: 'move' })).rejects.toThrow('to stop till, twin')
  })

  it('does not protect a pod on a lost machine', async () => {
    const { world, host, submit, machines } = await startCluster()
    world.kubernetes.put('poddisruptionbudgets', BUDGET)
    host('d').isUp = false
    await submit({ kind: 'restore', to: 'c' })
    expect(machines()).toEqual(['c', 'c'])
  })
})

it.for([1, 2, 3])('faults never split a simulated set or mix its moments (seed %d)', async (seed) => {
  expect(await new SetScenario(seed).run()).toBeNull()
})
