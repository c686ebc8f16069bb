import { describe, expect, it } from 'vitest'
import {
  departureWarnings,
  diskProblems,
  lockOutRefusal,
} from '../../../src/features/disk-encryption/core/lock-out.ts'
import {
  type Binding,
  type ClusterView,
  desiredUnlockServers,
  mustDeleteTangKey,
  planHeaderUpdate,
} from '../../../src/features/disk-encryption/core/unlock-servers.ts'

const TANG = { id: 'http://router', name: 'http://router' }
const member = (id: string, more = {}) => ({
  id,
  name: id,
  isServer: true,
  isAlive: true,
  isUnencrypted: false,
  rttMs: 1,
  ...more,
})
const around = (more: Partial<ClusterView> = {}): ClusterView => ({
  self: 'a',
  otherMembers: [member('b'), member('c')],
  departedMembers: [],
  tang: [],
  ...more,
})
const bound = (slot: number, id: string, owner = 'a'): Binding => ({
  slot,
  keeper: { id, name: id },
  owner,
  key: `${slot}`,
})
const [B, C, ROUTER] = [bound(8, 'b'), bound(9, 'c'), bound(10, TANG.id)]
const left = (id: string, why: 'revoked' | 'removed' | 'dead') => ({ departedMembers: [{ id, why }] })

describe('an encrypted disk', () => {
  it('uses the cluster’s servers and up to three reachable agents as its unlock servers', () => {
    const agents = [{ isUnencrypted: true }, { isAlive: false }, {}, {}, {}, {}].map((more, rttMs) =>
      member(`${rttMs}`, { isServer: false, rttMs, ...more }),
    )
    const wanted = desiredUnlockServers(around({ otherMembers: [...agents, member('b')] }), [bound(8, '5')])
    expect(wanted.map(({ id }) => id)).toEqual(['b', '5', '2', '3'])
  })

  it('uses only the configured Tang server as its unlock server, and uses none once the disk’s machine is revoked', () => {
    expect(desiredUnlockServers(around({ tang: [TANG] }), [B])).toEqual([TANG])
    expect(desiredUnlockServers(around({ tang: [TANG], ...left('a', 'revoked') }), [])).toEqual([])
  })

  it('keeps its plain-text key until a test unlock has succeeded through an unlock server that is still a cluster member', () => {
    const header = { bindings: [B], hasClearKey: true }
    expect(planHeaderUpdate(around(), header, []).hasClearKey).toBe(true)
    expect(planHeaderUpdate(around(left('b', 'removed')), header, [B]).hasClearKey).toBe(true)
    expect(planHeaderUpdate(around(), header, [B]).hasClearKey).toBe(false)
  })

  const OLD = bound(11, 'c', 'former self')
  it.each<[string, Partial<ClusterView>, Binding[], Binding[], Binding[], boolean]>([
    [
      'keeps its LUKS key slots unchanged while all unlock servers are unreachable',
      {},
      [B, C],
      [],
      [],
      false,
    ],
    ['keeps the LUKS key slot of an unreachable unlock server', {}, [B, C], [B], [], false],
    [
      'keeps its LUKS key slots unchanged while its machine is in no cluster',
      { otherMembers: [] },
      [OLD],
      [],
      [],
      false,
    ],
    ['drops a LUKS key slot created before its machine got a new identity', {}, [OLD, B], [B], [OLD], false],
    [
      'stops using a revoked unlock server, even if its only other unlock server is unreachable',
      left('c', 'revoked'),
      [B, C],
      [],
      [C],
      false,
    ],
    ['gets a plain-text key if its last unlock server is revoked', left('b', 'revoked'), [B], [], [B], true],
    [
      'stops using all unlock servers when the disk’s machine is revoked',
      left('a', 'revoked'),
      [B, C],
      [B],
      [B, C],
      false,
    ],
    ['gets no plain-text key if its machine has left the cluster', left('a', 'removed'), [], [], [], false],
    [
      'keeps using members as unlock servers until the configured Tang server works',
      { tang: [TANG] },
      [B],
      [],
      [],
      false,
    ],
    [
      'stops using members as unlock servers once a configured Tang server works',
      { tang: [TANG] },
      [B, ROUTER],
      [ROUTER],
      [B],
      false,
    ],
    [
      'loses the LUKS key slot for an unlock server’s old key once the new key works',
      {},
      [B, bound(12, 'b')],
      [bound(12, 'b')],
      [B],
      false,
    ],
  ])('%s', (_, more, bindings, best, drop, hasClearKey) => {
    expect(planHeaderUpdate(around(more), { bindings, hasClearKey: false }, best)).toEqual({
      bindingsToRemove: drop,
      hasClearKey,
    })
  })
})

