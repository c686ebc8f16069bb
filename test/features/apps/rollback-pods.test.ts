import { expect, it } from 'vitest'
import { replaceStuckPods } from '../../../src/features/apps/rollback-pods.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'

it.for([
  ['is kept if it has the currentRevision and keepCurrent is requested', 'old', 'new', true, []],
  [
    'is deleted if it has the abandoned revision, even if the caller asks to keep the currentRevision',
    'new',
    'old',
    true,
    ['db-0'],
  ],
  ['is deleted by default, even if it has the currentRevision', 'old', 'new', undefined, ['db-0']],
] as const)(
  'during an app rollback, a StatefulSet’s outdated and unready pod %s',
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
