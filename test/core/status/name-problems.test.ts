import { expect, it } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { memberNameProblems } from '../../../src/core/status/name-problems.ts'

const id = nodeId('12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8')

it.each([
  ['node', 'node', 1],
  ['node-pxc8', 'node', 1],
  ['dietpi', 'witness', 1],
  ['unassigned-hostname', 'witness', 1],
  ['dietpi', 'dietpi', 0],
  ['node-1a2b', 'node-1a2b', 0],
  ['rack-1', 'spare', 0],
])('the member %s with the host name %s causes %i placeholder warnings', (name, hostName, count) => {
  expect(memberNameProblems([{ id, name, role: 'agent' }], () => hostName)).toHaveLength(count)
})
