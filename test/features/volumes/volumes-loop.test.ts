/** Checks what the daemon's volume loop does during a datastore restore, and what it remembers about the volumes. */
import { expect, it, onTestFinished, vi } from 'vitest'
import { Scheduler } from '../../../src/features/volumes/backup-server/scheduler.ts'
import { Volumes } from '../../../src/features/volumes/volumes.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { testDirectory } from '../../directories.ts'
import { idleServer } from './idle-server.ts'

/** A healthy server, whose Kubernetes API is the fake one of `idleServer`. */
function startVolumes(restore?: object) {
  const cluster = idleServer()
  const status = {
    restore,
    cluster: { id: 'ours' },
    self: { id: 'a', name: 'a', role: 'server', stage: 'ready' },
    distribution: { healthy: true },
    problems: [],
  }
  vi.spyOn(Volumes.prototype, 'withServer').mockImplementation((use) => use(cluster.server))
  const runJobs = vi.spyOn(Scheduler.prototype, 'reconcile').mockResolvedValue(60_000)
  const abortJobs = vi.spyOn(Scheduler.prototype, 'abortJobs')

  const volumes = new Volumes({
    stateDirectory: testDirectory(),
    settings: { folder: null },
    clock: SYSTEM_CLOCK,
    log: () => undefined,
    status: () => status,
    distribution: () => ({ kind: 'k3s' }),
    kubeconfig: () => Promise.reject(new Error('there is no API')),
    driver: { plan: () => null },
    datastore: { destinations: () => [], isDrill: () => false },
    bucket: () => null,
    members: () => [],
    departedMembers: () => [],
    nodeRules: () => [],
    backupIntervalMs: () => null,
  } as never)
  onTestFinished(() => {
    volumes.stop()
    vi.restoreAllMocks()
  })
  return { ...cluster, volumes, runJobs, abortJobs }
}

it.for([
  ['runs jobs', undefined, 1],
  ['aborts its jobs and starts none during a datastore restore', {}, 0],
] as const)('a server %s', async ([, restore, passes]) => {
  const { runJobs, abortJobs } = startVolumes(restore)
  await expect.poll(() => runJobs.mock.calls.length + abortJobs.mock.calls.length).toBe(1)
  expect(runJobs).toHaveBeenCalledTimes(passes)
})

it('a server believes that there are no volumes only after it has found neither a volume nor a record', async () => {
  const { volumes, kubernetes, putRecord } = startVolumes()
  const afterListing = async () => {
    await volumes.list(true)
    return { hadNoVolumes: volumes.hadNoVolumes, remembers: volumes.lastSeen !== null }
  }
  expect(await afterListing()).toEqual({ hadNoVolumes: false, remembers: true })

  kubernetes.objects.clear()
  putRecord({})
  expect(await afterListing()).toEqual({ hadNoVolumes: false, remembers: true })

  kubernetes.objects.clear()
  expect(await afterListing()).toEqual({ hadNoVolumes: true, remembers: false })
})

it('a server that has not read the volumes knows nothing about them', async () => {
  const { volumes, runJobs } = startVolumes()
  await expect.poll(() => runJobs.mock.settledResults[0]?.type).toBe('fulfilled')
  expect([volumes.hadNoVolumes, volumes.lastSeen]).toEqual([false, null])
})
