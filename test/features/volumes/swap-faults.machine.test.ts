/** Tests the last step of a restore on a failing disk. The fsync is mocked, because no real disk fails at a chosen call. */
import { randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { VolumeMachine } from '../../../src/features/volumes/machine/volume-machine.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { syncDirectory } from '../../../src/host/base/files/durable-file.ts'
import { putFile, testDirectory } from '../../directories.ts'

vi.mock(import('../../../src/host/base/files/durable-file.ts'), async (original) => ({
  ...(await original()),
  syncDirectory: vi.fn(),
}))

/** Swaps a restored directory in. The fsync with the given number calls `beforeFailure`, and fails. */
function swapWithFailure(failingCall: number, beforeFailure: (path: string) => void = () => undefined) {
  const disk = testDirectory()
  const path = join(disk, 'till')
  const order = randomUUID()
  putFile(join(path, 'books'), 'previous')
  putFile(join(disk, '.muster/till/incoming', order, 'till/books'), 'restored')

  let calls = 0
  vi.mocked(syncDirectory).mockImplementation(async () => {
    calls += 1
    if (calls !== failingCall) return
    beforeFailure(path)
    throw new Error('EIO: i/o error, fsync')
  })
  const machine = new VolumeMachine(testDirectory(), testDirectory(), SYSTEM_CLOCK)
  return { disk, path, swap: machine.handlers.swap({ path, order }, new AbortController().signal) }
}

it.for([1, 2, 3])(
  'a volume has its previous data if fsync number %i of its swap fails',
  async (failingCall) => {
    const { disk, path, swap } = swapWithFailure(failingCall)
    await expect(swap).rejects.toThrow(/^EIO/)
    expect(readdirSync(disk).sort()).toEqual(['.muster', 'till'])
    expect(readFileSync(join(path, 'books'), 'utf8')).toBe('previous')
  },
)

it('the error of a swap says where the previous data is if it cannot be moved back', async () => {
  const { swap } = swapWithFailure(1, (path) => putFile(join(path, 'obstacle'), ''))
  const message = await swap.catch((error: Error) => error.message)
  const aside = /is now in (\S+), .*EIO/.exec(message ?? '')?.[1]
  expect(existsSync(join(aside ?? expect.fail(`${message}`), 'books'))).toBe(true)
})

it.for([
  ['sets aside a directory with data', ['books'], 1],
  ['keeps no copy of an empty directory', [], 0],
] as const)('a swap %s', async ([, files, copies]) => {
  vi.mocked(syncDirectory).mockResolvedValue()
  const [disk, order] = [testDirectory(), randomUUID()]
  const path = join(disk, 'till')
  mkdirSync(path)
  for (const name of files) putFile(join(path, name), 'previous')
  putFile(join(disk, '.muster/till/incoming', order, 'till/books'), 'restored')

  const machine = new VolumeMachine(testDirectory(), testDirectory(), SYSTEM_CLOCK)
  const aside = await machine.handlers.swap({ path, order }, new AbortController().signal)

  expect(readdirSync(disk).filter((name) => name.includes('.aside-'))).toHaveLength(copies)
  expect(aside !== null).toBe(copies > 0)
})
