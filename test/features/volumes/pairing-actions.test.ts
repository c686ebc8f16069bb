import { describe, expect, it } from 'vitest'
import { standbyRisks } from '../../../src/core/status/apps/standbys.ts'
import type { Pairing } from '../../../src/features/volumes/core/pairing.ts'
import {
  isLost,
  leavingClaims,
  nextPairingActions,
} from '../../../src/features/volumes/core/pairing-actions.ts'
import { standbyProblems, standbyStatuses } from '../../../src/features/volumes/core/standby-status.ts'
import { CLAIM, viewOf } from './backup-fixtures.ts'
import { orderOf } from './idle-server.ts'
import { annotated, factsOf, PAIRING, podOf } from './pairing-fixtures.ts'

type Changes = Parameters<typeof factsOf>[0]

const decide = (changes: Changes) =>
  nextPairingActions(factsOf(changes))
    .map((action) => (action.kind === 'pair' ? `pair with ${action.pairing.standby.name}` : action.kind))
    .join()

const OBSTACLE = { obstacle: { message: 'the pod sets nodeName', hint: 'remove nodeName' } }
const EVICTED = { isCordoned: true, hasRunningPod: false }
const FULL = { room: { backup: -1, restore: 1e9 } }
function withServers(names: string, unreachable = '') {
  const view = viewOf('a', {}, unreachable)
  return {
    ...view,
    machines: view.machines.map((each) => ({ ...each, isServer: names.includes(each.name) })),
  }
}
const reportOf = (changes: object) =>
  new Map([[PAIRING.id, { id: PAIRING.id, copyAgeMs: null, isProtected: false, error: null, ...changes }]])
const moving = (move: Pairing['move']) => [{ ...PAIRING, move }]

const LOGS = { ...annotated('d'), name: 'pvc-2', claim: 'shop/logs', path: '/storage/logs' }
/** A pod with two claims, of which shop/till has already moved to the standby. */
const halfMoved = (move: Pairing['move']) => ({
  pairings: [{ ...PAIRING, move, volumes: [...PAIRING.volumes, { claim: LOGS.claim, path: LOGS.path }] }],
  volumes: [annotated('b'), LOGS],
})

describe('a claim without a standby', () => {
  it.each<[string, Changes, string]>([
    ['gets the best candidate', {}, 'pair with b'],
    ['skips an unreachable candidate', { unreachable: 'b' }, 'pair with c'],
    ['prefers its former machine', { volumes: [annotated('d', { cameFrom: 'c' })] }, 'pair with c'],
    ['waits for its own machine', { unreachable: 'd' }, ''],
    ['waits for a running restore', { volumes: [annotated('d', { order: orderOf() })] }, ''],
    ['waits for its restore after a disaster', { volumes: [annotated('d', { cluster: 'lost' })] }, ''],
    ['gets none if its pod cannot move', { group: OBSTACLE }, ''],
    ['gets none if the quorum would not survive its machine', { view: withServers('d') }, ''],
    [
      'gets one for a drain, even then',
      { view: withServers('d'), group: { isCordoned: true } },
      'pair with b',
    ],
    ['prefers a machine that is not the only server', { view: withServers('b') }, 'pair with c'],
    ['gets none if failover is disabled', { failoverAfterMs: 0 }, ''],
    [
      'skips a machine on which another volume has the same path',
      {
        volumes: [annotated('d'), { ...LOGS, machine: 'b', path: '/storage/till' }],
        group: { volumes: [annotated('d')] },
      },
      'pair with c',
    ],
  ])('%s', (_, changes, expected) => {
    expect(decide({ pairings: [], ...changes })).toBe(expected)
  })
})

describe('two apps that fit on a machine only alone', () => {
  const volumes = [annotated('d'), LOGS]
  const pods = volumes.map(({ claim }) => podOf([claim], { requests: { memory: 3 } }))
  const groups = volumes.flatMap((volume) => factsOf({ volumes: [volume] }).groups)
  const second = { ...PAIRING, id: 'second', volumes: [{ claim: LOGS.claim, path: LOGS.path }] }

  it('get different standbys in one pass', () => {
    expect(decide({ volumes, pods, groups, pairings: [] })).toBe('pair with b,pair with c')
  })

  it('do not both fail over to a standby that they share', () => {
    const actions = nextPairingActions(
      factsOf({ volumes, pods, groups, pairings: [PAIRING, second], unreachable: 'd' }),
    )

    expect(actions).toMatchObject([{ kind: 'failover', pairing: PAIRING }])
  })
})

