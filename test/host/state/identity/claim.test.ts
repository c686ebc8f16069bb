import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { NAME_PATTERN } from '../../../../src/core/base/record.ts'
import { nodeName } from '../../../../src/host/state/identity/claim.ts'

describe('the node name', () => {
  it.each([
    ['node-1', 'node-1'],
    ['Node-1.shop.example.org', 'node-1'],
    ['my_box', 'my-box'],
    ['-edge-', 'edge'],
    ['', 'node'],
    ['localhost', 'node'],
    ['localhost.localdomain', 'node'],
    ['...', 'node'],
  ])('that muster derives from the host name %j is %j', (host, name) => {
    expect(nodeName(host)).toBe(name)
  })

  it('is a valid DNS label for any host name', async () => {
    await fc.assert(
      fc.property(fc.string({ unit: 'binary', maxLength: 300 }), (host) => {
        expect(nodeName(host)).toMatch(NAME_PATTERN)
      }),
    )
  })
})
