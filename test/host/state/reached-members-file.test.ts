import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { digest, nodeId } from '../../../src/core/base/ids.ts'
import { readReachedMembers, saveReachedMembers } from '../../../src/host/state/reached-members-file.ts'
import { testDirectory } from '../../directories.ts'

it('reading reached-members.json returns the saved members, or null if the file is missing or damaged', async () => {
  const directory = testDirectory()
  const reached = { era: digest('e'.repeat(64)), attempt: 3, members: [nodeId('a')] }
  expect(readReachedMembers(directory)).toBeNull()
  await saveReachedMembers(directory, reached)
  expect(readReachedMembers(directory)).toEqual(reached)
  writeFileSync(join(directory, 'reached-members.json'), '{"members":[]}')
  expect(readReachedMembers(directory)).toBeNull()
})
