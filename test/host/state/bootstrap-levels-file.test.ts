import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { readBootstrapLevels, saveBootstrapLevels } from '../../../src/host/state/bootstrap-levels-file.ts'
import { testDirectory } from '../../directories.ts'

it('reading founder-levels.json returns the saved format levels of the founders, or an empty list if the file is missing or damaged', async () => {
  const directory = testDirectory()
  expect(readBootstrapLevels(directory)).toEqual([])
  await saveBootstrapLevels(directory, [[nodeId('a'), 16]])
  expect(readBootstrapLevels(directory)).toEqual([['a', 16]])
  writeFileSync(join(directory, 'founder-levels.json'), '[["a","16"]]')
  expect(readBootstrapLevels(directory)).toEqual([])
})
