import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { startContent, UNUSED_UPLOAD_TTL_MS } from '../../../src/host/downloads/content.ts'

async function emptyStore() {
  const directory = await mkdtemp(join(tmpdir(), 'muster-adoption-'))
  const content = await startContent({
    directory: join(directory, 'content'),
    bytesPerSecond: null,
    origin: { caFile: null, env: {} },
    log: () => undefined,
    count: () => undefined,
  })
  onTestFinished(() => content.stop().then(() => rm(directory, { recursive: true })))
  for (const owner of ['os', 'bundles', 'apps'] as const) await content.keep([], owner)
  return { content, directory }
}

it.for(['file', 'text'])(
  'garbage collection of the download cache keeps a Kubernetes manifest that is still being imported from %s input',
  async (form) => {
    const { content, directory } = await emptyStore()
    const path = join(directory, 'shop.yaml')
    await writeFile(path, 'shop')
    let isDone = false
    const adoption = (form === 'file' ? content.adoptLocal(path) : content.adoptText('shop', 'shop')).finally(
      () => {
        isDone = true
      },
    )
    while (!isDone) await content.keep([])
    expect(await readFile(join(directory, 'content', (await adoption).sha256), 'utf8')).toBe('shop')
  },
)

it('an uploaded manifest is deleted after a day, unless the plan or the local configuration lists the manifest', async () => {
  vi.useFakeTimers({ toFake: ['performance'] })
  onTestFinished(() => void vi.useRealTimers())
  const { content } = await emptyStore()
  const upload = async (text: string) => (await content.adoptText('shop', text, UNUSED_UPLOAD_TTL_MS)).sha256
  await content.adoptText('shop', 'configured')
  await upload('configured')
  const [replaced, planned] = [await upload('replaced'), await upload('planned')]
  vi.advanceTimersByTime(UNUSED_UPLOAD_TTL_MS - 1)
  expect(await content.keep([planned])).toEqual([])
  vi.advanceTimersByTime(1)
  expect(await content.keep([planned])).toEqual([replaced])
})
