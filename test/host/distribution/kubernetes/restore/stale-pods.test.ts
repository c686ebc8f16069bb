import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import type { KubernetesSpec } from '../../../../../src/core/plan/specs.ts'
import { StalePods } from '../../../../../src/host/distribution/kubernetes/restore/stale-pods.ts'
import { writeLastStart } from '../../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { CA_HASH, k3sOrder, member } from '../../k3s/fixtures.ts'

let state: string
beforeEach(async () => {
  state = mkdtempSync(join(tmpdir(), 'muster-pods-'))
  const started = {
    name: 'ada',
    revision: 1,
    digest: CA_HASH,
    k3s: '',
    target: null,
    artefacts: [],
    before: [],
  }
  await writeLastStart(state, { role: 'agent', ...started })
  return () => rmSync(state, { recursive: true })
})

const agent = (epoch: number, members = [member('bob', '10.86.0.2')]) =>
  k3sOrder({ role: 'agent', epoch, members })

/** Returns for each desired state whether a newly started daemon stops the pods. */
async function stops(...orders: KubernetesSpec[]): Promise<boolean[]> {
  const results = orders.map(() => false)
  for (const [index, order] of orders.entries()) {
    const pods = new StalePods(state)
    await pods.adopt(order)
    await pods.clear(order, async () => {
      results[index] = true
    })
  }
  return results
}

it('after a datastore restore, an agent stops its old pods once, as soon as the restored datastore is available', async () => {
  expect(await stops(agent(1), agent(2, []), agent(2), agent(2))).toEqual([false, false, true, false])
})

it('an agent that was offline during a whole datastore restore still stops the pods from before the restore', async () => {
  expect(await stops(agent(1), agent(3))).toEqual([false, true])
})

it('updating muster stops no pods if the last datastore restore was completed before the update', async () => {
  expect(await stops(agent(2), k3sOrder({ epoch: 3 }))).toEqual([false, false])
})

it('an agent stops the pods from before a datastore restore even if muster is updated during the restore', async () => {
  expect(await stops(agent(2, []), agent(2))).toEqual([false, true])
})

it.each(['reset', 'join'] as const)(
  'during a datastore restore, a server that is about to %s the etcd cluster stops its old pods, and does not stop pods a second time',
  async (action) => {
    const order = k3sOrder({ action, epoch: 2 })
    expect(await stops(order, order)).toEqual([true, false])
  },
)

it('promoting an agent to a server does not stop its running pods', async () => {
  expect(await stops(agent(2), k3sOrder({ action: 'join', epoch: 2 }))).toEqual([false, false])
})

it('a datastore restore stops no pods on a machine where muster never started Kubernetes', async () => {
  rmSync(join(state, 'started.json'))
  expect(await stops(k3sOrder({ action: 'join', epoch: 2 }))).toEqual([false])
})

it('after a datastore restore, an agent retries stopping its old pods if the first attempt fails', async () => {
  await stops(agent(1))
  await expect(
    new StalePods(state).clear(agent(2), () => Promise.reject(new Error('crash'))),
  ).rejects.toThrow()
  expect(await stops(agent(2))).toEqual([true])
})
