/**
 * Creates flannel's interface for the pod network, which carries no traffic in the fake. Its address is reachable only
 * inside the cluster, so muster must not mistake it for a LAN address.
 */
import { spawn } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { isSince, scaled } from '../kubernetes/build-info.ts'
import { log } from '../kubernetes/log.ts'
import type { K3sNodeSettings } from './settings.ts'

const NAME = 'flannel.1'

/** flannel recreates its device since version 0.27.4. */
const recreatesDevice = isSince({ 31: 14, 32: 10, 33: 6, 34: 2 })

export function makePodsNetwork(
  { address, dataDirectory, flannelInterface }: K3sNodeSettings,
  backend: string,
): void {
  const directory = join(dataDirectory, 'agent/etc/flannel')
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(dataDirectory, 'agent/kubelet.kubeconfig'), '')
  const configuration = { Network: '10.42.0.0/16', EnableIPv4: true, Backend: { Type: backend } }
  writeFileSync(join(directory, 'net-conf.json'), JSON.stringify(configuration))
  if (backend !== 'vxlan') return
  if (recreatesDevice) watch(flannelInterface)
  if (networkInterfaces()[NAME] !== undefined) return
  // k3s allocates pod subnets in sequence. The fake uses the last octet of the node's address.
  const own = `10.42.${address.split('.').at(-1)}.0`
  // Use a bridge, because some kernels do not support VXLAN.
  const lines = [
    `link add ${NAME} mtu 1370 type bridge`,
    `address add ${own}/32 dev ${NAME}`,
    `link set ${NAME} up`,
    `route replace 10.42.0.0/16 dev ${NAME}`,
  ]
  const ip = spawn('ip', ['-batch', '-'], { stdio: ['pipe', 'ignore', 'inherit'] })
  ip.on('error', (error) => log('error', `flannel: ${error.message}`))
  ip.stdin.end(`${lines.join('\n')}\n`)
}

/**
 * flannel recreates its device once the underlying interface is back. Without IPv6 it then panics, and k3s exits
 * (flannel's `reCreateVxlan` indexes an empty address list).
 */
function watch(below: string): void {
  let wasThere = false
  setInterval(() => {
    const { [NAME]: own, [below]: under } = networkInterfaces()
    wasThere ||= own !== undefined
    if (!wasThere || own !== undefined || under === undefined) return
    log('info', 'vxlan device missing, attempting to recreate...')
    process.stderr.write('panic: runtime error: index out of range [0] with length 0\n')
    process.exit(2)
  }, scaled(1_000))
}
