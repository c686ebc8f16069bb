import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { dropOomProtection } from '../../../src/host/base/oom-score.ts'
import { putFile, testDirectory } from '../../directories.ts'

it.each([
  [-900, 0],
  [200, 200],
])('a child process that inherits the OOM score adjustment %i runs with %i', (inherited, expected) => {
  const root = testDirectory()
  const file = join(root, 'proc/7/oom_score_adj')
  putFile(file, `${inherited}\n`)
  dropOomProtection(7, root)
  expect(Number(readFileSync(file, 'utf8'))).toBe(expected)
})

it('a child process that has already exited causes no error when its OOM score is reset', () => {
  expect(() => dropOomProtection(7, testDirectory())).not.toThrow()
})
