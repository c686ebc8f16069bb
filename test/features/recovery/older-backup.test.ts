/** Tests that recovering from an older backup restores no access that the newest backup has taken away. */
import { expect, it } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { nodeId } from '../../../src/core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import { NotRecovered } from '../../../src/features/recovery/not-recovered.ts'
import { prepareRecovery } from '../../../src/features/recovery/prepare.ts'
import { testDirectory } from '../../directories.ts'

const [ANNA, STOLEN, EARLIER] = [nodeId('anna'), nodeId('stolen'), nodeId('earlier')]
/** The settings in the unchanged configuration file, which the new cluster has too. */
const CONFIGURED = { ...CLUSTER, operators: [ANNA, STOLEN] }

const backupOf = (id: string, at: number, settings: object, revokedKeys: string[]) => ({
  id,
  about: { name: id, cluster: 'lost', at },
  places: [],
  setup: { settings: { ...CONFIGURED, ...settings }, configured: CONFIGURED, archives: [] },
  otherSettings: { revokedKeys },
  lostImages: [],
  takeover: null,
})
const OLDER = backupOf('older', 1, {}, [])
const NEWEST = backupOf('newest', 2, { operators: [ANNA], admission: 'approve' }, [EARLIER, STOLEN])

async function previewOlder(readable: readonly { id: string }[]) {
  const context = {
    status: () => ({ self: { role: 'server' }, cluster: { id: 'ours' } }),
    members: () => [],
    settings: () => CONFIGURED,
    config: { backups: { isDrill: false }, settings: { cluster: CONFIGURED }, omittedKeys: [] },
    driver: { plan: () => ({ level: MAX_FORMAT_LEVEL, history: [] }) },
  }
  const backups = {
    list: async () => ({ backups: [NEWEST, OLDER], silent: [], unreadable: [] }),
    openWithImages: async (from: string) =>
      readable.find(({ id }) => id === from) ?? Promise.reject(new Error('the backup is damaged')),
    bucket: () => null,
    webhook: {},
    heartbeat: {},
  }
  const { preview } = await prepareRecovery(
    context as never,
    backups as never,
    new NotRecovered(testDirectory()),
    { from: 'older', token: null, keepsSettings: false },
    new AbortController().signal,
  )
  return preview
}

it('a recovery from an older backup takes the removed keys, closed admission and revocations from the newest one', async () => {
  expect(await previewOlder([OLDER, NEWEST])).toMatchObject({
    wanted: { operators: [ANNA], admission: 'approve' },
    commands: [{ revoke: [EARLIER] }],
  })
})

it('a recovery from an older backup continues with a warning if the newest one is damaged', async () => {
  expect((await previewOlder([OLDER]))?.warnings).toContainEqual(
    expect.stringContaining('cannot tell which keys were removed'),
  )
})