describe('a pairing', () => {
  it.each<[string, Changes, string]>([
    ['stays while all is well', {}, ''],
    ['fails over once its primary is lost', { unreachable: 'd' }, 'failover'],
    ['waits while its primary is only briefly unreachable', { unreachable: 'd', lost: new Set() }, ''],
    ['keeps the last copy if the pod cannot run on the standby', { unreachable: 'd', cordoned: 'ab' }, ''],
    ['does not fail over to an unreachable standby', { unreachable: 'bd' }, ''],
    [
      'does not fail over during a restore',
      { unreachable: 'd', volumes: [annotated('d', { order: orderOf() })] },
      '',
    ],
    ['does not fail over after a datastore restore', { unreachable: 'd', epoch: 2 }, 'end'],
    ['is left alone by a leader with an older plan', { unreachable: 'd', epoch: 0 }, ''],
    [
      'ends when its outdated copy is given up',
      { unreachable: 'd', abandoned: new Set([PAIRING.id]) },
      'end',
    ],
    ['ends when the annotation is removed', { groups: [] }, 'end'],
    ['ends when the pod gets another claim', { volumes: [annotated('d'), LOGS] }, 'end'],
    ['ends when its volume has moved', { volumes: [annotated('b')] }, 'end'],
    ['ends when a restore begins', { volumes: [annotated('d', { order: orderOf() })] }, 'end'],
    ['ends when another machine is a better standby', { cordoned: 'ab' }, 'end'],
    ['ends when its standby is unusable, even without a better one', { cordoned: 'abc' }, 'end'],
    ['ends when its pod could not start elsewhere', { group: OBSTACLE }, 'end'],
    ['ends when the quorum would not survive the primary', { view: withServers('bd') }, 'end'],
    ['stays while another server is only unreachable', { view: withServers('bcd', 'c') }, ''],
    ['stays while its standby does not report its disks', { disks: { b: null } }, ''],
    ['does not fail over to a standby whose disks are unknown', { unreachable: 'd', disks: { b: null } }, ''],
    [
      'ends for a drain if only another machine reports its disks',
      { group: EVICTED, disks: { b: null } },
      'end',
    ],
    [
      'fails over to a full standby that has a current copy',
      { unreachable: 'd', disks: { b: FULL } },
      'failover',
    ],
    [
      'ends when its standby is too full for updates',
      { disks: { b: FULL }, reports: reportOf({ error: 'full' }) },
      'end',
    ],
    ['ends when the primary returns before its failover', { pairings: moving('failover') }, 'end'],
    ['leaves a running pod to the drain’s evictions', { draining: 'd', group: { isCordoned: true } }, ''],
    ['hands over once its pod is evicted', { group: EVICTED }, 'handover'],
    ['hands over only with a current copy', { group: EVICTED, reports: reportOf({}) }, ''],
    [
      'hands a stopped app over for a drain',
      { draining: 'd', group: { ...EVICTED, hasPods: false } },
      'handover',
    ],
    ['keeps a stopped app after `kubectl cordon`', { group: { ...EVICTED, hasPods: false } }, ''],
    ['stays after `kubectl cordon`', { group: { isCordoned: true } }, ''],
    [
      'fails over if the primary is lost before its handover',
      { pairings: moving('handover'), unreachable: 'd' },
      'failover',
    ],
    ['completes a failover of two claims, even if the primary returns', halfMoved('failover'), 'failover'],
    ['never completes a handover with an older copy', { ...halfMoved('handover'), unreachable: 'd' }, 'end'],
  ])('%s', (_, changes, expected) => {
    expect(decide(changes)).toBe(expected)
  })
})

it('waits longer for a machine that holds the disruption lock, and obeys failover_after', () => {
  expect([isLost(14_000, 6_000, false), isLost(15_000, 6_000, false)]).toEqual([false, true])
  expect([isLost(599_000, 6_000, true), isLost(600_000, 6_000, true)]).toEqual([false, true])
  expect(isLost(59_000, 60_000, false)).toBe(false)
})

