/** Checks that `volume get` says when the chosen backup may not have the newest data. */
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { FoundBackups } from '../../../src/features/volumes/core/listing.ts'
import { getFile } from '../../../src/features/volumes/get-file.ts'
import { testDirectory } from '../../directories.ts'
import { putScript } from '../../host/distribution/faults.ts'
import { backupOn, CLAIM } from './backup-fixtures.ts'
import { idleServer } from './idle-server.ts'

const BACKUP = backupOn('a', 2)

async function firstLine(
  found: FoundBackups,
  repository: object | null = { address: 'unused', password: '' },
) {
  const directory = testDirectory()
  putScript(join(directory, 'restic'), `echo snapshot; echo '{"path": "/till", "type": "dir"}'`)
  vi.stubEnv('PATH', `${directory}:${process.env.PATH}`)
  onTestFinished(() => void vi.unstubAllEnvs())

  const { server, state } = idleServer()
  state.found = found
  const localStore = { kind: 'server', find: async () => repository, locationName: () => 'a' }
  Object.assign(server, { key: async () => 'key', localStore, offSiteStores: [] })
  const volumes = { withServer: (use: (given: typeof server) => unknown) => use(server) }
  const request = { claim: CLAIM, path: '.', at: null, live: false }
  return (await getFile(volumes as never, null as never, request, new AbortController().signal).next()).value
}

it.for<[string, Partial<FoundBackups>]>([
  ['cannot list all backups on b', { silent: [{ name: 'b', why: 'it is off' }] }],
  ['a newer live copy', { backups: [BACKUP, { ...backupOn('a', 3), kind: 'unfit' }] }],
  [
    'a much larger backup',
    {
      backups: [
        { ...BACKUP, bytes: 1 },
        { ...backupOn('a', 0), bytes: 1e9, volume: 'earlier' },
      ],
    },
  ],
])('`volume get` warns: %s', async ([warning, found]) => {
  expect(await firstLine({ backups: [BACKUP], silent: [], ...found })).toMatchObject({
    backup: { at: BACKUP.at },
    warnings: expect.arrayContaining([expect.stringContaining(warning)]),
  })
})

it('`volume get` fails if this server cannot read the backup’s repository', async () => {
  await expect(firstLine({ backups: [BACKUP], silent: [] }, null)).rejects.toThrow(
    'cannot read the storage location',
  )
})
