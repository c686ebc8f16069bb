import { createHash } from 'node:crypto'
import { createWriteStream, readdirSync, statSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { packTar } from 'modern-tar/fs'
import { expect, it, onTestFinished } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { type Bundles, startBundles } from '../../../src/features/bundles/loaded-bundles.ts'
import type { BundleManifest } from '../../../src/features/bundles/manifest.ts'
import { type Content, startContent } from '../../../src/host/downloads/content.ts'
import { noSpaceError } from '../../../src/host/downloads/errors.ts'
import { testDirectory } from '../../directories.ts'

const SIZE = 100_000

/** Starts a store with `bytes` of space for bundles. `taken` is called after each loaded file. */
async function startSmall(
  bytes: number,
  taken: (bundles: Bundles) => Promise<unknown> = async () => null,
): Promise<{ directory: string; content: Content; bundles: Bundles }> {
  const directory = testDirectory()
  const store = join(directory, 'content')
  const room = async (_: string, needed: number, what: string): Promise<void> => {
    const whole = readdirSync(store).filter((name) => /^[0-9a-f]{64}$/.test(name))
    const used = whole.reduce((sum, name) => sum + statSync(join(store, name)).size, 0)
    if (used + needed > bytes) throw noSpaceError(what, 'the disk of this test is full')
  }
  const report = { log: () => undefined, count: () => undefined }
  const origin = { caFile: null, env: {} }
  const content = await startContent({ ...report, directory: store, bytesPerSecond: null, origin })
  onTestFinished(async () => {
    await content.stop()
  })
  await content.keep([], 'os')
  await content.keep([], 'distribution')
  await content.keep([], 'apps')
  const bundles = startBundles({
    ...report,
    requireSpace: room,
    stateDirectory: directory,
    content: {
      ...content,
      storeStream: async (...args) => {
        const sum = await content.storeStream(...args)
        await taken(bundles)
        return sum
      },
    },
    configuredSettings: CLUSTER,
    etcd: [],
    plannedSettings: () => null,
  })
  return { directory, content, bundles }
}

const sumOf = (text: string): string => createHash('sha256').update(text).digest('hex')
const textOf = (name: string, size = SIZE): string => name.padEnd(size, '.')

async function bundleOf(directory: string, name: string, size = SIZE): Promise<string> {
  const file = { path: `os/${name}`, what: 'os', name, arch: null, source: null } as const
  const manifest: BundleManifest = {
    ...{ apiVersion: 'muster/v1', at: '2026-01-01T00:00:00.000Z', network: 'site' },
    distribution: { kind: 'none', version: null },
    files: [{ ...file, sha256: sumOf(textOf(name, size)), size }],
  }
  const path = join(directory, `${name}.tar`)
  const entries = [
    { type: 'content', target: 'muster-bundle.json', content: JSON.stringify(manifest) },
    { type: 'content', target: file.path, content: textOf(name, size) },
  ] as const
  await pipeline(packTar([...entries]), createWriteStream(path))
  return path
}

it('if a new offline bundle does not fit in the cache, muster evicts the oldest bundle, but evicts nothing if that would not free enough space', async () => {
  const { directory, content, bundles } = await startSmall(2.5 * SIZE)
  const load = async (name: string, size?: number) =>
    await bundles.load(await bundleOf(directory, name, size), new AbortController().signal)
  expect(await load('first')).toMatchObject({ ok: true })
  expect(await load('second')).toMatchObject({ ok: true })
  expect(await load('huge', 2 * SIZE)).toMatchObject({ ok: false })
  expect(await content.find(sumOf(textOf('first')))).not.toBeNull()
  expect(await load('third')).toMatchObject({ ok: true })
  expect(await content.find(sumOf(textOf('first')))).toBeNull()
  expect(await content.find(sumOf(textOf('second')))).not.toBeNull()
})

it('fetching a file from one offline bundle does not evict the cached files of another bundle that is being loaded', async () => {
  const signal = new AbortController().signal
  const { directory, content, bundles } = await startSmall(3 * SIZE, (bundles) =>
    bundles.get({ name: 'first', sha256: sumOf(textOf('first')) }, signal),
  )
  for (const name of ['first', 'second'])
    expect(await bundles.load(await bundleOf(directory, name), signal)).toMatchObject({ ok: true })
  expect(await content.find(sumOf(textOf('second')))).not.toBeNull()
})

it('a truncated offline bundle evicts no earlier bundle', async () => {
  const { signal } = new AbortController()
  const { directory, content, bundles } = await startSmall(9 * SIZE)
  for (const name of ['first', 'second']) await bundles.load(await bundleOf(directory, name), signal)
  const truncated = await bundleOf(directory, 'third')
  truncateSync(truncated, SIZE / 2)

  expect(await bundles.load(truncated, signal)).toMatchObject({ ok: false })
  const isStored = async (name: string) => (await content.find(sumOf(textOf(name)))) !== null
  expect(await Promise.all(['first', 'second', 'third'].map(isStored))).toEqual([true, true, false])
})
