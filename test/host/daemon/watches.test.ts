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
