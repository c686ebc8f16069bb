/**
 * Three machines boot one OS image with one token, and become servers of the real k3s. They then upgrade to a rebuilt
 * image while a client polls the example app at the shared address. To save CPU time, CoreDNS is the only add-on, and
 * the client uses a NodePort. end-to-end-with-app.test.ts covers the installer and the Ingress on one machine.
 */
import { constants, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { execa } from 'execa'
import { afterAll, afterEach, beforeAll, describe, expect } from 'vitest'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { membersIn } from '../../lab/boot/rack.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { ServerRack, SLOWDOWN } from '../../lab/boot/server-rack.ts'
import { EXAMPLE_APP, supplyBuild } from '../../lab/k3s/with-add-ons.ts'
import { PollingClient } from '../../lab/machines/polling-client.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { until } from '../../lab/machines/until.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { useSharedDirectory } from '../directories.ts'
import { leaveOut } from '../left-out.ts'
import { ADDRESS, APP_FILE, machinesFile } from './machines-file.ts'
import { stepsOf } from './steps.ts'

const NAME = 'three machines with one OS image'
const MACHINES = 3
const STEP_MS = SLOWDOWN * 30 * 60_000
const LONG_WAIT = { timeoutMs: STEP_MS, everyMs: SLOWDOWN * 5_000 }
/** By the machines' clocks, the client pauses for a second between requests, and waits five seconds for a response. */
const PACE = { pauseS: SLOWDOWN, timeoutS: SLOWDOWN * 5 }
/** The app counts as available after this many consecutive responses. */
const STEADY = 10
const NODE_PORT = 30_080
const APP_URL = `http://${ADDRESS}:${NODE_PORT}/`
const NODE_PORT_SERVICE = `apiVersion: v1
kind: Service
metadata: {name: shop-port, namespace: default}
spec: {type: NodePort, selector: {app: shop}, ports: [{port: 8080, nodePort: ${NODE_PORT}}]}
`
const ONLY_COREDNS = '--disable=traefik,servicelb,local-storage,metrics-server'

const k3s = fileIn(process.env, 'K3S_BIN')
const images = fileIn(process.env, 'K3S_IMAGES', constants.R_OK)
if (k3s === null || images === null) leaveOut(NAME, 'K3S_BIN and K3S_IMAGES')
else describe(NAME, () => runScenario(k3s, images))

function areAllReady({ nodes }: StatusDocument): boolean {
  const ready = nodes.filter(({ role, alive, stage }) => role === 'server' && alive && stage === 'ready')
  return ready.length === MACHINES
}

function runScenario(program: string, archives: string): void {
  const step = stepsOf(STEP_MS)
  const directory = resolve(process.env.RACK_DIRECTORY || useSharedDirectory('/var/tmp'))
  const cloudConfig = join(directory, 'machines.yaml')
  const firstImage = join(directory, 'first.img')
  const nextImage = join(directory, 'next.img')
  const sshKey = join(directory, 'ssh-key')
  /** Runs muster on the host's network, which reaches the Debian mirror. */
  let builder: RemoteOperator
  let operator: RemoteOperator
  let rack: ServerRack
  let client: PollingClient
  let lastProgress = ''

  beforeAll(async () => {
    mkdirSync(directory, { recursive: true, mode: 0o700 })
    const { muster } = await buildMuster()
    builder = new RemoteOperator(muster, directory)
    if (!existsSync(cloudConfig)) await writeBuildFiles()
    // Build both images first, because a build would take CPU time from the running machines.
    for (const image of [firstImage, nextImage])
      if (!existsSync(image)) await builder.muster('image', 'build', cloudConfig, '--output', image)
    rack = await ServerRack.of(directory, MACHINES)
    operator = new RemoteOperator(rack.onLan(rack.inMachineTime(muster)), directory)
    await rack.powerOn(firstImage)
    client = new PollingClient(APP_URL, (argv) => rack.onLan(argv), PACE)
    await until('all machines have an address', () => rack.addresses.length === MACHINES, LONG_WAIT)
    await operator.addContext(rack.addresses)
  }, STEP_MS)
  afterEach(({ task }) => {
    if (task.result?.state === 'fail') process.stderr.write(rack.screens)
  })
  afterAll(async () => {
    await client?.[Symbol.asyncDispose]()
    await rack?.[Symbol.asyncDispose]()
  })

  async function writeBuildFiles(): Promise<void> {
    const token = await builder.muster('token', 'new', '--expect', String(MACHINES), '--network', 'lab')
    const distribution = { ...(await supplyBuild(directory, program, archives)), args: [ONLY_COREDNS] }
    await execa('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', sshKey])
    const publicKey = readFileSync(`${sshKey}.pub`, 'utf8').trim()
    writeFileSync(join(directory, APP_FILE), `${EXAMPLE_APP}---\n${NODE_PORT_SERVICE}`)
    writeFileSync(cloudConfig, machinesFile(token, distribution, publicKey), { mode: 0o600 })
  }

  async function runOnLan(...argv: readonly string[]): Promise<string> {
    const [command, ...args] = rack.onLan(argv)
    return (await execa(command, args, { stdin: 'ignore' })).stdout
  }

  function ssh(address: string, script: string): Promise<string> {
    const options = ['-oBatchMode=yes', '-oStrictHostKeyChecking=no', '-oUserKnownHostsFile=/dev/null']
    return runOnLan('ssh', '-F', 'none', '-i', sshKey, ...options, `root@${address}`, script)
  }

  const kubectl = (args: string): Promise<string> => ssh(ADDRESS, `k3s kubectl ${args}`)

  /** Waits for a status, and prints the progress, because the wait can take an hour. */
  function untilStatus(what: string, holds: (status: StatusDocument) => boolean): Promise<StatusDocument> {
    return operator.until(what, (status) => {
      const progress = [
        ...status.nodes.map(({ name, role, stage }) => `${name}: ${role}, ${stage}`),
        ...(status.rollout?.nodes ?? []).map(({ name, state, detail }) => `${name}: ${detail ?? state}`),
        ...status.problems.map(({ code }) => code),
        `shared address: ${status.cluster.address?.holder ?? 'no holder'}`,
      ].join('; ')
      if (progress !== lastProgress) process.stderr.write(`${new Date().toISOString()} ${progress}\n`)
      lastProgress = progress
      return holds(status)
    })
  }

  async function whenServing(): Promise<StatusDocument> {
    const status = await untilStatus('three ready servers', areAllReady)
    await until('the app responds', () => client.consecutiveSuccesses >= STEADY, LONG_WAIT)
    await until('all replicas are ready', () => kubectl('rollout status deployment/shop'), LONG_WAIT)
    return status
  }

  /** A busy machine may time out. Repeating the command is safe, and resumes the upload. */
  async function tryToStartUpgrade(): Promise<boolean> {
    try {
      await operator.runCommand('upgrade', nextImage, '--yes')
      return true
    } catch (error) {
      process.stderr.write(`${error}\n`)
      return false
    }
  }

  step('become three k3s servers on cgroup v2 that serve the app at the shared address', async () => {
    const { nodes } = await whenServing()
    const etcdNodes = await kubectl('get nodes --selector node-role.kubernetes.io/etcd --output name')
    expect(etcdNodes.split('\n').sort()).toEqual(nodes.map(({ name }) => `node/${name}`).sort())
    expect(await ssh(ADDRESS, 'stat --file-system --format %T /sys/fs/cgroup')).toBe('cgroup2fs')
    expect(await ssh(ADDRESS, 'ip -brief link show type wireguard')).toContain('muster')
    expect(await runOnLan('curl', '-fsS', APP_URL)).toBe('Welcome to the shop.')
  })

  step('upgrade to a rebuilt OS image while the app keeps responding at the shared address', async () => {
    const before = await whenServing()
    expect(before.rollout?.state ?? 'done', 'the last rollout on the kept disks').toBe('done')
    client.resetStats()
    await until('the upgrade is accepted', tryToStartUpgrade, LONG_WAIT)
    const { rollout } = await untilStatus(
      'the end of the rollout',
      ({ rollout }) =>
        rollout !== null && rollout.target !== before.rollout?.target && rollout.state !== 'running',
    )
    const { asked, failed, longestGapMs } = client.answers
    const gapMs = Math.round(longestGapMs / SLOWDOWN)
    console.log(`${failed} of ${asked} requests failed; the longest time between responses was ${gapMs} ms`)
    for (const failure of client.failures) console.log(failure)
    expect(rollout).toMatchObject({ state: 'done', reason: null })
    // Another run on the kept disks needs a newer image.
    rmSync(nextImage)

    const after = await whenServing()
    expect(membersIn(after)).toEqual(membersIn(before))
    expect(before.nodes.map(({ os }) => os.version)).not.toContain(rollout?.target)
    for (const { os } of after.nodes) expect(os).toMatchObject({ slot: 'active', version: rollout?.target })
    // The goal is none, but the shared address can leave each server once, and each move drops open connections.
    expect(client.answers.failed).toBeLessThanOrEqual(MACHINES)
  })
}
