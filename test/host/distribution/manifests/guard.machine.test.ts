import { existsSync, mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { manifestDirectory, manifestPath } from '../../../../src/host/distribution/manifests/files.ts'
import { startManifestGuard } from '../../../../src/host/distribution/manifests/guard.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'

const machine = vi.hoisted(() => ({ path: '' }))
vi.mock('../../../../src/host/distribution/kubernetes/paths.ts', async (original) => ({
  ...(await original<object>()),
  get SEARCH_PATH() {
    return machine.path
  },
}))

it('without bash, the manifest watchdog keeps a manifest while it gets keepalives, and withdraws it once they stop', async () => {
  const root = testDirectory()
  machine.path = join(root, 'bin')
  mkdirSync(machine.path)
  for (const tool of ['timeout', 'dd', 'rm']) symlinkSync(`/usr/bin/${tool}`, join(machine.path, tool))
  const [renewed, abandoned] = ['renewed', 'abandoned'].map((name) => {
    const directory = manifestDirectory('k3s', join(root, name))
    const path = putFile(manifestPath(directory, 'shop'), 'kind: Shop')
    const guard = startManifestGuard(directory)
    onTestFinished(guard.release)
    return { guard, isApplied: () => existsSync(path) }
  })
  const renewing = setInterval(() => renewed?.guard.renew(), 200)
  onTestFinished(() => clearInterval(renewing))

  await eventually(() => expect(abandoned?.isApplied()).toBe(false))
  expect(renewed?.isApplied()).toBe(true)
  clearInterval(renewing)
  await eventually(() => expect(renewed?.isApplied()).toBe(false))
})
