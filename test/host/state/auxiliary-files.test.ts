import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { digest, nodeId } from '../../../src/core/base/ids.ts'
import { REACHED_MEMBERS_FILE } from '../../../src/host/state/auxiliary-files.ts'
import { testDirectory } from '../../directories.ts'

it('reading reached-members.json returns the saved members, or null if the file is missing or damaged', async () => {
  const directory = testDirectory()
  const reached = { era: digest('e'.repeat(64)), attempt: 3, members: [nodeId('a')] }
  expect(REACHED_MEMBERS_FILE.read(directory)).toBeNull()
  await REACHED_MEMBERS_FILE.save(directory, reached)
  expect(REACHED_MEMBERS_FILE.read(directory)).toEqual(reached)
  writeFileSync(join(directory, 'reached-members.json'), '{"members":[]}')
  expect(REACHED_MEMBERS_FILE.read(directory)).toBeNull()
})

it('a failed save of an auxiliary file names the file, and has a hint for the status', async () => {
  const missing = join(testDirectory(), 'missing')
  const reached = { era: digest('e'.repeat(64)), attempt: 3, members: [] }
  await expect(REACHED_MEMBERS_FILE.save(missing, reached)).rejects.toMatchObject({
    code: 'MUSTER_E_STATE_IO',
    message: expect.stringContaining(join(missing, 'reached-members.json')),
  })
})
