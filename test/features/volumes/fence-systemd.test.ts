// @module-tag root
/** Tests the fence against systemd, cgroup v2 and the real runc. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { startSystemdNode } from '../../../lab/volumes/systemd-node.ts'
import { eventually } from '../../eventually.ts'

const CLOSE = 'await fence.permit(id, paths, 0)'
const OPEN = 'await fence.permit(id, paths, 3_600_000)'
const EVICT = `
  await fence.evict(id, paths, (path, location) => renameVolume(location, path + '.aside'))
  await fence.release(id)`

let node: Awaited<ReturnType<typeof startSystemdNode>>
beforeAll(async () => {
  node = await startSystemdNode()
})
afterAll(() => node?.[Symbol.asyncDispose]())

it.for([
  ['the system’s programs', {}],
  ['BusyBox, from its own mount namespace', { hasOnlyBusybox: true, isSandboxed: true }],
] as const)('a fence with %s lets no container write or start until it opens', async ([, options]) => {
  const pod = await node.createPod()
  expect([await pod.run('app'), await pod.run('sidecar'), await pod.create('starting')]).not.toContain(false)
  await eventually(() => expect(pod.writes()).toContain('sidecar'))

  await pod.daemon(CLOSE, options)
  const writes = pod.writes()
  await pod.stop('sidecar')
  const hasStarted = [await pod.start('starting'), await pod.run('restarted')]
  expect(pod.writes()).toBe(writes)
  expect(hasStarted).toEqual([false, false])

  await pod.daemon(OPEN, options)
  expect(await pod.run('recovered')).toBe(true)
  await eventually(() => expect(pod.writes()).toContain('recovered'))
})

it('no container restarts on a directory that was set aside', async () => {
  const pod = await node.createPod()
  expect(await pod.run('app')).toBe(true)

  await pod.daemon(EVICT)
  const writes = pod.writes()
  // runc stops the scope of a container that has failed to start, and systemd may then thaw the pod.
  for (const name of ['first', 'second', 'third']) expect(await pod.run(name)).toBe(false)
  expect(pod.writes()).toBe(writes)
})
