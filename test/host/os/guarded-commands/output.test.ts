import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readGuardedCommandOutput } from '../../../../src/host/os/guarded-commands/output.ts'
import { useEmptyDirectory } from '../../../directories.ts'

const root = useEmptyDirectory()

it('a machine that has never run a command has no output', async () => {
  expect(await readGuardedCommandOutput(join(root, 'missing'), String)).toEqual([])
})

it('a command whose log is listed but no longer exists has no output', async () => {
  symlinkSync('deleted', join(root, '7.log'))
  expect(await readGuardedCommandOutput(root, String)).toEqual([])
})
