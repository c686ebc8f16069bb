import { expect, it, vi } from 'vitest'
import { runDumpCommand } from '../../../src/features/volumes/backup-server/dump.ts'
import {
  COMMAND_ANNOTATION,
  CONTAINER_ANNOTATION,
  parseBackupPolicy,
} from '../../../src/features/volumes/core/policy.ts'

it('a volume backup runs the user’s database dump command in the container that an annotation on the PVC names', async () => {
  const containers = ['web', 'postgres'].map((name) => ({ name, volumeMounts: [{ name: 'data' }] }))
  const volumes = [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }]
  const pod = {
    metadata: { name: 'till-1', namespace: 'shop' },
    spec: { volumes, containers },
    status: { phase: 'Running' },
  }
  const server = {
    api: { request: async () => JSON.stringify({ items: [pod] }) },
    exec: vi.fn(async (_target: object) => 7),
  }
  const dumpIn = (container: string) => {
    const { method } = parseBackupPolicy({
      [COMMAND_ANNOTATION]: 'pg_dump',
      [CONTAINER_ANNOTATION]: container,
    })
    return runDumpCommand(
      server as never,
      'shop/till',
      method?.kind === 'dump' ? method : expect.fail(),
      new AbortController().signal,
    )
  }
  for (const container of ['', 'postgres']) expect(await dumpIn(container)).toMatchObject({ printedBytes: 7 })
  await expect(dumpIn('db')).rejects.toThrow('no running container named db')
  expect(server.exec.mock.calls.map(([target]) => target)).toMatchObject([
    { container: 'web' },
    { container: 'postgres' },
  ])
})
