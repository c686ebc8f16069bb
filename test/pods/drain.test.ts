/** Drains and fails over real pods: the manual's recipes for Jobs, and apps that are pinned to a machine. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { parse } from 'yaml'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS, WITHOUT_METRICS } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { UNREACHABLE_TAINT } from '../../src/host/distribution/failover/movable-pods.ts'
import { nodeSchema, type Pod, podSchema } from '../../src/host/distribution/kubernetes/schemas.ts'
import { type Cluster, createCluster, logged, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { callApi } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { succeeds } from '../k3s/volume-checks.ts'

const MANUAL = readFileSync(join(import.meta.dirname, '../../docs/rollouts.md'), 'utf8')
const JOBS_SECTION = MANUAL.slice(MANUAL.indexOf('## Jobs during a drain'))
const [RESTART_POLICY, BUDGET] = [...JOBS_SECTION.matchAll(/```yaml\n(.*?)```/gs)].map(([, text = '']) =>
  parse(text),
)

/** Less than the five minutes after which a rollout stops waiting for a budget without pods. */
const SOON = { timeout: 240_000, interval: 2_000 }

const BUDGETS = '/apis/policy/v1/namespaces/default/poddisruptionbudgets'
const FINISHED_PATH = '/var/lib/finished-jobs'
const JOBS = '/apis/batch/v1/namespaces/default/jobs'
const PODS = '/api/v1/namespaces/default/pods'

/** A pod that runs until the test creates a file with the app's name. */
const template = (app: string, spec: object) => ({
  metadata: { labels: { app } },
  spec: {
    terminationGracePeriodSeconds: 1,
    containers: [
      {
        name: app,
        image: /image: (\S+)/.exec(EXAMPLE_APP)?.[1],
        command: ['busybox', 'sh', '-c', `until [ -e /finished/${app} ]; do busybox sleep 1; done`],
        volumeMounts: 'volumes' in spec ? [{ name: 'finished', mountPath: '/finished' }] : [],
      },
    ],
    ...spec,
  },
})

