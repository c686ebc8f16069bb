/** A machine that runs only muster's distribution module. The test sends the orders that a plan would produce. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { DISK_PATH, signal } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import { digest, nodeId } from '../../src/core/base/ids.ts'
import type { KubernetesKind } from '../../src/core/base/settings.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import type { DatastoreMember, KubernetesSpec, ObservedDistributionState } from '../../src/core/plan/specs.ts'
import type { ServiceManager } from '../../src/host/distribution/service/service.ts'
import { k3sOrder } from '../host/distribution/k3s/fixtures.ts'
import { K3S, type K3sMachine, scriptPids, TIMEOUT_MS } from './machines.ts'
import { testedK3s } from './tested-program.ts'

export const GENESIS = digest('a1'.repeat(32))
export const SECRET = new Uint8Array(32).fill(7)
export const AGENT_SECRET = new Uint8Array(32).fill(9)
const DAEMON = join(import.meta.dirname, 'distribution-daemon.ts')
export const STATE = `${DISK_PATH}/muster`

/** Returns the default settings for tests, merged with `more`. */
export function settings(more: Partial<KubernetesSettings> = {}): KubernetesSettings {
  const plain = defaultKubernetesSettings()
  const args = [...testedK3s.serverArguments]
  return { ...plain, server: { ...plain.server, args }, ...more }
}

/** Returns the default settings with additional server arguments. */
export const serverArguments = (...args: string[]): KubernetesSettings => {
  const base = settings()
  return { ...base, server: { ...base.server, args: [...base.server.args, ...args] } }
}

type AnyNode = Pick<DistributionNode, 'self' | 'facts'>

/** Returns the fields of an order that come from the plan. `first` is the bootstrap server. */
export function planOf(
  first: AnyNode,
  node: AnyNode,
  members: readonly AnyNode[],
  more: Partial<KubernetesSpec> = {},
): Partial<KubernetesSpec> {
  const selves = members.map(({ self }) => self)
  return {
    clusterId: first.facts?.clusterId ?? null,
    members: selves.filter(({ name }) => name !== node.self.name),
    servers: [...new Map([...selves, node.self].map((self) => [self.name, self])).values()],
    ...more,
  }
}

interface WorkloadResult {
  readonly change: 'drain' | 'uncordon'
  readonly mustUncordon: boolean | null
  readonly fault: string | null
}

interface DaemonOptions {
  readonly drainTimeoutMs?: number
  /** If null, the daemon detects the machine's service manager. */
  readonly serviceManager?: ServiceManager | null
  /** The command prefix that enters the service manager's namespaces. */
  readonly within?: readonly string[]
}

/** The Kubernetes program (k3s or k0s) that the distribution module manages. */
export interface ManagedProgram {
  readonly kind: KubernetesKind
  readonly dataDirectory: string
  readonly binary: string
  /** The directory through which daemons exchange files, or null if they exchange none. */
  readonly sharedDir: string | null
  settings(): KubernetesSettings
}

export const MANAGED_K3S: ManagedProgram = {
  kind: 'k3s',
  dataDirectory: '/var/lib/rancher/k3s',
  binary: K3S,
  sharedDir: null,
  settings: () => settings(),
}

export class DistributionNode<Machine extends Pick<K3sMachine, 'host' | 'read'> = K3sMachine> {
  readonly machine: Machine
  readonly #program: ManagedProgram
  readonly self: DatastoreMember
  /** The log events of the most recently started daemon. */
  events: string[] = []
  facts: ObservedDistributionState | null = null
  /** The output of all daemon runs, which tests search for secrets. */
  output = ''
  #daemon: ChildProcess | null = null
  #errors = ''
  /** The callbacks of pending drain and uncordon requests. */
  #ended: ((result: WorkloadResult) => void)[] = []
  #kubeconfigs: ((text: string) => void)[] = []

  constructor(machine: Machine, program: ManagedProgram = MANAGED_K3S) {
    this.machine = machine
    this.#program = program
    const { name, address } = machine.host
    this.self = { id: nodeId(`id-${name}`), name, address }
  }

  start(
    binary: string | null = this.#program.binary,
    { drainTimeoutMs = TIMEOUT_MS, serviceManager = 'own', within = [] }: DaemonOptions = {},
  ): this {
    const { kind, dataDirectory, sharedDir } = this.#program
    const options = {
      kind,
      sharedDir,
      directory: STATE,
      runDirectory: '/run/muster.run',
      dataDirectory,
      binary,
      externalDatastore: null,
      drainTimeoutMs,
      serviceManager,
    }
    const [file, ...args] = this.machine.host.access.inside([
      ...within,
      process.execPath,
      DAEMON,
      JSON.stringify(options),
    ])
    const daemon = spawn(file, args, {
      stdio: ['pipe', 'pipe', 'pipe'],
      env: { PATH: '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', HOME: '/root' },
    })
    this.#daemon = daemon
    this.events = []
    this.facts = null
    daemon.stdin.on('error', () => undefined)
    daemon.stderr.on('data', (chunk: Buffer) => {
      this.#errors += chunk.toString()
    })
    createInterface({ input: daemon.stdout }).on('line', (line) => {
      this.output += `${line}\n`
      const reported = JSON.parse(line) as {
        facts?: ObservedDistributionState
        event?: string
        workload?: WorkloadResult
        kubeconfig?: string
      }
      if (reported.facts !== undefined) this.facts = reported.facts
      if (reported.event !== undefined) this.events.push(reported.event)
      if (reported.workload !== undefined) this.#ended.shift()?.(reported.workload)
      if (reported.kubeconfig !== undefined) this.#kubeconfigs.shift()?.(reported.kubeconfig)
    })
    return this
  }

