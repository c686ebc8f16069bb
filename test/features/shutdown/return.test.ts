import { expect, test } from 'vitest'
import type { ShutdownRecord } from '../../../src/core/shutdown/order.ts'
import type { StatusDocument, StatusNode } from '../../../src/core/status/status.ts'
import {
  APPS_WAIT_MS,
  areAllBack,
  mayStartApps,
  shutdownProblems,
} from '../../../src/features/shutdown/core/return.ts'
import { formed, statusIn } from '../../core/harness.ts'
import { GOING } from '../../core/shutdown/fixtures.ts'

const world = await formed({ count: 1 })
const status = statusIn(world, world.actor(0))
const BACK: ShutdownRecord = { ...GOING, phase: 'returning' }

/** The shutdown powered off machine a. The other machine was already off. */
const seeing = (a: Partial<StatusNode> = {}): StatusDocument => ({
  ...status,
  nodes: status.nodes.flatMap((node) => [
    { ...node, id: 'a', name: 'a', alive: true, stage: 'ready', ...a },
    { ...node, id: 'b', name: 'b', alive: false },
  ]),
})

test('a cluster counts as fully restarted after a shutdown once it has a leader and all previously running machines are ready', () => {
  expect([areAllBack(BACK, seeing()), mayStartApps(['a'], seeing(), 0)]).toEqual([true, true])
  expect(areAllBack(BACK, { ...seeing(), cluster: { ...status.cluster, leader: null } })).toBe(false)
})

test.each([{ alive: false }, { stage: 'joining' }] as const)(
  'after a cluster shutdown, muster waits up to two minutes before it restarts the apps if a machine’s status is still %j',
  (a) => {
    expect(areAllBack(BACK, seeing(a))).toBe(false)
    expect([APPS_WAIT_MS - 1, APPS_WAIT_MS].map((ms) => mayStartApps(['a'], seeing(a), ms))).toEqual([
      false,
      true,
    ])
  },
)

test.each<[string, string, ShutdownRecord | null, StatusDocument | null]>([
  ['if no shutdown has happened', '', null, null],
  ['once the restart is complete', '', { ...BACK, phase: 'over' }, null],
  ['after the user root has started a shutdown', 'root is shutting the cluster down', GOING, null],
  ['if root gave the reason "UPS"', 'root is shutting the cluster down: UPS', { ...GOING, why: 'UPS' }, null],
  [
    'if powering off failed with the error "denied"',
    'this machine did not power off with the cluster: denied',
    { ...BACK, failure: 'denied' },
    null,
  ],
  ['after power-on', 'the cluster is starting after a shutdown', BACK, null],
  [
    'while the machine named "a" is still off',
    'the cluster is starting after a shutdown, and waits for a',
    BACK,
    seeing({ alive: false }),
  ],
])('%s, the status message about a cluster shutdown is "%s"', (_, text, record, seen) => {
  expect(
    shutdownProblems(record, seen)
      .map(({ message }) => message)
      .join(),
  ).toBe(text)
})

test.each([
  ['the state of the other machines is unknown', null, 'power on the other machines;'],
  ['the machine named "a" is still off', seeing({ alive: false }), 'power on a;'],
  ['the last machine is still joining', seeing({ stage: 'joining' }), 'all machines are on'],
])('when a cluster starts after a shutdown and %s, the status hint contains "$2"', (_, seen, hint) => {
  expect(shutdownProblems(BACK, seen)[0]?.hint).toContain(hint)
})
