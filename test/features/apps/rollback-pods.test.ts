import { expect, it } from 'vitest'
import { replaceStuckPods } from '../../../src/features/apps/rollback-pods.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'

it.for([
  ['keeps an unready pod of a StatefulSet’s currentRevision if `keepCurrent` is set', 'old', 'new', true, []],
  [
    'deletes an unready StatefulSet pod of the revision being undone, even if `keepCurrent` is set',
    'new',
    'old',
    true,
    ['db-0'],
  ],
  ['deletes a StatefulSet’s outdated, unready pod by default', 'old', 'new', undefined, ['db-0']],
] as const)(
  'when an app is rolled back, `replaceStuckPods` %s',
  async ([, hash, updateRevision, keepCurrent, pods]) => {
    const owner = {
      apiVersion: 'apps/v1',
      kind: 'StatefulSet',
      namespace: 'shop',
      name: 'db',
      controller: true,
    }
    const pod = { metadata: { namespace: 'shop', name: 'db-0', ownerReferences: [owner] } }
    const request = async (_method: string, path: string): Promise<string> =>
      JSON.stringify(
        path.includes('/statefulsets/')
          ? { status: { currentRevision: 'old', updateRevision } }
          : { items: decodeURIComponent(path).includes(`controller-revision-hash!=${hash}`) ? [] : [pod] },
      )
    expect(await replaceStuckPods({ request }, SYSTEM_CLOCK, owner, keepCurrent)).toEqual(pods)
  },
)

const DATABASE = { namespace: 'shop', name: 'db' }

/** Returns an API that has only this StatefulSet. Any request for its pods fails the test. */
const apiWith = (set: object) => ({
  request: async (_method: string, path: string): Promise<string> =>
    path.includes('/statefulsets/') ? JSON.stringify(set) : expect.fail('the pods were requested'),
})

it.for([
  ['the strategy OnDelete', { type: 'OnDelete' }],
  ['a partition', { type: 'RollingUpdate', rollingUpdate: { partition: 1 } }],
] as const)('a rollback deletes no pod of a StatefulSet with %s', async ([, updateStrategy]) => {
  expect(await replaceStuckPods(apiWith({ spec: { updateStrategy } }), SYSTEM_CLOCK, DATABASE)).toEqual([])
})

it('a rollback deletes no pod of a StatefulSet whose new revision Kubernetes never reports', async () => {
  const api = apiWith({ metadata: { generation: 2 }, status: { observedGeneration: 1 } })
  const clock = { ...SYSTEM_CLOCK, sleep: async () => undefined }
  await expect(replaceStuckPods(api, clock, DATABASE)).rejects.toThrow('has not processed the StatefulSet')
})
