import { expect, it } from 'vitest'
import { summarizeStatus } from '../../src/cli/sites/sites.ts'
import { readyStatus } from '../host/api/fixtures.ts'

it('a site in the middle of an update lists muster 0.9.0 before 0.10.0', () => {
  const nodes = readyStatus().nodes.map((node, index) => ({ ...node, version: index ? '0.9.0' : '0.10.0' }))

  expect(summarizeStatus('shop', { ...readyStatus(), nodes }, null, { seen: null })).toMatchObject({
    versions: { muster: ['0.9.0', '0.10.0'] },
  })
})
