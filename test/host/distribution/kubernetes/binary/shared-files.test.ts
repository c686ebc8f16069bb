/** Tests sharing files with peers. For example, joining machines need the CA of a recovered k0s cluster. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { sha256Hex } from '../../../../../src/host/base/files/checksum.ts'
import type { ArtefactStore } from '../../../../../src/host/distribution/kubernetes/binary/fetch.ts'
import { SharedFiles } from '../../../../../src/host/distribution/kubernetes/binary/shared-files.ts'
import { startContent } from '../../../../../src/host/downloads/content.ts'

const AUTHORITY = { sha256: 'a'.repeat(64), path: '/var/lib/k0s/pki/ca.crt' }

test('sharing the same file with peers twice adds the file to the download cache only once', async () => {
  const offered: string[] = []
  const store: ArtefactStore = {
    ensure: async () => AUTHORITY.path,
    offer: async (sha256) => void offered.push(sha256),
    find: async () => null,
    keep: async () => [],
  }
  const files = new SharedFiles(store, () => undefined)
  files.keep([AUTHORITY.sha256])
  await files.offer([AUTHORITY])
  await files.offer([AUTHORITY])
  expect(offered).toHaveLength(1)
  files.keep([])
  files.keep([AUTHORITY.sha256])
  await files.offer([AUTHORITY])
  expect(offered).toHaveLength(2)
})

test('the download cache keeps a k3s binary available to peers until the binary is marked as unused', async ({
  onTestFinished,
}) => {
  const directory = await mkdtemp(join(tmpdir(), 'muster-shared-'))
  const content = await startContent({
    directory: join(directory, 'content'),
    bytesPerSecond: null,
    origin: { caFile: null, env: {} },
    log: () => undefined,
    count: () => undefined,
  })
  onTestFinished(() => content.stop().then(() => rm(directory, { recursive: true })))
  const file = { sha256: sha256Hex(Buffer.from('k3s')), path: join(directory, 'k3s') }
  await writeFile(file.path, 'k3s')
  await content.keep([])
  await content.offer(file.sha256, file.path)
  for (const owner of ['os', 'bundles', 'apps'] as const) await content.keep([], owner)
  expect(await content.isShared(file.sha256)).toBe(true)
  // This cleanup begins while the file is stored and unwanted, and is still running when the file is offered again.
  await Promise.all([content.keep([]), content.offer(file.sha256, file.path)])
  expect(await content.isShared(file.sha256)).toBe(true)
  expect(await content.keep([])).toEqual([file.sha256])
})
