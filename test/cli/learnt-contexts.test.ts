import { chownSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { changeContexts, readContexts } from '../../src/cli/sites/contexts-file.ts'
import { saveContextUpdates } from '../../src/cli/sites/remote-cluster.ts'
import { testDirectory } from '../directories.ts'

it('the CLI writes a context’s newest values to contexts.yaml if the values change while the write is waiting for the file lock', async () => {
  const directory = testDirectory()
  const path = join(directory, 'contexts.yaml')
  const context = { addresses: ['192.0.2.10:7948'], key: join(directory, 'shop.pem') }
  await changeContexts(path, () => ({ sites: new Map([['shop', context]]) }))
  const stored = () => readContexts(path).byName.get('shop') ?? expect.unreachable()

  const before = stored()
  let seen = '2026-01-01T00:00:00.000Z'
  const saving = saveContextUpdates(
    path,
    [{ name: 'shop', before, after: () => ({ ...before, seen }) }],
    expect.fail,
  )
  seen = '2026-01-02T00:00:00.000Z'
  await saving
  expect(stored().seen).toBe(seen)
})

it('root leaves contexts.yaml and its new directories to the user in whose home it writes', {
  tags: ['root'],
}, async () => {
  const home = testDirectory()
  chownSync(home, 1234, 1235)
  const paths = ['.config', '.config/muster', '.config/muster/contexts.yaml'].map((path) => join(home, path))
  const context = { addresses: ['192.0.2.10:7948'], key: join(home, 'shop.pem') }

  for (const name of ['created', 'changed']) {
    await changeContexts(paths[2] ?? '', () => ({ sites: new Map([[name, context]]) }))
    expect(paths.map((path) => statSync(path))).toMatchObject(paths.map(() => ({ uid: 1234, gid: 1235 })))
  }
})

it('root leaves the new directories of contexts.yaml to the user if the change is refused', {
  tags: ['root'],
}, async () => {
  const home = testDirectory()
  chownSync(home, 1234, 1235)
  const refuse = (): never => {
    throw new Error('there is no such context')
  }
  await expect(changeContexts(join(home, '.config/muster/contexts.yaml'), refuse)).rejects.toThrow()
  for (const path of ['.config', '.config/muster']) expect(statSync(join(home, path)).uid).toBe(1234)
})
