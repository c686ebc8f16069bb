/** Checks when a server compares the placements with Kubernetes. */
import { expect, it, onTestFinished, vi } from 'vitest'
import { BUSY_POLL_INTERVAL_MS } from '../../../src/features/volumes/backup-server/scheduler.ts'
import { PlacementController } from '../../../src/features/volumes/placement/placement-controller.ts'
import { testDirectory } from '../../directories.ts'
import { viewOf } from './backup-fixtures.ts'
import { idleServer, orderOf } from './idle-server.ts'

/** A server with one volume, on a fake API whose watches report no change. */
function startController({ isServer = true, version = '1' as string | null } = {}) {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  const cluster = idleServer()
  const { server } = cluster
  Object.assign(server.placements, { refresh: vi.fn(), keep: vi.fn(), publish: vi.fn() })

  const watch = vi.fn(async function* () {
    yield await new Promise(() => undefined)
  })
  const watchApi = {
    request: async () => JSON.stringify({ metadata: { resourceVersion: version ?? undefined }, items: [] }),
    watch,
  }
  const withServer = vi.fn((use: (given: typeof server) => unknown) => use(server))
  const controller = new PlacementController({
    stateDirectory: testDirectory(),
    datastoreEpoch: () => 0,
    view: () => viewOf('a'),
    isBackupServer: () => isServer,
    withApi: (use: (api: typeof watchApi) => unknown) => use(watchApi),
    withServer,
  } as never)
  onTestFinished(() => {
    controller.stop()
    vi.useRealTimers()
  })

  /** Returns whether the server still polls once it has had time to finish its work. */
  async function keepsPolling(): Promise<boolean> {
    await vi.advanceTimersByTimeAsync(5 * BUSY_POLL_INTERVAL_MS)
    withServer.mockClear()
    await vi.advanceTimersByTimeAsync(2 * BUSY_POLL_INTERVAL_MS)
    return withServer.mock.calls.length > 0
  }
  return { ...cluster, controller, watch, withServer, keepsPolling }
}

it('an agent does not ask Kubernetes', async () => {
  const { withServer, watch } = startController({ isServer: false })
  await vi.advanceTimersByTimeAsync(BUSY_POLL_INTERVAL_MS)
  expect([withServer.mock.calls, watch.mock.calls]).toEqual([[], []])
})

it('an idle server relies on a single watch', async () => {
  const { keepsPolling, watch } = startController()
  expect(await keepsPolling()).toBe(false)
  expect(watch).toHaveBeenCalledOnce()
})

it('a server polls if it cannot watch', async () => {
  const { keepsPolling, watch } = startController({ version: null })
  expect(await keepsPolling()).toBe(true)
  expect(watch).not.toHaveBeenCalled()
})

it('a server polls while a job runs', async () => {
  const { keepsPolling, putRecord } = startController()
  putRecord({ order: orderOf() })
  expect(await keepsPolling()).toBe(true)
})

it('a server polls while it cannot store a placement, and reports that', async () => {
  const { keepsPolling, state, controller } = startController()
  state.before = (call) => {
    if (call.startsWith('POST')) throw new Error('a policy refuses it')
  }
  expect(await keepsPolling()).toBe(true)
  expect(controller.problems).toMatchObject([{ code: 'volume.not-placed.shop/till' }])
})

it('the correction of a restored datastore uses the isolated API, and ends with a pass that finds no work', async () => {
  const { controller, server } = startController({ isServer: false })
  const api = server.api as never
  Object.assign(server, { api: null })

  const { apply } = controller.restoreCorrection
  expect([await apply(api), await apply(api)]).toEqual([false, true])
})
