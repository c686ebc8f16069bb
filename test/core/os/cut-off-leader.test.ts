/** An image may cut off its machine together with the leader, which leads on for some seconds. */
import { expect, test } from 'vitest'
import { millis } from '../../../src/core/base/ids.ts'
import { LEADER_QUORUM_MS, OS_STEADY_MS } from '../../../src/core/base/timing.ts'
import { osPhase } from '../../../src/core/os/os-phase.ts'
import { leaderOf, planIn } from '../harness.ts'
import { slotted, upgrade } from '../os-harness.ts'

test('an image on trial is kept only on the word of a leader that a majority has answered since it booted', async () => {
  const stage = await slotted({ count: 3 })
  upgrade(stage, leaderOf(stage), 'good-1')
  const onTrial = () =>
    stage.actors.find(({ state }) => state.os.facts?.trial != null && state.os.wellSince !== null)
  stage.workUntil(() => onTrial() !== undefined)
  const server = onTrial()
  const wellSince = server?.state.os.wellSince
  if (server === undefined || wellSince == null) throw new Error('nothing is on trial')
  const phaseIfLastHeardAfter = (ms: number) => {
    server.state.replication.heardLeader = millis(wellSince + ms)
    return osPhase(server.state, planIn(server).plan, millis(wellSince + OS_STEADY_MS))
  }
  expect(phaseIfLastHeardAfter(LEADER_QUORUM_MS - 1)).toBe('trial')
  expect(phaseIfLastHeardAfter(LEADER_QUORUM_MS)).toBe('proven')
})
