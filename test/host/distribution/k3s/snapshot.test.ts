// @module-tag python3
import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { findSnapshot } from '../../../../src/host/distribution/k3s/snapshot.ts'
import type { KubernetesPaths } from '../../../../src/host/distribution/kubernetes/paths.ts'
import { testDirectory } from '../../../directories.ts'

const FILE = 'muster-os-1-ada-1'

/** Compresses a snapshot, and leaves a partial copy beside it, as an interrupted restore does. */
async function compressed(data: Buffer) {
  const server = testDirectory()
  const directory = join(server, 'db/snapshots')
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, FILE), data)
  await execa('python3', ['-m', 'zipfile', '--create', `${FILE}.zip`, FILE], { cwd: directory })
  truncateSync(join(directory, FILE), 10)
  return { directory, find: () => findSnapshot('muster-os-1', { server } as KubernetesPaths) }
}

// With the first size, the archive's index straddles two reads.
it.for([65_480, 1_000_000])(
  'a compressed k3s snapshot of %i bytes is unpacked for a restore',
  async (size) => {
    const data = randomBytes(size)
    const { find } = await compressed(data)
    expect(readFileSync(await find()).equals(data)).toBe(true)
  },
)

it('a truncated compressed snapshot is refused, and leaves no partial file', async () => {
  const { directory, find } = await compressed(randomBytes(10_000))
  truncateSync(join(directory, `${FILE}.zip`), 5_000)
  await expect(find()).rejects.toThrow('cannot unpack')
  expect(readdirSync(directory)).toEqual([`${FILE}.zip`])
})
