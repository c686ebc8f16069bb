/**
 * Members of real etcd clusters on loopback, each with its own directory. `close` kills all started processes
 * by their IDs.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { processesMatching } from '../../../../lab/machines/registry.ts'
import { until } from '../../../../lab/machines/until.ts'
import { digest, nodeId } from '../../../../src/core/base/ids.ts'
import type {
  DatastoreMember,
  DistributionSpec,
  ObservedDistributionState,
} from '../../../../src/core/plan/specs.ts'
import { readTextOrNull } from '../../../../src/host/base/files/read.ts'
import { startDistribution } from '../../../../src/host/distribution/distribution.ts'
import { connectEtcd, type EtcdClient } from '../../../../src/host/distribution/etcd/client.ts'
import { issueCredentials } from '../../../../src/host/distribution/etcd/pki.ts'
import type { ClientCredentials } from '../../../../src/host/distribution/kubernetes/api.ts'
import type { Distribution } from '../../../../src/host/distribution/reconciler/reconciler.ts'

export const CLIENT_PORT = 23_790
export const PEER_PORT = 23_800
export const ETCD = '/usr/bin/etcd'
/** A generous timeout for each wait. It is not a performance requirement. */
const WAIT_MS = 180_000

export type EtcdOrder = Extract<DistributionSpec, { kind: 'etcd' }>

export const GENESIS = digest('a1'.repeat(32))
export const SECRET = new Uint8Array(32).fill(7)

/** One machine that runs the etcd distribution under test. */
export class EtcdLabMember {
  readonly self: DatastoreMember
  readonly directory: string
  readonly runDirectory: string
  readonly clientUrl: string
  readonly peerUrl: string
  /** The events since the last start. */
  events: string[] = []
  /** All events, log fields and facts, across restarts. */
  readonly reports: unknown[] = []
  #distribution: Distribution | null = null

  constructor(root: string, address: string, name: string) {
    this.self = { id: nodeId(`id-${name}`), name, address }
    this.directory = join(root, name, 'state')
    this.runDirectory = join(root, name, 'run')
    this.clientUrl = `https://${address}:${CLIENT_PORT}`
    this.peerUrl = `https://${address}:${PEER_PORT}`
    mkdirSync(this.directory, { recursive: true })
  }

  get distribution(): Distribution {
    if (this.#distribution === null) throw new Error(`${this.self.name} was not started`)
    return this.#distribution
  }

  get facts(): ObservedDistributionState {
    return this.distribution.observedState()
  }

  get problems(): string[] {
    return this.facts.problems.map((problem) => problem.code)
  }

  start(overrides: Partial<Parameters<typeof startDistribution>[0]> = {}): this {
    const events: string[] = []
    this.events = events
    this.#distribution = startDistribution({
      directory: this.directory,
      runDirectory: this.runDirectory,
      clientPort: CLIENT_PORT,
      peerPort: PEER_PORT,
      onObservedState: (facts) => this.reports.push(facts),
      log: (level, event, fields) => {
        events.push(event)
        this.reports.push({ level, event, fields })
      },
      count: (counter) => this.reports.push(counter),
      ...overrides,
    })
    return this
  }

  order(action: EtcdOrder['action'], more: Partial<EtcdOrder> = {}): EtcdOrder {
    return {
      kind: 'etcd',
      action,
      epoch: 1,
      made: 1,
      genesis: GENESIS,
      self: this.self,
      members: [],
      clusterId: null,
      gone: [],
      evict: [],
      secret: SECRET,
      ...more,
    }
  }

  apply(action: EtcdOrder['action'], more: Partial<EtcdOrder> = {}): void {
    this.distribution.apply(this.order(action, more))
  }

  async until(what: string, condition: (facts: ObservedDistributionState) => boolean): Promise<void> {
    await until(`${this.self.name}: ${what}`, () => condition(this.facts), {
      timeoutMs: WAIT_MS,
      everyMs: 25,
      describe: () => JSON.stringify([this.facts, this.events]),
    })
  }

  untilHealthy(): Promise<void> {
    return this.until('healthy', (facts) => facts.healthy)
  }

  /** Waits for the problem, and returns its message and hint. */
  async untilProblem(code: string): Promise<string> {
    await this.until(code, (facts) => facts.problems.some((problem) => problem.code === code))
    const found = this.facts.problems.find((problem) => problem.code === code)
    return `${found?.message} (${found?.hint})`
  }

  /**
   * Runs the distribution in a separate process.
   * @param until the event after which it gets SIGKILL, or null if the script from `writeKillerScript` kills it
   */
  async runUntilKilled(order: EtcdOrder, until: string | null, etcdBinary = ETCD): Promise<void> {
    const job = {
      directory: this.directory,
      runDirectory: this.runDirectory,
      clientPort: CLIENT_PORT,
      peerPort: PEER_PORT,
      etcdBinary,
      order: { ...order, secret: [...order.secret] },
    }
    const script = join(import.meta.dirname, 'etcd-daemon.ts')
    const daemon: ChildProcess = spawn(process.execPath, [script, JSON.stringify(job)], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    daemon.stdout?.setEncoding('utf8').on('data', (text: string) => {
      if (until !== null && text.includes(`${until}\n`)) daemon.kill('SIGKILL')
    })
    const [, signal] = await once(daemon, 'exit')
    if (signal !== 'SIGKILL') throw new Error('the daemon ended by itself')
  }

  /** Stops the distribution but leaves etcd running, as an update of muster does. */
  async leave(): Promise<void> {
    await this.#distribution?.stop(true)
  }

  async stop(): Promise<void> {
    await this.#distribution?.stop()
  }

  /** The PID of etcd, or null if it is not running. */
  get etcdPid(): number | null {
    return processesMatching(`--data-dir=${this.directory}/data/etcd`)[0] ?? null
  }

  /** Kills etcd and waits until it has exited. */
  async kill(): Promise<void> {
    const pid = this.etcdPid
    if (pid === null) return
    process.kill(pid, 'SIGKILL')
    await until(`${this.self.name}: its etcd is gone`, () => this.etcdPid !== pid, { everyMs: 25 })
  }

  /** Deletes all data, as if the disk were replaced. */
  wipe(): void {
    rmSync(this.directory, { recursive: true })
    mkdirSync(this.directory)
  }

  /** Runs etcdctl with the distribution's certificates, and returns its output. */
  async etcdctl(...args: string[]): Promise<string> {
    const keys = join(this.runDirectory, 'etcd')
    const files = [
      '--cacert',
      `${keys}/ca.pem`,
      '--cert',
      `${keys}/client.pem`,
      '--key',
      `${keys}/client.pem`,
    ]
    const env = { ETCDCTL_API: '3' }
    return (await execa('etcdctl', ['--endpoints', this.clientUrl, ...files, ...args], { env })).stdout
  }
}

