import { expect, it, vi } from 'vitest'
import { PeerCallError, type PeerRequest } from '../../../../src/host/net/rpc/protocol.ts'
import { startHealthPoller } from '../../../../src/host/observe/health/health-poller.ts'
import { node, readyStatus } from '../../api/fixtures.ts'
import { useFakeClock } from '../../base/faults.ts'
import { STOCK } from './fixtures.ts'

const MACHINE = { load: 0.2, memory: 0.5, disks: [], backup: null }
const older = () =>
  new PeerCallError('MUSTER_E_OLDER', 'it does not know this question', 'update muster there')

/** Starts a health poller. A machine that is missing from `answers` rejects requests as an older release would. */
function cluster(answers: Readonly<Record<string, Partial<Record<PeerRequest['about'], unknown[]>>>>) {
  const asked: string[] = []
  const status = { ...readyStatus(), distribution: { ...readyStatus().distribution, kind: 'k3s' } }
  const health = startHealthPoller({
    status: () => status,
    ask: async (id, { about }) => {
      asked.push(`${about} ${id}`)
      const items = answers[id ?? '']?.[about]
      if (items === undefined) throw older()
      return (async function* () {
        yield* items
      })()
    },
  })
  return { asked, health, status }
}

it('the health poller queries machines only on demand, and answers an immediate second request from its cache', async () => {
  const { asked, health } = cluster({})
  expect(asked).toEqual([])
  await health.poll()
  const count = asked.length
  await health.poll()
  expect(asked).toHaveLength(count)
})

it('the health poller returns the reports of the machines that answer, even if other machines do not support health requests', async () => {
  const at = Date.parse('2026-01-02T00:04:05.678Z')
  const { health } = cluster({
    [node(2).id]: { health: [{ ...MACHINE, backup: { at } }], apps: [STOCK] },
    [node(3).id]: { health: [{ ...MACHINE, later: 'something new' }] },
  })
  const { machines, apps, backup } = await health.poll()
  expect(machines.map(({ id }) => id)).toEqual([node(2).id, node(3).id])
  expect(apps).toEqual([STOCK])
  expect(backup).toEqual({ at: '2026-01-02T00:04:05.678Z' })
  expect(await cluster({}).health.poll()).toEqual({
    apiVersion: 'muster/v1',
    machines: [],
    apps: null,
    backup: null,
  })
})

it('the health poller bypasses its cache of app health once a machine becomes unreachable', async () => {
  const apps = [STOCK]
  const remarks = { unanswered: [], risks: ['rack-3 alone runs shop/stock'], volumes: 1 }
  const { health, status } = cluster({ [node(0).id]: { apps, 'app-remarks': [remarks] } })
  expect(await health.poll()).toMatchObject({ apps: [{ ready: 1 }], remarks })
  apps[0] = { ...STOCK, ready: 0 }
  status.nodes = [node(0), node(1), node(2, { alive: false })]
  expect((await health.poll()).apps).toEqual(apps)
})

it('the health poller discards one machine’s malformed health report, and keeps another machine’s valid report', async () => {
  const { health } = cluster({
    [node(0).id]: { health: [{ ...MACHINE, memory: 'much' }] },
    [node(1).id]: { health: [{ ...MACHINE, backup: { at: null } }] },
  })
  const { machines, backup } = await health.poll()
  expect(machines.map(({ id }) => id)).toEqual([node(1).id])
  expect(backup).toEqual({ at: null })
})

it('the health poller’s result includes a backup problem that a remote server reports', async () => {
  const backupProblems = [
    {
      code: 'backup.not-copied.s3',
      severity: 'warning',
      since: '2026-01-01T00:00:00.000Z',
      message: 'denied',
      hint: '',
    },
  ]
  const { health } = cluster({ [node(2).id]: { health: [{ ...MACHINE, backupProblems }] } })
  expect(await health.poll()).toMatchObject({ backupProblems })
})

it('the health poller explains missing images by a full disk only for a machine that has both', async () => {
  const remarks = { unanswered: [], risks: ['missing'], lackingImages: ['rack-2', 'rack-3'], volumes: 0 }
  const { health } = cluster({
    [node(1).id]: { health: [{ ...MACHINE, imageDiskUsed: 0.75 }], apps: [STOCK], 'app-remarks': [remarks] },
    [node(2).id]: { health: [{ ...MACHINE, imageDiskUsed: 0.82 }] },
    [node(3).id]: { health: [{ ...MACHINE, imageDiskUsed: 0.82 }] },
  })
  expect((await health.poll()).remarks?.risks).toEqual([
    'missing',
    'muster pre-pulls no images on rack-3, where the disk for images is at least 80 % full: free some space',
  ])
})

it('the health poller answers without a machine that hangs, and later gets the apps from the second server', async () => {
  useFakeClock()
  const status = { ...readyStatus(), distribution: { ...readyStatus().distribution, kind: 'k3s' } }
  const answers: Record<string, unknown[]> = { health: [MACHINE], apps: [STOCK] }
  const health = startHealthPoller({
    status: () => status,
    async ask(id, { about }) {
      if (id === node(0).id) await new Promise(() => undefined)
      return (async function* () {
        yield* answers[about] ?? []
      })()
    },
  })

  const early = health.poll()
  await vi.advanceTimersByTimeAsync(3_000)
  expect((await early).machines.map(({ id }) => id)).toEqual([1, 2, 3].map((at) => node(at).id))
  expect((await early).apps).toBeNull()

  await vi.advanceTimersByTimeAsync(17_000)
  const late = health.poll()
  await vi.advanceTimersByTimeAsync(700)
  expect((await late).apps).toEqual([STOCK])
})
