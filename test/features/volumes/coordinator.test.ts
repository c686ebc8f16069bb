/** Checks how often the leader starts a pass. sim/standby checks what the passes decide. */
import { expect, it, onTestFinished, vi } from 'vitest'
import { Coordinator } from '../../../src/features/volumes/standby/coordinator.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { viewOf } from './backup-fixtures.ts'
import { PAIRING } from './pairing-fixtures.ts'

it('starts one pass per second while a machine keeps asking about a pairing that has ended', async () => {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  onTestFinished(() => void vi.useRealTimers())
  const withServer = vi.fn().mockResolvedValue(null)
  const coordinator = new Coordinator({
    clock: SYSTEM_CLOCK,
    log: () => undefined,
    withServer,
    machines: () => viewOf('d').machines,
    isInCharge: () => true,
    failoverAfterMs: () => 60_000,
    lockHolder: () => null,
    hasAnnotatedClaims: () => true,
    recordFailovers: async () => undefined,
  })
  onTestFinished(() => coordinator.stop())

  const ended = [{ id: PAIRING.id, outdated: [], isPrimaryAlive: true }]
  for (let elapsedMs = 0; elapsedMs < 10_000; elapsedMs += 20) {
    coordinator.noteSync({ pairings: [], wanted: [], ended })
    await vi.advanceTimersByTimeAsync(20)
  }
  expect(withServer.mock.calls.length).toBeOneOf([10, 11])
})
