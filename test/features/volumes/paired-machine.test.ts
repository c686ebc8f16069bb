/** Checks a machine's side of the lease, on fake timers. sim/standby checks whole clusters. */
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import {
  type Grant,
  grantSchema,
  type Renewal,
  type Tenure,
  tenureSchema,
} from '../../../src/features/volumes/core/pairing.ts'
import { readPairings, writePairings } from '../../../src/features/volumes/kubernetes/pairings.ts'
import type { SyncAnswer, SyncRequest } from '../../../src/features/volumes/standby/calls.ts'
import { Grants } from '../../../src/features/volumes/standby/grants.ts'
import { PairedMachine } from '../../../src/features/volumes/standby/paired-machine.ts'
import { listFile } from '../../../src/features/volumes/standby/stored-list.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import pairingsFixture from '../../fixtures/volume-pairings/pairings.json' with { type: 'json' }
import { CLAIM, viewOf } from './backup-fixtures.ts'
import { idleServer } from './idle-server.ts'
import { PAIRING } from './pairing-fixtures.ts'

const { id } = PAIRING
const PATH = '/storage/till'
const pass = (seconds: number) => vi.advanceTimersByTimeAsync(1_000 * seconds)

function inMemory<Item>(initial: readonly Item[] = []) {
  const list = {
    initial,
    write: async (items: readonly Item[]) => void Object.assign(list, { initial: items }),
  }
  return list
}

it('opens the stored pairings of 0.10.0', async () => {
  const fixtures = join(import.meta.dirname, '../../fixtures/volume-pairings')
  expect(listFile(join(fixtures, 'grants.json'), grantSchema).initial).toEqual([
    { pairing: PAIRING, isCurrent: true, isTaken: true },
  ])
  expect(listFile(join(fixtures, 'tenures.json'), tenureSchema).initial).toEqual([
    { pairing: PAIRING, isForced: true },
  ])

  const { api } = idleServer().server
  await writePairings(api, null, pairingsFixture as never)
  expect((await readPairings(api)).pairings).toEqual([PAIRING])
})

