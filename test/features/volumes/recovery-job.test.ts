/** Checks when disaster recovery trusts a machine's directory, and when it restores a backup. */
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { runJob } from '../../../src/features/volumes/backup-server/run-job.ts'
import { directoryStore, MissingFolder } from '../../../src/features/volumes/backup-server/stores.ts'
import type { CallMachine } from '../../../src/features/volumes/calls.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { defined } from '../../defined.ts'
import { testDirectory } from '../../directories.ts'
import { CLAIM, viewOf } from './backup-fixtures.ts'
import { idleServer } from './idle-server.ts'

const RESTORING = { cluster: 'ours', order: { kind: 'restore' } }

it.for([
  ['known', { cluster: 'new', order: null }],
  ['unknown', RESTORING],
  ['missing', RESTORING],
] as const)(
  'recovery restores a backup unless the machine has the data: its directory is %s',
  async ([look, expected]) => {
    const { server, state, putRecord, record } = idleServer()
    const call = ((peer, name, ...rest) =>
      name === 'look' ? Promise.resolve(look) : server.call(peer, name, ...rest)) as CallMachine
    state.view = viewOf('a', { cluster: 'new' })
    putRecord({})

    const volume = defined((await readInventory(server.api)).volumes[0])
    await runJob({ ...server, call }, 'recover', [volume], new AbortController().signal)
    expect(record()).toMatchObject(expected)
  },
)

it('a backup folder that does not exist does not count as empty', async () => {
  const store = directoryStore('folder', join(testDirectory(), 'missing'), () => 'folder')
  await expect(store.find('key', CLAIM)).rejects.toThrow(MissingFolder)
})
