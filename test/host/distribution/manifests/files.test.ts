import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import {
  manifestDirectory,
  manifestPath,
  withdrawManifest,
} from '../../../../src/host/distribution/manifests/files.ts'
import { testDirectory } from '../../../directories.ts'

it('a k0s manifest directory that has lost its file gets a placeholder, so that k0s does not delete the app', async () => {
  const directory = manifestDirectory('k0s', testDirectory())
  mkdirSync(join(directory.path, 'muster-app-shop'), { recursive: true })
  await withdrawManifest(directory, 'shop')
  expect(readFileSync(manifestPath(directory, 'shop'), 'utf8')).toContain('holds this manifest back')
})
