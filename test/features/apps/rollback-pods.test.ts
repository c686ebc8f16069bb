import { expect, it } from 'vitest'
import { replaceStuckPods } from '../../../src/features/apps/rollback-pods.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'

it.for([
  ['of the currentRevision is kept if the keepCurrent option is set', 'old', 'new', true, []],
  [
    'of a rolled-back revision is deleted even if the keepCurrent option is set',
    'new',
    'old',
    true,
    ['db-0'],
  ],
  ['is deleted by default, even if it has the currentRevision', 'old', 'new', undefined, ['db-0']],
] as const)(
  'when muster replaces stuck StatefulSet pods, an unready, outdated pod %s',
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
