import { expect, it, vi } from 'vitest'
import { runDumpCommand } from '../../../src/features/volumes/backup-server/dump.ts'
import {
  BACKUP_ANNOTATION,
  COMMAND_ANNOTATION,
  CONTAINER_ANNOTATION,
  DUMP_FILE_ANNOTATION,
  PAUSE_ANNOTATION,
  parseBackupPolicy,
} from '../../../src/features/volumes/core/policy.ts'
import { volumeProblems } from '../../../src/features/volumes/core/problems.ts'
import { type ClusterView, recordSchema } from '../../../src/features/volumes/core/record.ts'

const POD = {
  metadata: { name: 'till-1', namespace: 'shop' },
  spec: {
    volumes: [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }],
    containers: ['web', 'postgres'].map((name) => ({ name, volumeMounts: [{ name: 'data' }] })),
  },
  status: { phase: 'Running' },
}

function dumpWith(annotations: Record<string, string>, exec = vi.fn()) {
  const server = { api: { request: async () => JSON.stringify({ items: [POD] }) }, exec }
  const { method } = parseBackupPolicy({ [COMMAND_ANNOTATION]: 'pg_dump', ...annotations })
  return runDumpCommand(
    server as never,
    'shop/till',
    method?.kind === 'dump' ? method : expect.fail(),
    new AbortController().signal,
  )
}

it('a volume backup runs the user’s database dump command in the container that an annotation on the PVC names', async () => {
  const exec = vi.fn()
  for (const container of ['', 'postgres']) await dumpWith({ [CONTAINER_ANNOTATION]: container }, exec)
  await expect(dumpWith({ [CONTAINER_ANNOTATION]: 'db' }, exec)).rejects.toThrow(
    'no running container named db',
  )
  expect(exec.mock.calls.map(([target]) => target)).toMatchObject([
    { container: 'web' },
    { container: 'postgres' },
  ])
})

it.each([
  [
    'relies on a dump whose file is named',
    { [DUMP_FILE_ANNOTATION]: 'a.sql' },
    { kind: 'dump', file: 'a.sql' },
  ],
  ['still pauses the app if no file is named', {}, { kind: 'paused', pauseMs: 2_000 }],
  [
    'keeps the configured limit of that pause',
    { [PAUSE_ANNOTATION]: '9s' },
    { kind: 'paused', pauseMs: 9_000 },
  ],
  ['does not pause an app that asks for live backups', { [BACKUP_ANNOTATION]: 'live' }, { kind: 'live' }],
])('after the dump command, a volume backup %s', async (_, annotations, method) => {
  expect(await dumpWith(annotations)).toMatchObject(method)
})

it.each([
  ['names its file', { [DUMP_FILE_ANNOTATION]: 'dump.sql' }, 'contains no new database dump'],
  ['names no file, so that the pause has failed', {}, 'was backed up while its app was running'],
])('the warning about an unfit backup gives the cause if the dump command %s', (_, annotations, cause) => {
  const backup = { at: 0, kind: 'unfit', bytes: 1, pausedMs: 0, misfit: 'it failed' }
  const volume = {
    name: 'pvc-1',
    claim: 'shop/till',
    machine: 'a',
    path: '/storage/till',
    policy: parseBackupPolicy({ [COMMAND_ANNOTATION]: 'pg_dump', ...annotations }),
    object: {},
    record: recordSchema.parse({ volume: 'pvc-1', claim: 'shop/till', cluster: 'ours', since: 0, backup }),
  }
  const view: ClusterView = {
    cluster: 'ours',
    self: 'a',
    isLeader: true,
    machines: [{ id: 'a', name: 'a', address: 'a', isServer: true, isReady: true, alive: true }],
    removed: [],
    backupIntervalMs: 3_600_000,
    now: 0,
    offSiteLocations: [],
    destinationsWithApp: () => null,
  }

  expect(volumeProblems([volume], view).find(({ code }) => code === 'volume.unfit.shop/till')).toMatchObject({
    message: expect.stringContaining(cause),
    hint: expect.stringContaining(DUMP_FILE_ANNOTATION),
  })
})
