/** A new image may isolate its machine together with the leader, which stays leader for a few more seconds. */
import { expect, test } from 'vitest'
import { millis } from '../../../src/core/base/ids.ts'
import { CHECK_QUORUM_TIMEOUT_MS, OS_HEALTHY_AFTER_MS } from '../../../src/core/base/timing.ts'
import { osPhase } from '../../../src/core/os/os-phase.ts'
import { planIn } from '../harness.ts'
import { upgrading } from '../os-harness.ts'

test('a machine’s trial boot succeeds only after the machine hears from a leader that still has a quorum', async () => {
  const world = await upgrading({ count: 3 })
  const onTrial = () =>
    world.actors.find(({ state }) => state.os.observed?.trial != null && state.os.healthySince !== null)
  world.reconcileUntil(() => onTrial() !== undefined)
  const server = onTrial()
  const wellSince = server?.state.os.healthySince
  if (server === undefined || wellSince == null) throw new Error('nothing is on trial')
  const phaseIfLastHeardAfter = (ms: number) => {
    server.state.replication.leaderLastSeenAt = millis(wellSince + ms)
    return osPhase(server.state, planIn(server).plan, millis(wellSince + OS_HEALTHY_AFTER_MS))
  }
  expect(phaseIfLastHeardAfter(CHECK_QUORUM_TIMEOUT_MS - 1)).toBe('trial')
  expect(phaseIfLastHeardAfter(CHECK_QUORUM_TIMEOUT_MS)).toBe('proven')
})
