/** Runs muster's code inside the AppArmor guest. The argument is a mesh node's number, 1 or 2. init.sh reads the output. */
import { nodeId } from '../../../src/core/base/ids.ts'
import { runProgram } from '../../../src/host/base/run-program.ts'
import { startMesh } from '../../../src/host/net/mesh/mesh.ts'
import { wireguardKeys } from '../../../src/host/state/identity/wireguard-keys.ts'

const own = Number(process.argv[2])
const other = 3 - own
const keysOf = (node: number) => wireguardKeys(new Uint8Array(32).fill(node))

// This denial is intended. It proves that the profile confines this node's wg.
console.log(`key file: ${(await runProgram('wg', ['set', 'muster0', 'private-key', '/init'])).why}`)

const mesh = startMesh({
  interfaceName: 'muster0',
  listenPort: 51_871,
  privateKey: keysOf(own).privateKey,
  isClusterInternal: () => false,
  services: () => [],
  podsBypassMesh: () => false,
  onObservedState: (facts) => console.log(JSON.stringify(facts)),
  log: () => undefined,
  count: () => undefined,
})
mesh.apply({
  mode: 'wireguard',
  address: `10.86.0.${own}`,
  cidr: '10.86.0.0/16',
  network: 'apparmor',
  name: `node-${own}`,
  peers: [
    {
      id: nodeId(`node-${other}`),
      name: `node-${other}`,
      address: `10.86.0.${other}`,
      wireguardKey: keysOf(other).publicKey,
      endpoints: [`192.0.2.${other}:51871`],
      session: null,
    },
  ],
})
// Keeps the process running until the guest powers off.
setInterval(() => undefined, 60_000)