describeNeeds(['real', 'containerd', 'images'], 'a server and an agent with Jobs and pinned apps', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost

  const read = async (path: string) => JSON.parse((await callApi(server, 'GET', path)).text)
  const podsOf = async (app: string): Promise<Pod[]> =>
    podSchema.array().parse((await read(`${PODS}?labelSelector=app%3D${app}`)).items)
  const readyOn = async (app: string): Promise<string[]> =>
    (await podsOf(app)).filter((pod) => pod.isReady && !pod.isTerminating).map(({ spec }) => spec.nodeName)

  async function create(path: string, body: object): Promise<void> {
    const { status, text } = await callApi(server, 'POST', path, { body })
    expect(status, text).toBe(201)
  }

  async function deploy(app: string, spec: object): Promise<void> {
    await create('/apis/apps/v1/namespaces/default/deployments', {
      metadata: { name: app },
      spec: { selector: { matchLabels: { app } }, template: template(app, spec) },
    })
  }

  /** Starts a Job without retries on the server, which a rollout drains first. */
  async function startJob(name: string, spec: object = {}): Promise<void> {
    const matchFields = [{ key: 'metadata.name', operator: 'In', values: [server.name] }]
    const preferred = [{ weight: 100, preference: { matchFields } }]
    const podTemplate = template(name, {
      restartPolicy: 'Never',
      affinity: { nodeAffinity: { preferredDuringSchedulingIgnoredDuringExecution: preferred } },
      volumes: [{ name: 'finished', hostPath: { path: FINISHED_PATH, type: 'DirectoryOrCreate' } }],
    })
    await create(JOBS, { metadata: { name }, spec: { backoffLimit: 0, template: podTemplate, ...spec } })
    await expect.poll(() => readyOn(name), SOON).toEqual([server.name])
  }

  beforeAll(async () => {
    cluster = await createCluster({
      name: 'pods-drain',
      hosts: 2,
      expect: 1,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      settings: {
        bin: testedK3s.binary,
        args: [...WITH_ADD_ONS, '--disable=traefik,servicelb,local-storage'],
        agent: { args: WITH_ADD_ONS.filter((flag) => flag !== WITHOUT_METRICS) },
      },
    })
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    server = cluster.host(1)
    agent = cluster.host(2)
    await startAll([server])
    await serversOf(cluster, [server])
    await startAll([agent])
    await serversOf(cluster, [server, agent])

    await deploy('named', { nodeName: agent.name })
    await deploy('tolerant', {
      nodeSelector: { 'kubernetes.io/hostname': agent.name },
      tolerations: [{ operator: 'Exists', effect: 'NoSchedule' }],
    })
  })
  afterAll(() => cluster?.lab.destroy())

  it('completes a rollout that awaits a protected Job, restarts another, and evicts each pinned pod once', async () => {
    for (const app of ['named', 'tolerant']) await expect.poll(() => readyOn(app), SOON).toEqual([agent.name])
    await startJob('import')
    await startJob('report', RESTART_POLICY)
    await create(BUDGETS, BUDGET)
    // The Jobs of a CronJob have changing names, so their budget selects another label.
    await startJob('nightly')
    const matchExpressions = [
      { key: 'app', operator: 'In', values: ['nightly', 'weekly'] },
      { key: 'app', operator: 'NotIn', values: ['report'] },
      { key: 'app', operator: 'Exists' },
      { key: 'tier', operator: 'DoesNotExist' },
    ]
    await create(BUDGETS, {
      metadata: { name: 'nightly' },
      spec: { minAvailable: 1, selector: { matchExpressions } },
    })
    for (const name of ['import', 'nightly']) {
      await expect.poll(async () => (await read(`${BUDGETS}/${name}`)).status.currentHealthy, SOON).toBe(1)
    }

    await succeeds(server.muster('run --all --drain --accept-downtime --yes -- true'.split(' ')))
    await expect.poll(() => readyOn('report'), SOON).toEqual([agent.name])
    for (const name of ['import', 'nightly']) {
      expect(await readyOn(name)).toEqual([server.name])
      await succeeds(server.exec(['touch', `${FINISHED_PATH}/${name}`]))
    }
    await expect.poll(async () => (await server.status())?.rollout, SOON).toMatchObject({ state: 'done' })

    // The second drain has moved this Job back to the server.
    await succeeds(server.exec(['touch', `${FINISHED_PATH}/report`]))
    for (const name of ['import', 'nightly', 'report']) {
      await expect.poll(async () => (await read(`${JOBS}/${name}`)).status.succeeded, SOON).toBe(1)
      expect((await read(`${JOBS}/${name}`)).status.failed, name).toBeUndefined()
    }
    expect(JSON.stringify(logged(server, 'drain.app-at-risk'))).not.toMatch(/import|nightly/)
    expect(logged(server, 'rollout.stopped-waiting')).toEqual([])

    const { items } = await read('/api/v1/namespaces/default/events?fieldSelector=reason%3DSuccessfulCreate')
    const creators = items.map(
      ({ involvedObject }: { involvedObject: { name: string } }) => involvedObject.name,
    )
    for (const app of ['named', 'tolerant']) {
      expect(creators.filter((name: string) => name.startsWith(app))).toHaveLength(2)
    }
  })

  it('replaces each pinned pod only once while its machine is down', async () => {
    for (const app of ['named', 'tolerant']) await expect.poll(() => readyOn(app), SOON).toEqual([agent.name])
    await cluster.lab.powerOff(agent)

    // Failover runs about eight times before Kubernetes notices the failure.
    const taints = async () => nodeSchema.parse(await read(`/api/v1/nodes/${agent.name}`)).spec.taints
    await expect.poll(taints, SOON).toContainEqual(expect.objectContaining({ key: UNREACHABLE_TAINT }))
    for (const app of ['named', 'tolerant']) {
      const pods = await podsOf(app)
      expect(pods.map(({ isTerminating }) => isTerminating).sort(), app).toEqual([false, true])
    }
  })
})