describe('on fake timers', () => {
  beforeEach(() => void vi.useFakeTimers({ fakeNodeBuiltins: true }))
  afterEach(() => void vi.useRealTimers())

  describe('a standby', () => {
    async function startStandby(isCurrent: boolean) {
      const store = inMemory<never>()
      const grants = new Grants(store, SYSTEM_CLOCK)
      await grants.add(PAIRING)
      expect(await grants.renew({ id, isCurrent }, 'd')).toBe(true)
      return { grants, restart: () => new Grants(store, SYSTEM_CLOCK) }
    }

    it('takes over 35 s after its last grant, and then grants nothing, even after a restart', async () => {
      const { grants, restart } = await startStandby(true)
      await pass(34)
      expect(await grants.takeOver(id)).toBe('leased')
      await pass(1)
      expect(await grants.takeOver(id)).toBe('taken')
      expect(await restart().renew({ id, isCurrent: true }, 'd')).toBe(false)
      expect(grants.acceptedPaths(id, 'd')).toBeNull()
    })

    it('waits five minutes after its own start', async () => {
      const grants = (await startStandby(true)).restart()
      await pass(299)
      expect(await grants.takeOver(id)).toBe('leased')
      await pass(1)
      expect(await grants.takeOver(id)).toBe('taken')
    })

    it('refuses to take over with an outdated copy, and still grants leases', async () => {
      const { grants } = await startStandby(false)
      await pass(60)
      expect(await grants.takeOver(id)).toBe('outdated')
      expect(await grants.renew({ id, isCurrent: false }, 'd')).toBe(true)
    })

    it('stores that its copy is outdated after a write that failed although it took effect', async () => {
      const store = inMemory<Grant>([{ pairing: PAIRING, isCurrent: false, isTaken: false }])
      const write = vi.fn(store.write).mockImplementationOnce(async (items) => {
        await store.write(items)
        throw new Error('cannot sync the directory')
      })
      const grants = new Grants({ ...store, write }, SYSTEM_CLOCK)
      await expect(grants.renew({ id, isCurrent: true }, 'd')).rejects.toThrow('cannot sync')
      await grants.renew({ id, isCurrent: false }, 'd')
      expect(store.initial).toMatchObject([{ isCurrent: false }])
    })

    it('promises a restore that the lease has ended, but does not fail over to an outdated copy afterwards', async () => {
      const { grants, restart } = await startStandby(false)
      await grants.renew({ id, isCurrent: false, hasFence: true }, 'd')
      await pass(34)
      expect(await grants.revoke(id, false)).toBe('leased')
      await pass(1)
      expect([await grants.revoke(id, true), grants.acceptedPaths(id, 'd')]).toEqual(['revoked', [PATH]])

      expect(await grants.revoke(id, false)).toBe('revoked')
      expect(await restart().renew({ id, isCurrent: true }, 'd')).toBe(false)
      expect(await restart().takeOver(id)).toBe('outdated')
    })

    it('promises a restore nothing if the primary has not reported a fence', async () => {
      const { grants } = await startStandby(false)
      await pass(60)
      expect(await grants.revoke(id, false)).toBe('unfenced')
    })

    it.each([
      ['from the copy to the end of the lease', { copyAgeMs: 6_000 }, -11_000, 35_000],
      ['empty after a clean shutdown', { isFinal: true }, 0, 0],
    ])('stores the span of lost writes, which is %s', async (_, renewal, from, to) => {
      const { grants, restart } = await startStandby(true)
      const grantedAt = Date.now()
      await grants.renew({ id, isCurrent: true, ...renewal }, 'd')
      await pass(50)
      await grants.takeOver(id)
      expect(restart().lostWrites(id)).toEqual({ from: grantedAt + from, to: grantedAt + to })
    })

    it('still fails over after its own reboot if the primary was lost before', async () => {
      const { grants, restart } = await startStandby(true)
      await pass(10)
      await grants.prepareShutdown()
      const restarted = restart()
      await pass(300)
      expect(await restarted.takeOver(id)).toBe('taken')
    })

    it('accepts renewals and copies only from the primary', async () => {
      const { grants } = await startStandby(true)
      expect(await grants.renew({ id, isCurrent: true }, 'c')).toBe(false)
      expect([grants.acceptedPaths(id, 'c'), grants.acceptedPaths(id, 'd')]).toEqual([null, [PATH]])
    })
  })

  describe('a primary', () => {
    function startPrimary(tenures = inMemory<Tenure>([{ pairing: PAIRING, isForced: false }])) {
      const world = {
        isStandbyUp: true,
        canCopy: true,
        disk: 'works' as 'works' | 'is read-only' | 'hangs',
        fence: 'works' as 'works' | 'hangs',
        answer: null as SyncAnswer | null,
        renewals: [] as boolean[],
        /** When each copy began, in monotonic milliseconds. */
        copies: [] as number[],
        syncs: [] as SyncRequest[],
        events: [] as string[],
        warnings: [] as unknown[],
        /** The monotonic time until which the fence is open, or null if there is no fence. */
        until: null as number | null,
      }
      const machine = new PairedMachine({
        self: 'd',
        clock: SYSTEM_CLOCK,
        log: (level, _event, fields) => void (level === 'warn' && world.warnings.push(fields?.message)),
        machines: () => viewOf('d').machines,
        tenures,
        grants: new Grants(inMemory(), SYSTEM_CLOCK),
        fence: {
          list: () => (world.until === null ? [] : [id]),
          permit: async (_id, _paths, until) => void Object.assign(world, { until }),
          async release() {
            while (world.fence === 'hangs') await SYSTEM_CLOCK.sleep(1_000)
            world.until = null
          },
          async evict(_id, _paths, setAside) {
            if (world.disk === 'is read-only') throw new Error('read-only file system')
            while (world.disk === 'hangs') await SYSTEM_CLOCK.sleep(1_000)
            world.events.push('evict')
            await setAside(PATH, PATH)
          },
        },
        copies: {
          store: { list: async () => [] },
          async send() {
            world.copies.push(SYSTEM_CLOCK.monotonic())
            if (!world.canCopy) throw new Error('the disk is full')
            return { takenAt: SYSTEM_CLOCK.monotonic(), pausedMs: 0 }
          },
        } as never,
        machine: {
          withdraw: async ({ path }) => String(world.events.push(`set ${path} aside`)),
          whileUnused: async () => undefined,
        },
        async renew(_standby: string, { isCurrent }: Renewal) {
          if (!world.isStandbyUp) throw new Error('it does not answer')
          world.renewals.push(isCurrent)
          return true
        },
        findSuccessors: async () => [],
        async sync(request) {
          world.syncs.push(request)
          if (world.answer === null) throw new Error('no quorum')
          return world.answer
        },
      })
      onTestFinished(() => machine.stop())
      return { world, machine, tenures }
    }

    const endedWith = (outdated: SyncAnswer['ended'][number]['outdated']): SyncAnswer => ({
      pairings: [],
      wanted: [],
      ended: [{ id, outdated, isPrimaryAlive: true }],
    })

    it('calls the copy current only once the fence is set, and only for 27 s after the last copy', async () => {
      const { world } = startPrimary()
      await pass(5)
      expect([world.renewals[0], world.renewals.at(-1)]).toEqual([false, true])

      world.canCopy = false
      await pass(21)
      expect(world.renewals.at(-1)).toBe(true)
      await pass(5)
      expect(world.renewals.at(-1)).toBe(false)
    })

    it('pauses the app less and less often while its copies fail', async () => {
      const { world } = startPrimary()
      world.canCopy = false
      await pass(450)
      const gaps = world.copies
        .slice(1)
        .map((at, index) => Math.round((at - (world.copies[index] ?? 0)) / 1_000))
      expect(gaps).toEqual([6, 13, 25, 50, 101, 120, 120])
    })

    it.each([5, 10, 15, 20, 30, 60])(
      'never has three consecutive probes, %i s apart, time out in pauses of 5 s',
      async (periodSeconds) => {
        const { world } = startPrimary()
        await pass(200)
        const [first = 0] = world.copies
        // A probe times out if the pause lasts for another second.
        const timesOut = (at: number): boolean =>
          world.copies.some((start) => start <= at && at <= start + 4_000)

        const offsets = Array.from({ length: 300 }, (_, index) => first + 100 * index)
        const failing = offsets.filter((at) =>
          [0, 1, 2].every((probe) => timesOut(at + 1_000 * periodSeconds * probe)),
        )
        expect(failing).toEqual([])
      },
    )

    it('reports no protection once the standby may have been told that its copy is outdated', async () => {
      const { world, machine } = startPrimary()
      await pass(5)
      world.canCopy = false
      await pass(21)
      world.isStandbyUp = false
      world.canCopy = true
      await pass(6)

      const [report] = await machine.handlers.primaryReports(null, new AbortController().signal)
      expect(report).toMatchObject({ error: null, isProtected: false })
      expect(report?.copyAgeMs).toBeLessThan(2_000)
    })

    it.each(['is read-only', 'hangs'] as const)(
      'ends its other pairings while one volume’s disk %s, and sets that directory aside once afterwards',
      async (disk) => {
        const other = {
          ...PAIRING,
          id: id.replace('aa', 'bb'),
          volumes: [{ claim: 'shop/logs', path: '/logs' }],
        }
        const { world, tenures } = startPrimary(
          inMemory<Tenure>([PAIRING, other].map((pairing) => ({ pairing, isForced: false }))),
        )
        const { ended } = endedWith([{ path: PATH, isOutdated: true, isCreatedOnMount: true }])
        world.disk = disk
        world.answer = {
          ...endedWith([]),
          ended: [...ended, { id: other.id, outdated: [], isPrimaryAlive: true }],
        }
        await pass(10)
        expect(tenures.initial).toMatchObject([{ pairing: { id } }])

        world.disk = 'works'
        await pass(3)
        expect([tenures.initial, world.events]).toEqual([[], ['evict', `set ${PATH} aside`]])
      },
    )

    it('reports why it cannot set an outdated directory aside, and refuses `volume run` for it', async () => {
      const { world, machine, tenures } = startPrimary()
      await pass(5)
      world.isStandbyUp = false
      world.disk = 'is read-only'
      world.answer = endedWith([{ path: PATH, isOutdated: true, isCreatedOnMount: true }])
      await pass(40)

      expect(world.warnings).toEqual(['read-only file system'])
      expect(machine.problems()).toMatchObject([
        {
          message: expect.stringMatching(/set aside.*: read-only file system$/),
          hint: expect.stringContaining('disk'),
        },
      ])
      await expect(machine.force(CLAIM)).rejects.toThrow('has moved to another machine')
      expect(world.until).not.toBeNull()
      expect(tenures.initial).toMatchObject([{ isForced: false }])
    })

    it('refuses `volume run` if the volume has moved while the pairing is still being ended', async () => {
      const { world, machine } = startPrimary()
      await pass(5)
      world.isStandbyUp = false
      world.fence = 'hangs'
      world.answer = endedWith([])
      await pass(40)

      world.answer = endedWith([{ path: PATH, isOutdated: true, isCreatedOnMount: true }])
      await pass(5)
      world.fence = 'works'
      await expect(machine.force(CLAIM)).rejects.toThrow('has moved to another machine')
    })

    it('needs no server while its standby answers', async () => {
      const { world, machine } = startPrimary()
      await pass(300)
      expect(world.until).toBeGreaterThan(SYSTEM_CLOCK.monotonic() + 25_000)
      expect(world.syncs.flatMap(({ ending }) => ending)).toEqual([])
      expect(machine.problems()).toEqual([])
    })

    it('stays fenced without a standby and a quorum, and removes the fence once the pairing has ended', async () => {
      const { world, machine, tenures } = startPrimary()
      await pass(5)
      world.isStandbyUp = false
      await pass(31)
      expect(world.until).toBeLessThan(SYSTEM_CLOCK.monotonic())
      expect(world.syncs.at(-1)?.ending).toEqual([id])
      expect(machine.problems()).toMatchObject([{ code: `volume.fenced.${CLAIM}` }])

      world.answer = endedWith([])
      await pass(3)
      expect([world.until, world.events, tenures.initial, machine.problems()]).toEqual([null, [], [], []])
    })

    it('runs without a lease after `volume run`, also after a restart, until it learns of a failover', async () => {
      const first = startPrimary()
      await pass(5)
      expect([await first.machine.force('shop/other'), await first.machine.force(CLAIM)]).toEqual([
        false,
        true,
      ])
      first.machine.stop()

      const { world } = startPrimary(first.tenures)
      await pass(60)
      expect([first.world.until, world.until, world.renewals.includes(true)]).toEqual([null, null, false])

      world.answer = endedWith([{ path: PATH, isOutdated: true, isCreatedOnMount: true }])
      await pass(3)
      expect(world.events).toEqual(['evict', `set ${PATH} aside`])
    })
  })
})
