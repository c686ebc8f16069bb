import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { takeLock } from '../../../src/host/state/lock.ts'
import { testDirectory } from '../../directories.ts'
import { useOnlyPrograms } from '../base/faults.ts'

it.each([
  ['is missing', {}, 'the command flock does not run (ENOENT)'],
  ['fails', { flock: 'exit 65' }, 'flock exited with code 65'],
  ['is killed', { flock: 'kill -KILL $$' }, 'flock was killed'],
])('the state directory does not count as locked if flock %s', async (_, programs, reason) => {
  useOnlyPrograms(programs)
  await expect(takeLock(join(testDirectory(), 'lock'))).rejects.toMatchObject({
    code: 'MUSTER_E_STATE_LOCK',
    message: `cannot lock the state directory: ${reason}`,
  })
})

it('the state directory does not count as locked if the lock file cannot be opened', async () => {
  const path = join(testDirectory(), 'lock')
  mkdirSync(path)
  await expect(takeLock(path)).rejects.toMatchObject({ code: 'MUSTER_E_STATE_IO' })
})
