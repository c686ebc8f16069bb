import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'

const MODULE = join(import.meta.dirname, '../../../src/host/net/reachability.ts')
const FIREWALL = `nft 'table inet wall { chain in { type filter hook input priority 0; RULE; }; }'`

it.concurrent.for([
  ['the ports are closed', 'true', '127.0.0.1', [true, 'refused']],
  ['there is no route', 'true', '192.0.2.1', [false, null]],
  ['a firewall drops all packets', FIREWALL.replace('RULE', 'drop'), '127.0.0.1', [false, null]],
  [
    'the first datagram is lost',
    FIREWALL.replace('RULE', 'udp dport 9 numgen inc mod 100 == 0 drop'),
    '127.0.0.1',
    [true, 'refused'],
  ],
] as const)('the UDP and TCP reachability probes return a result if %s', async ([, setup, ip, expected]) => {
  const probes = `import { isUdpRefused, probeTcp } from '${MODULE}'
    console.log(JSON.stringify(await Promise.all([isUdpRefused('${ip}', 9), probeTcp('${ip}', 9)])))`
  const script = `ip link set lo up && ${setup} && exec "$0" --input-type=module -e "$1"`

  const { stdout } = await execa('unshare', ['--net', 'sh', '-c', script, process.execPath, probes])
  expect(JSON.parse(stdout)).toEqual(expected)
})