it('an unlock server deletes the key for another machine’s disk if that machine is revoked, or if the unlock server is removed from the cluster', () => {
  const cases = [
    left('b', 'revoked'),
    left('a', 'removed'),
    left('b', 'removed'),
    left('b', 'dead'),
    left('a', 'dead'),
    {},
  ]
  expect(cases.map((more) => mustDeleteTangKey(around(more), 'b'))).toEqual([
    true,
    true,
    false,
    false,
    false,
    false,
  ])
})

const report = (opens: Record<string, boolean>, hasClearKey = false) => ({
  hasClearKey,
  takesRecoveryKey: true,
  fault: null,
  keepers: Object.entries(opens).map(([id, opens]) => ({ id, name: id, opens })),
})

it.each([
  ['disk.unprotected if the disk has a plain-text key', report({}, true), ['disk.unprotected.a']],
  ['disk.locked-out if all unlock servers fail', report({ b: false, c: false }), ['disk.locked-out.a']],
  [
    'disk.keeper-fails if one of two unlock servers is reachable but cannot unlock the disk',
    report({ b: false, c: true }),
    ['disk.keeper-fails.a'],
  ],
  ['no problem if one unlock server works and the other is unreachable', report({ b: true, c: false }), []],
])('for an encrypted disk, the status reports %s', (_, given, codes) => {
  expect(diskProblems('a', given, new Set('b')).map(({ code }) => code)).toEqual(codes)
})

it.each([
  [
    'is allowed if a third machine also unlocks that disk',
    report({ b: true, c: true }),
    ['a'],
    ['a'],
    'allowed',
  ],
  [
    'is refused if the only other unlock server has just become unreachable',
    report({ b: true, c: true }),
    ['a'],
    null,
    'vetoed',
  ],
  [
    'is refused if the only other unlock server fails to unlock that disk',
    report({ b: true, c: false }),
    ['a'],
    ['a'],
    'vetoed',
  ],
  ['is refused if A is off and only B has a key for A’s disk', null, ['a'], [], 'vetoed'],
  ['is refused if A is off and therefore cannot test its other unlock server', null, ['a'], ['a'], 'unknown'],
  ['is allowed if machine B is already unreachable', report({ b: true }), null, [], 'allowed'],
  [
    'is refused while the only other way to unlock the disk is a temporary plain-text key',
    report({ b: true }, true),
    ['a'],
    [],
    'unknown',
  ],
  [
    'is refused if A has no other unlock server, even while A cannot reach B',
    report({ b: false }),
    ['a'],
    [],
    'unknown',
  ],
])(
  'if machine B is an unlock server for machine A’s disk, removing B %s',
  (_, ofA, keptByB, keptByC, verdict) => {
    const refusal = lockOutRefusal({ id: 'b', name: 'b', report: null, keeps: keptByB }, [
      { id: 'a', name: 'a', report: ofA, keeps: ofA && [] },
      { id: 'c', name: 'c', report: null, keeps: keptByC },
    ])
    expect((refusal && (refusal.isUnknown ? 'unknown' : 'vetoed')) ?? 'allowed').toBe(verdict)
  },
)

it.each([
  ['warns', 'B is A’s only unlock server', report({ b: true }), 'disk of a UNPROTECTED'],
  ['warns', 'B is A’s only unlock server and is down', report({ b: false }), 'disk of a UNPROTECTED'],
  [
    'warns',
    'A’s only other unlock server is a failing Tang server',
    report({ b: true, [TANG.id]: false }),
    'disk of a UNPROTECTED',
  ],
  ['does not warn', 'A has a second unlock server that is merely down', report({ b: true, c: false }), null],
  ['does not warn', 'A’s only unlock server is a Tang server', report({ [TANG.id]: false }), null],
  ['warns', 'A’s unlock servers are unknown', 'unknown', 'disk of a could not be checked'],
] as const)(
  'when machine B is removed, muster %s that machine A’s encrypted disk may become unprotected if %s',
  (_outcome, _servers, disk, warning) => {
    const remaining = [
      { id: 'a', name: 'a', disk },
      { id: 'c', name: 'c', disk: report({ a: true }) },
    ]
    expect(departureWarnings(remaining, 'unencrypted')).toEqual(
      warning === null ? [] : [expect.stringContaining(warning)],
    )
  },
)

it('removing a machine gives no disk-unlock warning about unreachable machines in a cluster without encryption', () => {
  expect(departureWarnings([{ id: 'a', name: 'a', disk: 'unknown' }], 'unencrypted')).toEqual([])
})
