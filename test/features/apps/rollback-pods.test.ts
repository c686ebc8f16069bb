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
