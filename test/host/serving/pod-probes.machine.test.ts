/** Runs the probes of the test pod in a network namespace that has only a loopback interface. */
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { failedOutcome, PASSED, unknownOutcome } from '../../../src/core/serving/verdict.ts'
import type { NodeScan } from '../../../src/host/serving/node-scan.ts'
import { putFile, testDirectory } from '../../directories.ts'

/** Probes from a process that stands for the pod. `before` is JavaScript that may change `pid` or start servers. */
async function probe(targets: Partial<NodeScan>, before = ''): Promise<unknown> {
  const survey = { service: null, dns: null, peers: [], entryPoint: null, ...targets }
  const script = `
    import { createSocket } from 'node:dgram'
    import { createServer } from 'node:net'
    import { probeFromPod } from '${join(import.meta.dirname, '../../../src/host/serving/pod-probes.ts')}'
    let pid = String(process.pid)
    ${before}
    console.log(JSON.stringify(await probeFromPod(pid, ${JSON.stringify(survey)})))
    process.exit()`
  const node = [process.execPath, putFile(join(testDirectory(), 'probe.mjs'), script)]
  const { stdout } = await execa('unshare', [
    '--net',
    'sh',
    '-c',
    'ip link set lo up && exec "$@"',
    'sh',
    ...node,
  ])
  return JSON.parse(stdout)
}

const peers = [1, 2].map((port) => ({ host: '127.0.0.1', port }))

it('the cross-node check passes if only the second pod accepts connections', async () => {
  expect(await probe({ peers }, 'createServer().listen(2)')).toMatchObject({ 'cross-node': PASSED })
})

it('each check names its own cause if pods refuse connections and the cluster DNS hangs', async () => {
  const hungDns = `createSocket('udp4').bind(53); createServer().listen(9153)`
  expect(await probe({ peers, dns: '127.0.0.10' }, hungDns)).toMatchObject({
    'cross-node': failedOutcome(
      'a new pod cannot reach pods on other machines, such as 127.0.0.1 (ECONNREFUSED)',
    ),
    dns: failedOutcome('a new pod gets no answer from the cluster DNS at 127.0.0.10 (timeout)'),
    'packet-size': { state: 'failed', reason: expect.stringMatching(/wrong MTU \(timeout\)$/) },
    egress: unknownOutcome('no router answers this machine'),
  })
})

it('the checks are unknown if nsenter is missing', async () => {
  expect(await probe({ peers }, `process.env.PATH = '/nowhere'`)).toMatchObject({
    'cross-node': unknownOutcome('nsenter is not installed'),
  })
})

it('the checks fail if the pod’s process has exited', async () => {
  expect(await probe({ peers }, `pid = '99999999'`)).toMatchObject({
    'cross-node': { state: 'failed', reason: expect.stringContaining('the probe did not run: nsenter') },
  })
})

it('the checks fail if the probe has not finished after 20 seconds', async () => {
  const directory = testDirectory()
  putFile(join(directory, 'nsenter'), '#!/bin/sh\nexec /bin/sleep 600\n', 0o755)
  const hungProbe = `
    import timers from 'node:timers/promises'
    import { syncBuiltinESMExports } from 'node:module'
    const sleep = timers.setTimeout
    timers.setTimeout = (ms, ...rest) => sleep(ms === 20_000 ? 0 : ms, ...rest)
    syncBuiltinESMExports()
    process.env.PATH = '${directory}'`

  expect(await probe({ peers }, hungProbe)).toMatchObject({
    'cross-node': { state: 'failed', reason: expect.stringMatching(/^the probe did not run: .*timed out/) },
  })
})

/** Gives the namespace a default route. The router's address is local, and refuses TCP and UDP. */
const WITH_ROUTER = `
  import { execSync, spawn } from 'node:child_process'
  execSync(\`set -e; ip link add eth0 type veth peer name cable; ip address add 192.0.2.1/24 dev eth0
    ip link set eth0 up; ip link set cable up; ip route add default via 192.0.2.1\`)`

it('the egress check passes if the router refuses the pod just as it refuses the machine', async () => {
  expect(await probe({}, WITH_ROUTER)).toMatchObject({ egress: PASSED })
})

it('the egress check fails if only the machine reaches the router', async () => {
  const isolatedPod = `${WITH_ROUTER}
    const pod = spawn('unshare', ['--net', 'sh', '-c', 'echo ready; read line'])
    await new Promise((resolve) => pod.stdout.once('data', resolve))
    pid = String(pod.pid)`

  expect(await probe({}, isolatedPod)).toMatchObject({
    egress: failedOutcome(
      'a new pod cannot reach the router 192.0.2.1 over TCP, although its machine can (ENETUNREACH)',
    ),
  })
})
