import { expect } from 'vitest'
import { runDemo } from '../e2e/demo.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

itNeeds(['real'], '`npm run demo` forms a working cluster with a real k3s binary (--k3s-bin)', async () => {
  const mode = ['--distribution', 'k3s', '--k3s-bin', testedK3s.binary ?? '']
  expect(await runDemo(...mode)).toContain('a key written on one node is read on another')
})