let labs = 0

export class EtcdLab {
  readonly root = mkdtempSync(join(tmpdir(), 'muster-distribution-'))
  readonly #net: string
  readonly #members: EtcdLabMember[] = []
  readonly #mounts: string[] = []
  #api: EtcdClient | null = null

  constructor() {
    labs += 1
    // Use a separate loopback range, because several test runs may share the host.
    this.#net = `127.${64 + (process.pid % 128)}.${labs}`
  }

  member(n: number, name = `node-${n}`): EtcdLabMember {
    const member = new EtcdLabMember(this.root, `${this.#net}.${n}`, name)
    this.#members.push(member)
    return member
  }

  async api(): Promise<EtcdClient> {
    this.#api ??= connectEtcd(await this.keys())
    return this.#api
  }

  keys(): Promise<ClientCredentials> {
    return issueCredentials(join(this.root, 'keys'), SECRET, { name: 'test', address: `${this.#net}.250` })
  }

  /** Writes the shell script as a fake `etcd`, replacing any previous one. */
  program(name: string, script: string): string {
    const directory = join(this.root, name)
    mkdirSync(directory, { recursive: true })
    const path = join(directory, 'etcd')
    rmSync(path, { force: true })
    writeFileSync(path, `#!/bin/sh\n${script}\n`, { mode: 0o755 })
    return path
  }

  /** Writes an `etcd` wrapper script that kills the daemon that starts it, and returns the script's path. */
  writeKillerScript(then: 'etcd runs' | 'nothing runs'): string {
    const last = then === 'etcd runs' ? `exec ${ETCD} "$@"` : 'exit 1'
    const script = `[ "$1" = --version ] && exec ${ETCD} --version\nkill -9 $PPID\n${last}`
    return this.program(`killer-${then === 'etcd runs' ? 'starts' : 'only'}`, script)
  }

  /** Raises etcd's NOSPACE alarm through the HTTP API, because etcdctl cannot raise alarms. */
  async raiseSpaceAlarm(member: EtcdLabMember): Promise<void> {
    const keys = join(member.runDirectory, 'etcd')
    const client = readFileSync(join(keys, 'client.pem'))
    const outgoing = request(`${member.clientUrl}/v3/maintenance/alarm`, {
      method: 'POST',
      ca: readFileSync(join(keys, 'ca.pem')),
      cert: client,
      key: client,
    })
    outgoing.end(JSON.stringify({ action: 'ACTIVATE', alarm: 'NOSPACE' }))
    const [response] = await once(outgoing, 'response')
    response.resume()
    if (response.statusCode !== 200) throw new Error(`etcd refuses the alarm: ${response.statusCode}`)
  }

  /** Fills the member's disk until `freeSpace` is called. */
  fill(member: EtcdLabMember): { freeSpace(): void } {
    const mount = (...args: string[]): void => {
      execFileSync('mount', ['-t', 'tmpfs', ...args, 'none', member.directory])
    }
    mount('-o', 'size=1m')
    this.#mounts.push(member.directory)
    return { freeSpace: () => mount('-o', 'remount,size=300m') }
  }

  async close(): Promise<void> {
    this.#api?.close()
    await Promise.all(this.#members.map((member) => member.leave()))
    for (const pid of processesMatching(this.root)) {
      try {
        process.kill(pid, 'SIGKILL')
      } catch {
        // The process has already exited.
      }
    }
    await until('nothing runs any more', () => processesMatching(this.root).length === 0, { everyMs: 25 })
    for (const directory of this.#mounts) execFileSync('umount', ['-l', directory])
    rmSync(this.root, { recursive: true, force: true })
  }
}

/** Occupies the port, and returns a function that releases it. */
export async function occupy(address: string, port: number): Promise<() => Promise<void>> {
  const server = createServer()
  server.listen(port, address)
  await once(server, 'listening')
  return async () => {
    server.close()
    await once(server, 'close')
  }
}

export function commandLine(pid: number): string {
  return readTextOrNull(`/proc/${pid}/cmdline`) ?? ''
}
