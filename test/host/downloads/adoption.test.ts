import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { startContent } from '../../../src/host/downloads/content.ts'

it.for(['file', 'text'])(
  'garbage collection of the download cache keeps a Kubernetes manifest that is still being imported from %s input',
  async (form) => {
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
