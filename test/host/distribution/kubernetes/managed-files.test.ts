import { rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { readIfExists } from '../../../../src/host/distribution/kubernetes/managed-files.ts'
import { testDirectory } from '../../../directories.ts'

it('muster’s cache of Kubernetes configuration files returns a file’s new content after a rewrite, even if the size is unchanged', async () => {
  const path = join(testDirectory(), 'token')
  writeFileSync(path, 'one')
  const { ctimeMs } = statSync(path)
  vi.setSystemTime(ctimeMs + 60_000)
  onTestFinished(() => void vi.useRealTimers())
  expect(await readIfExists(path)).toBe('one')
  while (statSync(path).ctimeMs === ctimeMs) writeFileSync(path, 'two')
  expect(await readIfExists(path)).toBe('two')
  rmSync(path)
  expect(await readIfExists(path)).toBeNull()
})
