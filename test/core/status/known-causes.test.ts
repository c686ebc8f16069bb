import { expect, it } from 'vitest'
import { withKnownCauses } from '../../../src/core/status/known-causes.ts'

it('the hint of an unreachable Ingress points to a firewall rule that muster has found', () => {
  const [ingress] = withKnownCauses([
    { code: 'ingress.unreachable', severity: 'error', message: 'no answer', hint: 'check the containers' },
    { code: 'firewall.blocks', severity: 'warning', message: 'iptables blocks forwarding', hint: 'open it' },
  ])
  expect(ingress?.hint).toContain('first fix the problem firewall.blocks')
})
