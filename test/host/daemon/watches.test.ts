import { performance as nodePerformance } from 'node:perf_hooks'
import { expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { createBugReporter } from '../../../src/host/base/bugs.ts'
import type { DaemonContext } from '../../../src/host/daemon/context.ts'
import { startWatches } from '../../../src/host/daemon/watches.ts'
import { node, readyStatus } from '../api/fixtures.ts'
import { useFakeClock } from '../base/faults.ts'

it('a periodic check that throws is shown as a bug, and runs again in its next round', async () => {
  useFakeClock()
  const opened = new AsyncDisposableStack()
  onTestFinished(() => opened.disposeAsync())
  const bugs = createBugReporter(
    () => undefined,
    (text) => text,
  )
  const clusterMembers = vi.fn((): never => {
    throw new Error('planted')
  })

  // A single machine without listen addresses probes neither a firewall nor a LAN.
  const driver = { status: () => ({ ...readyStatus(), nodes: [node(0)] }), clusterMembers }
  const config = { optionalFiles: { isEmpty: true }, listen: [], stateDirectory: '/', etcd: [] }
  const core = { driver, settings: () => ({ ...CLUSTER, distribution: 'none' }) }
  startWatches({ config, core, cleanup: opened, bugs, problemSources: [] } as unknown as DaemonContext)

  await vi.advanceTimersByTimeAsync(20_000)
  expect(clusterMembers).toHaveBeenCalledTimes(2)
  expect(bugs.problems()).toMatchObject([{ message: expect.stringContaining('planted') }])
})

it('an overloaded daemon postpones the checks of the firewall and the LAN, for at most five minutes', async () => {
  useFakeClock()
  const opened = new AsyncDisposableStack()
  onTestFinished(() => opened.disposeAsync())
  const load = vi
    .spyOn(nodePerformance, 'eventLoopUtilization')
    .mockReturnValue({ idle: 1, active: 9, utilization: 0.9 })
  onTestFinished(() => load.mockRestore())
  const bugs = createBugReporter(
    () => undefined,
    (text) => text,
  )

  const status = vi.fn(() => ({ ...readyStatus(), nodes: [node(0)] }))
  const config = { optionalFiles: { isEmpty: true }, listen: [], stateDirectory: '/', etcd: [] }
  const core = {
    driver: { status, clusterMembers: () => [] },
    settings: () => ({ ...CLUSTER, distribution: 'none' }),
    committedSettings: () => null,
  }
  startWatches({ config, core, cleanup: opened, bugs, problemSources: [] } as unknown as DaemonContext)

  await vi.advanceTimersByTimeAsync(120_000)
  expect(status).not.toHaveBeenCalled()
  await vi.advanceTimersByTimeAsync(240_000)
  expect(status).toHaveBeenCalled()
})
