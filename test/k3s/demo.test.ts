import { expect } from 'vitest'
import { play } from '../e2e/demo.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

itNeeds(['real'], 'the demo forms a cluster with the real k3s', async () => {
  const mode = ['--distribution', 'k3s', '--k3s-bin', testedK3s.binary ?? '']
  expect(await play(...mode)).toContain('a key written on one node is read on another')
})