  order(action: KubernetesSpec['action'], more: Partial<KubernetesSpec> = {}): KubernetesSpec {
    const mine = more.settings ?? this.#program.settings()
    const revision = more.revision ?? 1
    return {
      ...k3sOrder(),
      kind: this.#program.kind,
      action,
      genesis: GENESIS,
      self: this.self,
      servers: [this.self, ...(more.members ?? [])],
      secret: SECRET,
      agentSecret: AGENT_SECRET,
      settings: mine,
      revision,
      version: mine.version,
      prepare: { revision, settings: mine },
      ...more,
    }
  }

  apply(action: KubernetesSpec['action'], more: Partial<KubernetesSpec> = {}): void {
    const order = this.order(action, more)
    const asNumbers = (_key: string, value: unknown): unknown =>
      value instanceof Uint8Array ? [...value] : value
    this.#send(JSON.stringify(order, asNumbers))
  }

  /** Sends a line to the daemon. Throws if no daemon runs, because the caller would wait forever. */
  #send(line: string): void {
    if (this.#daemon === null) throw new Error(`${this.self.name} has no daemon`)
    this.#daemon.stdin?.write(`${line}\n`)
  }

  /** Drains or uncordons the Node, as muster does before and after a reboot. */
  changeWorkload(change: WorkloadResult['change']): Promise<WorkloadResult> {
    const { promise, resolve } = Promise.withResolvers<WorkloadResult>()
    this.#ended.push(resolve)
    this.#send(JSON.stringify({ workload: change }))
    return promise
  }

  /** Returns the administrator's kubeconfig for this address, or the error message. */
  kubeconfig(address: string): Promise<string> {
    const { promise, resolve } = Promise.withResolvers<string>()
    this.#kubeconfigs.push(resolve)
    this.#send(JSON.stringify({ kubeconfig: address }))
    return promise
  }

  async until(
    what: string,
    predicate: (facts: ObservedDistributionState) => boolean,
  ): Promise<ObservedDistributionState> {
    return until(
      `${this.self.name}: ${what}`,
      () => (this.facts !== null && predicate(this.facts) ? this.facts : null),
      {
        timeoutMs: TIMEOUT_MS,
        everyMs: 25,
        describe: () =>
          `${JSON.stringify(this.facts, null, 1)}\n${this.events.join(' ')}\n${this.#errors.slice(-2_000)}\n${this.programLog()}`,
      },
    )
  }

  /** Waits until the daemon reports a healthy datastore. */
  untilHealthy(): Promise<ObservedDistributionState> {
    return this.until('healthy', ({ healthy }) => healthy)
  }

  untilReady(): Promise<ObservedDistributionState> {
    return this.until('ready', ({ ready }) => ready)
  }

  /** Waits for a problem, and returns its message and hint. */
  async untilProblem(code: string): Promise<string> {
    const { problems } = await this.until(code, (facts) => facts.problems.some((each) => each.code === code))
    const found = problems.find((each) => each.code === code)
    return `${found?.message} (${found?.hint})`
  }

  /** Returns the current problem codes, except for warnings about an old release. */
  problemCodes(): string[] {
    const codes = this.facts?.problems.map(({ code }) => code) ?? []
    return codes.filter((code) => !code.endsWith('.old-release'))
  }

  /** Returns the last lines of the k3s or k0s log. */
  programLog(): string {
    return this.machine.read(`disk/muster/${this.#program.kind}.log`).split('\n').slice(-15).join('\n')
  }

  /** Kills the daemon and leaves k3s or k0s running, as during an update of muster. */
  async killDaemon(): Promise<void> {
    await this.#end(async () => {
      for (const pid of await scriptPids(this.machine.host, 'distribution-daemon.ts')) signal(pid, 'SIGKILL')
    })
  }

  /** Stops the daemon and the program gracefully. */
  async stop(): Promise<void> {
    await this.#end(async (daemon) => {
      daemon.stdin?.end()
    })
  }

  async #end(how: (daemon: ChildProcess) => Promise<void>): Promise<void> {
    const daemon = this.#daemon
    if (daemon === null || daemon.exitCode !== null || daemon.signalCode !== null) return
    const gone = once(daemon, 'exit')
    await how(daemon)
    await gone
    this.#daemon = null
  }
}
