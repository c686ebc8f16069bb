import { join } from 'node:path'
import { execaNode } from 'execa'
import { expect, it } from 'vitest'

// The simulation needs its own process, because it redirects imports.
it('in simulated clusters with random faults, no machine is permanently locked out of its encrypted disk', {
  timeout: 60_000,
}, async () => {
  const { stdout } = await execaNode(
    join(import.meta.dirname, '../../sim/disks/run.ts'),
    ['--seeds=6', '--json'],
    { nodeOptions: [] },
  )
  const { by, counts } = JSON.parse(stdout)
  expect(by).toBeNull()
  expect(Object.keys(counts)).toEqual(
    expect.arrayContaining([
      'disk.bound',
      'disk.unbound',
      'removal allowed',
      'removal vetoed',
      'power cut after luksAddKey',
    ]),
  )
})
