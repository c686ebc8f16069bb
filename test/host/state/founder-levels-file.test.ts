import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { readFounderLevels, saveFounderLevels } from '../../../src/host/state/founder-levels-file.ts'

it('reads the saved founder levels, and none from a missing or damaged file', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'muster-founders-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  expect(readFounderLevels(directory)).toEqual([])
  await saveFounderLevels(directory, [[nodeId('a'), 16]])
  expect(readFounderLevels(directory)).toEqual([['a', 16]])
  writeFileSync(join(directory, 'founder-levels.json'), '[["a","16"]]')
  expect(readFounderLevels(directory)).toEqual([])
})
