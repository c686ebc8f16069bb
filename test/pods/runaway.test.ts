/** Runs a pod without limits on each of three small servers with systemd. The tests share one cluster. */
import { spawn } from 'node:child_process'
import { statfsSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import type { Request } from '../../lab/bench/apps/client.ts'
import { EXAMPLE_APP } from '../../lab/k3s/with-add-ons.ts'
import { until } from '../../lab/machines/until.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import { ADDRESS, bootSmallServers, LIMITS, type SmallServers } from '../../lab/manual/small-servers.ts'
import { kubectl, readyStatus, shell } from '../cloud/helpers.ts'
import { cachedProgram } from '../e2e/cluster.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const WAIT = { timeoutMs: 240_000, everyMs: 10_000 }
/** Each fault lasts for at least this many requests, which take a minute. */
const REQUESTS = 300

const BURN = 'for i in $(busybox seq 8); do while :; do :; done & done; wait'
const FLOOD = 'busybox yes "$(busybox head -c 48k /dev/urandom | busybox base64 -w 1000)"'
/** Allocates 300 MiB, and then `mebibytes` more each second. The last dd keeps all its input in one buffer. */
const leak = (mebibytes: number): string => `take() { busybox dd if=/dev/zero bs=1M count=$1 status=none; }
  (take 300; while take ${mebibytes}; do busybox sleep 1; done) | busybox dd bs=2000M iflag=fullblock of=/dev/null`

const onEveryServer = (name: string, script: string): string => `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: ${name}}
spec:
  selector: {matchLabels: {app: ${name}}}
  template:
    metadata: {labels: {app: ${name}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: "busybox:1.37.0", command: [busybox, sh, -c, ${JSON.stringify(script)}]}]
`

/** Returns what changes if a service restarts, a leader or the shared address is lost, or a machine fails over. */
const stateOf = async (server: DebianMachine) => ({
  processes: await shell(server, "systemctl show -P MainPID muster k3s; pgrep -lx 'containerd|wireguard-go'"),
  muster: (await server.journal('--unit=muster')).match(
    /.*(leader\.\w|address\.dropped(?!.*fitter)|failover\.begun).*/g,
  ),
  k3s: (await server.journal('--unit=k3s')).match(/elected leader \w+ at term \d+|Node became not ready/g),
})

describeNeeds(['containerd', 'images'], 'three servers with little CPU, memory and disk', () => {
  let site: SmallServers
  let first: DebianMachine
  let requests: Request[] = []
  const pods = (): Promise<string> => kubectl(first, 'get pods -A -o wide')

  beforeAll(async () => {
    site = await bootSmallServers(await cachedProgram(), testedK3s.binary ?? '', testedK3s.images ?? '')
    first = site.servers[0] ?? expect.fail('there is no server')
    await Promise.all(site.servers.map((server) => shell(server, 'systemctl start muster')))
    await readyStatus(first, 3)
    await kubectl(first, 'apply -f -', EXAMPLE_APP)
    const script = join(import.meta.dirname, '../../lab/bench/apps/client.ts')
    const [file, ...args] = site.client.access.inside([process.execPath, script, ADDRESS, 'shop'])
    createInterface(spawn(file, args).stdout).on('line', (line) => requests.push(JSON.parse(line)))
    const isSettled = async (): Promise<boolean> => {
      const listed = await pods()
      const isChanging = /Terminating|Pending|Creating|0\/\d +Running/.test(listed)
      return !isChanging && listed.match(/ traefik-/g)?.length === 2 && requests.at(-1)?.failure === null
    }
    await until('the shop and the add-ons run', isSettled, { ...WAIT, describe: pods })
    site.limit()
  })
  afterAll(() => site?.destroy())

  it('offer all their CPU and memory to pods', async () => {
    const { items } = JSON.parse(await kubectl(first, 'get nodes -o json'))
    const memory = expect.stringMatching(
      `^(${LIMITS.memoryBytes / 2 ** 30}Gi|${LIMITS.memoryBytes / 2 ** 10}Ki)$`,
    )
    expect(items).toHaveLength(3)
    for (const { status } of items)
      expect(status.allocatable).toMatchObject({ cpu: status.capacity.cpu, memory })
  })

  /**
   * Runs the pod until `muster status` has reported it for every server. Returns the fraction of the example app's
   * requests that failed.
   */
  async function expectSurvival(name: string, script: string, reportPattern: RegExp): Promise<number> {
    const before = await Promise.all(site.servers.map(stateOf))
    for (const state of before) expect.soft(Object.values(state)).not.toContain(null)
    await kubectl(first, 'apply -f -', onEveryServer(name, script))
    onTestFinished(async () => void (await kubectl(first, `delete daemonset ${name} --cascade=foreground`)))
    requests = []
    const named = new Set<string | undefined>()
    let status = ''
    const isOver = async (): Promise<boolean> => {
      const write = await first.run(['k3s', 'kubectl', 'create', 'configmap', `${name}-${requests.length}`])
      expect.soft(write.exitCode, write.stderr).toBe(0)
      for (const { bavail, blocks } of site.servers.map((server) => statfsSync(server.outside('/'))))
        expect.soft(bavail / blocks).toBeGreaterThan(0.15)
      status = (await first.run(['muster', 'status'])).stdout
      for (const [, machine] of status.matchAll(reportPattern)) named.add(machine)
      return named.size === 3 && requests.length >= REQUESTS
    }
    await until('status has named the pod on every server', isOver, { ...WAIT, describe: () => status })
    const failed = requests.filter(({ failure }) => failure !== null)
    console.log(`${name}: ${failed.length} of ${requests.length} requests failed\n${status}`)
    expect.soft(await Promise.all(site.servers.map(stateOf))).toEqual(before)
    return failed.length / requests.length
  }

  it.each([
    ['burns CPU', 'burn', BURN, /(node-\d): default\/burn-\w+ uses \S+ CPU/g],
    ['floods its log', 'flood', FLOOD, /(node-\d): default\/flood-\w+ writes/g],
    ['leaks memory slowly', 'slow', leak(8), /(node-\d).*killed.* default\/slow-/g],
  ])(
    'keep serving an app while another pod %s, and report that pod by name',
    async (_, name, script, reportPattern) => {
      // Apps compete with the runaway pod, so single requests can time out.
      expect(await expectSurvival(name, script, reportPattern)).toBeLessThan(0.05)
    },
  )

  it('keep or resume serving an app after another pod rapidly exhausts memory, and report that pod’s name', async () => {
    await expectSurvival('fast', leak(50), /(node-\d).*killed.* default\/fast-/g)
    await until('the shop answers', () => requests.at(-1)?.failure === null)
  })
})
