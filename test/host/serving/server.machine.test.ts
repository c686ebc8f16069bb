/** Tests the serving checks for which servers probe each other. server-checks.ts runs them on a private LAN. */
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, expect, it } from 'vitest'
import type { Scenario } from './server-checks.ts'

const setUp = `ip link set lo up && ip link add eth0 type veth peer name eth1 && ip address add 192.168.50.20/24 dev eth0 &&
  ip link set eth0 up && ip link set eth1 up && until ip link show eth0 | grep -q 'state UP'; do sleep 0.1; done; exec "$@"`
const machine = execa(
  'unshare',
  ['--net', 'sh', '-c', setUp, 'sh', process.execPath, join(import.meta.dirname, 'server-checks.ts')],
  { ipc: true, reject: false, stderr: 'inherit' },
)
afterAll(() => void machine.kill())

async function run(scenario: Scenario): Promise<unknown> {
  const [answer] = await Promise.all([machine.getOneMessage(), machine.sendMessage(JSON.stringify(scenario))])
  return answer
}

it.each<[Scenario['servers'], string, string]>([
  [['is down', 'connects'], 'passed', 'passed'],
  [['cannot connect', 'connects'], 'passed', 'passed'],
  [['is down', 'cannot connect'], 'failed', 'failed'],
  [['is down', 'is down'], 'failed', 'skipped'],
])(
  'with the other servers %j, the lan check is %s and the inbound check is %s',
  async (servers, lan, inbound) => {
    expect(await run({ servers, hasBalancer: true, isPodReachable: true })).toMatchObject({ lan, inbound })
  },
)

it.each([true, false])(
  'a server probes the test pod if the machine has no load balancer pod, and finds that its reachability is %s',
  async (isPodReachable) => {
    expect(await run({ servers: [], hasBalancer: false, isPodReachable })).toMatchObject({
      answerToPeer: [isPodReachable],
    })
  },
)