it('makes a drain wait only for claims that have somewhere to go', () => {
  expect(leavingClaims('d', factsOf({ pairings: [] }))).toEqual([CLAIM])
  expect(leavingClaims('d', factsOf({ pairings: moving('handover'), volumes: [annotated('b')] }))).toEqual([
    CLAIM,
  ])
  expect(leavingClaims('d', factsOf({ reports: reportOf({}) }))).toEqual([CLAIM])
  expect(leavingClaims('d', factsOf({ group: EVICTED }))).toEqual([CLAIM])
  expect(leavingClaims('d', factsOf())).toEqual([])
  expect(leavingClaims('d', factsOf({ group: OBSTACLE }))).toEqual([])
  expect(leavingClaims('d', factsOf({ unreachable: 'bc' }))).toEqual([])
  expect(leavingClaims('c', factsOf())).toEqual([])
})

describe('the status', () => {
  const problemsOf = (changes: Changes, refusals = new Map<string, string>()) => {
    const facts = factsOf(changes)
    return standbyProblems(facts, facts.lost, refusals)
  }

  it('shows the standby and the age of its copy', () => {
    expect(standbyStatuses(factsOf())).toEqual([{ claim: CLAIM, standby: 'b', copyAgeMs: 4_000, risk: null }])
    expect(problemsOf({})).toEqual([])
  })

  it.each<[string, Changes, boolean]>([
    ['it has no standby yet', { pairings: [] }, false],
    ['the copy on b is not complete yet', { reports: reportOf({}) }, false],
    ['d has not reported the state of the copy', { reports: new Map() }, false],
    ['it is being moved to b', { pairings: moving('handover') }, false],
    ['the copy on b is 40 s old', { reports: reportOf({ copyAgeMs: 40_000 }) }, true],
    ['the copy on b cannot be updated: no space', { reports: reportOf({ error: 'no space' }) }, true],
    ['the pod sets nodeName', { group: OBSTACLE }, true],
    ['failover is disabled', { failoverAfterMs: 0 }, true],
    [
      'no other machine can take the volume: a is cordoned, b is unreachable, c is cordoned',
      { cordoned: 'ac', unreachable: 'b' },
      true,
    ],
    ['its standby b is cordoned', { cordoned: 'ab' }, false],
    [
      'without a, too few servers would be left for a failover',
      { volumes: [annotated('a')], unreachable: 'c' },
      true,
    ],
  ])('lists the claim as at risk because %s', (risk, changes, isProblem) => {
    expect(standbyStatuses(factsOf(changes))).toMatchObject([{ risk }])
    expect(problemsOf(changes).map(({ code }) => code)).toEqual(
      isProblem ? [`volume.no-failover.${CLAIM}`] : [],
    )
  })

  it.each<[string, Changes]>([
    ['it has no standby with a current copy', { pairings: [] }],
    ['its standby b is unreachable too', { unreachable: 'bd' }],
    ['b is cordoned', { cordoned: 'ab' }],
    ['the pod sets nodeName', { group: OBSTACLE }],
  ])('reports a claim whose machine is lost as stranded because %s', (reason, changes) => {
    expect(problemsOf({ unreachable: 'd', ...changes })).toMatchObject([
      { code: `volume.stranded.${CLAIM}`, message: expect.stringContaining(reason) },
    ])
  })

  it.each<[string, Changes]>([
    [
      'shop/till is waiting to fail over to b, if d stays unreachable and the copy is current',
      { unreachable: 'd' },
    ],
    ['shop/till is failing over to b', { unreachable: 'd', pairings: moving('failover') }],
    ['shop/till is moving to b', { pairings: moving('handover') }],
    ['shop/till would not fail over now: d is unreachable', { unreachable: 'bd' }],
  ])('says "%s"', (line, changes) => {
    expect(standbyRisks(standbyStatuses(factsOf(changes)))).toEqual([line])
  })

  it('reports a claim as stranded only once its standby has refused the failover', () => {
    expect(problemsOf({ unreachable: 'd' })).toEqual([])
    expect(problemsOf({ unreachable: 'd' }, new Map([[PAIRING.id, 'outdated']]))).toHaveLength(1)
  })
})
