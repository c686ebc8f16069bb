/** Runs in a network namespace of its own. For each shell script that it receives, it runs the script and the checks. */
import { execa, getEachMessage, sendMessage } from 'execa'
import * as z from 'zod'
import { CLUSTER } from '../../../../sim/engine/defaults.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { checkFirewalls } from '../../../../src/host/observe/preflight/firewall/firewall.ts'
import { checkDuplicateAddresses, checkRoutes } from '../../../../src/host/observe/preflight/lan.ts'

const listen = ['0.0.0.0']
const firewalls = () =>
  checkFirewalls({
    cluster: { ...CLUSTER, vpnMode: 'wireguard', distribution: 'k3s', k3s: defaultKubernetesSettings() },
    interfaceName: 'muster0',
    meshPort: 51_871,
    listen,
    discovery: { mdns: true, peers: [], rendezvous: [] },
  })

for await (const message of getEachMessage()) {
  const { name, script } = z.object({ name: z.string(), script: z.string() }).parse(message)
  const { failed, stderr } = await execa('sh', ['-ec', script], { reject: false })
  const lanCheck = name.startsWith('route') ? checkRoutes : checkDuplicateAddresses
  const checks = await (name.includes('tables') ? firewalls() : lanCheck(listen))
  await sendMessage(JSON.stringify(failed ? { stderr } : (checks.find((check) => check.name === name) ?? {})))
}
