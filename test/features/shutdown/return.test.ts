import { expect, test } from 'vitest'
import type { ShutdownRecord } from '../../../src/core/shutdown/request.ts'
import type { StatusDocument, StatusNode } from '../../../src/core/status/status.ts'
import {
  APPS_START_TIMEOUT_MS,
  areAllBack,
  mayStartApps,
  shutdownProblems,
} from '../../../src/features/shutdown/core/return.ts'
import { formed, statusIn } from '../../core/harness.ts'
import { SHUTTING_DOWN } from '../../core/shutdown/fixtures.ts'

const world = await formed({ count: 1 })
const status = statusIn(world, world.actor(0))
const BACK: ShutdownRecord = { ...SHUTTING_DOWN, phase: 'returning' }

/** Returns a status with machine `a`, which the shutdown powered off, and machine `b`, which was already off. */
const statusWith = (a: Partial<StatusNode> = {}): StatusDocument => ({
  ...status,
  nodes: status.nodes.flatMap((node) => [
    { ...node, id: 'a', name: 'a', alive: true, stage: 'ready', ...a },
    { ...node, id: 'b', name: 'b', alive: false },
  ]),
})

test('a cluster counts as fully restarted after a shutdown once it has a leader and all previously running machines are ready', () => {
  expect([areAllBack(BACK, statusWith()), mayStartApps(['a'], statusWith(), 0)]).toEqual([true, true])
  expect(areAllBack(BACK, { ...statusWith(), cluster: { ...status.cluster, leader: null } })).toBe(false)
})

test.each([
  ['unreachable', { alive: false }],
  ['still joining', { stage: 'joining' }],
] as const)(
  'after a cluster shutdown, restarting the apps is delayed by up to two minutes if a machine is %s',
  (_, a) => {
    expect(areAllBack(BACK, statusWith(a))).toBe(false)
    expect(
      [APPS_START_TIMEOUT_MS - 1, APPS_START_TIMEOUT_MS].map((ms) => mayStartApps(['a'], statusWith(a), ms)),
    ).toEqual([false, true])
  },
)

test.each<[string, string, ShutdownRecord | null, StatusDocument | null]>([
  ['is empty if no shutdown has happened', '', null, null],
  ['is empty once the cluster has fully restarted', '', { ...BACK, phase: 'over' }, null],
  ['names the user who started the shutdown', 'root is shutting the cluster down', SHUTTING_DOWN, null],
  [
    'includes the user’s reason',
    'root is shutting the cluster down: UPS',
    { ...SHUTTING_DOWN, why: 'UPS' },
    null,
  ],
  [
    'includes the error if the local machine failed to power off',
    'this machine did not power off with the cluster: denied',
    { ...BACK, failure: 'denied' },
    null,
  ],
  ['says "starting" after power-on', 'the cluster is starting after a shutdown', BACK, null],
  [
    'names a machine that is still off while the cluster restarts',
    'the cluster is starting after a shutdown, and waits for a',
    BACK,
    statusWith({ alive: false }),
  ],
])('the status message about a cluster shutdown %s', (_, text, record, seen) => {
  expect(
    shutdownProblems(record, seen)
      .map(({ message }) => message)
      .join(),
  ).toBe(text)
})

test.each([
  ['to power on the other machines if their state is unknown', null, 'power on the other machines;'],
  ['which machine to power on if one is still off', statusWith({ alive: false }), 'power on a;'],
  [
    'that all machines are on if one is still joining',
    statusWith({ stage: 'joining' }),
    'all machines are on',
  ],
])('while a cluster restarts after a shutdown, the status hint tells the user %s', (_, seen, hint) => {
  expect(shutdownProblems(BACK, seen)[0]?.hint).toContain(hint)
})
