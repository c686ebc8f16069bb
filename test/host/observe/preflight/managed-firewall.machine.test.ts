/** Tests how the rules of ufw and firewalld are judged. test/cloud/firewalls.test.ts reads them from the real programs. */

import { expect, it, vi } from 'vitest'
import { CLUSTER } from '../../../../sim/engine/defaults.ts'
import { severityOf } from '../../../../src/core/base/problem.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { checkFirewalls } from '../../../../src/host/observe/preflight/firewall/firewall.ts'
import type { Rule } from '../../../../src/host/observe/preflight/firewall/rules.ts'
import { readUfw } from '../../../../src/host/observe/preflight/firewall/ufw.ts'

vi.mock('../../../../src/host/observe/preflight/firewall/ufw.ts')
vi.mock('../../../../src/host/base/run-program.ts', () => ({
  runProgram: async () => ({ ok: false, errno: 'ENOENT', exitCode: 252, stdout: '', stderr: '' }),
}))
vi.mock('../../../../src/host/distribution/kubernetes/machine/machine-network.ts', () => ({
  readMachineNetwork: () => ({ ranges: [{ interface: 'eth0', cidr: '192.168.50.20/24' }] }),
}))

async function checkWith(rules: Rule[] | null) {
  vi.mocked(readUfw).mockResolvedValue({ name: 'ufw', rules, reload: [] })
  const [check] = await checkFirewalls({
    cluster: { ...CLUSTER, vpnMode: 'wireguard', distribution: 'k3s', k3s: defaultKubernetesSettings() },
    interfaceName: 'muster0',
    meshPort: 51_871,
    listen: ['0.0.0.0'],
    discovery: { mdns: true, peers: [], rendezvous: [] },
  })
  return check
}

const PORTS = { ports: ['7946/any', '51871/udp', '5353/udp'] }
const MESH = { device: 'muster0' }
const PODS = { from: '10.42.0.0/16' }

const allowingOnly = (...allowed: Partial<Rule>[]): Rule[] =>
  [...allowed, { allows: false }].map((rule) => ({ allows: true, direction: 'in', fix: () => [], ...rule }))

it('a firewall whose rules cannot be read is not checked, and has the note `firewall.unknown`', async () => {
  expect(await checkWith(null)).toMatchObject({
    untested: true,
    problems: [{ code: 'firewall.unknown' }],
  })
})

it.each([
  ['nothing', [], [PORTS, MESH, PODS]],
  ['an error for closed ports', ['error'], [MESH, PODS]],
  ['an error for blocked pods', ['error'], [PORTS, MESH]],
  [
    'a note for ports that are open to another site',
    ['info'],
    [{ ...PORTS, from: '203.0.113.5' }, MESH, PODS],
  ],
  ['a note for pods that are admitted by their bridge', ['info'], [PORTS, MESH, { device: 'cni0' }]],
])('the check of a managed firewall reports %s', async (_, severities, allowed) => {
  const check = await checkWith(allowingOnly(...allowed))
  expect(check?.problems.map(severityOf)).toEqual(severities)
})
