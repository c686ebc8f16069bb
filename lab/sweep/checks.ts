/** Conditions that must hold after a power cut without operator action. Each check throws with what it observed. */
import { randomUUID } from 'node:crypto'
import * as z from 'zod'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { isDistributed, isFormed, isReady } from '../machines/view.ts'
import { serversAmong } from './plan.ts'
import { api, DEFAULT, type Site } from './site.ts'

export type Wait = (what: string, check: () => Promise<unknown>) => Promise<void>

const Names = z.object({ items: z.array(z.object({ metadata: z.object({ name: z.string() }) })) })

const Nodes = z.object({
  items: z.array(
    z.object({
      metadata: z.object({ name: z.string(), annotations: z.record(z.string(), z.string()) }),
      spec: z.object({ unschedulable: z.boolean().default(false) }),
      status: z.object({
        nodeInfo: z.object({ kubeletVersion: z.string() }),
        conditions: z.array(z.object({ type: z.string(), status: z.string() })),
      }),
    }),
  ),
})

const Pod = z.object({
  status: z.object({ phase: z.string().optional(), containerStatuses: z.unknown().optional() }).optional(),
})

export const nodesOf = async ({ server }: Site) =>
  Nodes.parse(await api(server, 'GET', '/api/v1/nodes')).items

const isAtRest = ({ act, restore, rollout, problems }: StatusDocument): boolean =>
  act === null &&
  restore === undefined &&
  (rollout === null || rollout.state === 'done') &&
  problems.every(({ severity }) => severity !== 'error')

export async function checkReady(site: Site): Promise<void> {
  const { hosts, servers } = site
  const view = new Map<number, StatusDocument>()
  for (const host of hosts) {
    const status = await host.status()
    if (status === null) continue
    view.set(host.index, status)
    if (status.self.role === 'server' && status.self.stage === 'ready') servers.add(host)
  }
  const isHealthy = [isFormed, isReady, isDistributed].every((is) => is(view, hosts.length))
  if (!isHealthy || ![...view.values()].every(isAtRest) || servers.size !== serversAmong(hosts.length))
    throw new Error('muster is not ready')
  const usable = (await nodesOf(site)).filter(
    ({ spec, status: { conditions } }) =>
      !spec.unschedulable && conditions.some(({ type, status }) => type === 'Ready' && status === 'True'),
  )
  if (usable.length !== hosts.length) throw new Error(`${usable.length} Nodes are ready and take pods`)
}

/** Checks the writes on every server, which also shows that they share one datastore. */
export async function checkWrites({ servers, confirmed }: Site): Promise<void> {
  for (const server of servers) {
    const { items } = Names.parse(await api(server, 'GET', `${DEFAULT}/configmaps`))
    const found = new Set(items.map(({ metadata }) => metadata.name))
    const lost = confirmed.filter((name) => !found.has(name))
    if (lost.length > 0)
      throw new Error(
        `${server.name} has lost ${lost.length} of ${confirmed.length} writes, first ${lost[0]}`,
      )
  }
}

/** Runs a new pod of each image on each machine, and waits until all of them succeed. */
export async function runPods({ server, hosts, archives }: Site, wait: Wait): Promise<void> {
  const pods = hosts.flatMap(({ name: nodeName }) =>
    [...archives.keys()].map((image) => ({ name: randomUUID(), nodeName, image })),
  )
  for (const { name, nodeName, image } of pods) {
    const containers = [{ name: 'it', image, imagePullPolicy: 'Never' }]
    const spec = { nodeName, restartPolicy: 'OnFailure', automountServiceAccountToken: false, containers }
    await wait('Kubernetes takes a pod', () =>
      api(server, 'POST', `${DEFAULT}/pods`, { metadata: { name }, spec }),
    )
  }
  for (const { name, nodeName, image } of pods) {
    const path = `${DEFAULT}/pods/${name}`
    await wait(`a pod of ${image} runs on ${nodeName}`, async () => {
      const { status = {} } = Pod.parse(await api(server, 'GET', path))
      if (status.phase !== 'Succeeded') throw new Error(JSON.stringify(status))
    })
    await wait('Kubernetes deletes a pod', () => api(server, 'DELETE', `${path}?gracePeriodSeconds=0`))
  }
}
