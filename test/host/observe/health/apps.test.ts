import { expect, it } from 'vitest'
import { appsOf } from '../../../../src/host/observe/health/apps.ts'

const workload = (name: string, spec: object, status: object, namespace = 'shop') => ({
  metadata: { name, namespace },
  spec: { selector: { matchLabels: { app: name } }, ...spec },
  status,
})
const waiting = (reason: string, more = {}) => ({
  status: {
    conditions: [{ type: 'Ready', status: 'False' }],
    containerStatuses: [{ image: 'shop/till:3', state: { waiting: { reason } }, ...more }],
  },
})

/** An API with these lists, and pods by label. */
const apiOf = (lists: Readonly<Record<string, object[]>>, pods: Readonly<Record<string, object[]>> = {}) => ({
  request: async (_: string, path: string) => {
    const { pathname, searchParams } = new URL(path, 'http://api')
    const name = searchParams.get('labelSelector')?.replace('app=', '')
    const items = name === undefined ? lists[pathname.split('/').at(-1) ?? ''] : pods[name]
    return JSON.stringify({ items: items ?? [] })
  },
})
const whyOf = async (...pods: object[]) => {
  const [app] = await appsOf(apiOf({ deployments: [workload('till', {}, {})] }, { till: pods }))
  return app?.why
}

it('counts what is ready and wanted of each kind of workload, what is not up first', async () => {
  const apps = await appsOf(
    apiOf({
      deployments: [
        workload('till', { replicas: 2 }, { readyReplicas: 2 }),
        workload('off', { replicas: 0 }, {}),
      ],
      statefulsets: [workload('db', {}, { readyReplicas: 1 })],
      daemonsets: [workload('agent', {}, { desiredNumberScheduled: 3, numberReady: 1 })],
    }),
  )
  expect(apps.map(({ kind, name, ready, wanted }) => [kind, name, ready, wanted])).toEqual([
    ['DaemonSet', 'agent', 1, 3],
    ['Deployment', 'till', 2, 2],
    ['Deployment', 'off', 0, 0],
    ['StatefulSet', 'db', 1, 1],
  ])
})

it('says why an app is not up, as its pods tell', async () => {
  expect(await whyOf()).toBe('it has no pods yet')
  expect(await whyOf(waiting('ContainerCreating'))).toBe('it is starting')
  expect(await whyOf(waiting('ContainerCreating'), waiting('ImagePullBackOff'))).toBe(
    'cannot get its image shop/till:3 (ImagePullBackOff)',
  )
  expect(await whyOf(waiting('CrashLoopBackOff', { lastState: { terminated: { exitCode: 3 } } }))).toContain(
    'it keeps exiting with code 3',
  )
  const unplaced = { type: 'PodScheduled', status: 'False', message: '0/3 nodes are available' }
  expect(await whyOf({ status: { conditions: [unplaced] } })).toBe(
    'no machine can run it: 0/3 nodes are available',
  )
})
