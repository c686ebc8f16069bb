import { expect, it } from 'vitest'
import { replaceStuckPods } from '../../../src/features/apps/rollback-pods.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'

it.for([
  ['stays during a release with keepCurrent', 'old', 'new', true, []],
  ['is deleted after a revert with keepCurrent', 'new', 'old', true, ['db-0']],
  ['is deleted without keepCurrent, even at the current revision', 'old', 'new', undefined, ['db-0']],
] as const)(
  'an unready, outdated StatefulSet pod %s',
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
