/**
 * `npm run lab -- nemesis` injects faults from a seeded schedule into lab machines with real daemons, etcd and
 * WireGuard, while clients write to the datastore. Afterwards it checks that no acknowledged write was lost and no
 * protocol rule was violated. The seed does not determine the timing, so a failure may not reproduce.
 */
import { randomInt } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { runCommand } from '../sim/campaign/flags.ts'
import { randomFrom } from '../sim/engine/random.ts'
import { errorText } from '../src/core/base/error-text.ts'
import { UNREACHABLE_AFTER_MS } from '../src/core/base/timing.ts'
import { type Check, check } from './demo/checks.ts'
import { Narrator } from './demo/narrator.ts'
import { configuration, newToken } from './machines/configuration.ts'
import type { LabHost } from './machines/host.ts'
import { keyValue } from './machines/key-value.ts'
import { createLab, type Lab, STATE_PATH } from './machines/lab.ts'
import { installMissing } from './machines/packages.ts'
import { whyNoNamespaces } from './machines/privileges.ts'
import { findProgram } from './machines/program.ts'
import { cleanStale } from './machines/registry.ts'
import { until, WaitTimeoutError } from './machines/until.ts'
import { isDistributed, isReady, type LabView } from './machines/view.ts'
import { describeView, StatusWatch } from './machines/watch.ts'
import type { DatastoreServer } from './machines/writer.ts'
import { CREDENTIALS, finalChecks, membersOf } from './nemesis/checks.ts'
import { Clients } from './nemesis/clients.ts'
import { Clock } from './nemesis/clock.ts'
import { type Baseline, baselineOf, countsOf, zeroCounts } from './nemesis/counts.ts'
import { injectFault, type NemesisStage } from './nemesis/faults.ts'
import { NemesisHosts } from './nemesis/hosts.ts'
import { Ledger } from './nemesis/ledger.ts'
import { LogTail } from './nemesis/logs.ts'
import { type NemesisOptions, parseOptions, USAGE } from './nemesis/options.ts'
import { isRecovered } from './nemesis/recovered.ts'
import { RuleChecker } from './nemesis/rule-checker.ts'
import {
  drawSchedule,
  type Lane,
  type NemesisFault,
  type Schedule,
  type ScheduleOptions,
} from './nemesis/schedule.ts'

/** The `--json` output. */
interface Report {
  readonly seed: number
  readonly nodes: number
  readonly seconds: number
  readonly counts: Readonly<Record<string, number>>
  readonly leftOut: Readonly<Record<string, string>>
  readonly checks: readonly Check[]
}

/**
 * The timeout for bootstrap and recovery. It is long, because a daemon that starts with its clock an hour ahead cannot
 * tell whether its mesh paths are alive until the next WireGuard handshake, up to 145 s later.
 */
const TIMEOUT_MS = 180_000
/** How long the cluster must stay healthy. This slightly exceeds the time to detect an unreachable node. */
const LASTING_MS = UNREACHABLE_AFTER_MS + 1_000
/** A generous timeout for a server to return. */
const RECOVERY_MS = 15_000
/** A generous timeout for an election. */
const ELECTION_MS = 6_000
const POLL_MS = 100
/** A short settle time is enough, because all machines start together. */
const SETTLE = '2s'

async function main(args: readonly string[]): Promise<number> {
  const options = parseOptions(args, randomInt(1, 1_000_000))
  const narrator = new Narrator(options.json ? process.stderr : process.stdout)
  cleanStale('nemesis')
  const reason = whyNoNamespaces()
  if (reason !== null) throw new Error(`the nemesis needs machines, and none can be made here: ${reason}`)
  await installMissing('lab', (line) => narrator.print(line))
  // Without libfaketime only the clock fault is left out.
  await installMissing('nemesis', (line) => narrator.print(line)).catch((error: unknown) =>
    narrator.print(narrator.warn(errorText(error))),
  )
  narrator.print(
    `seed ${options.seed}, ${options.nodes} machines (again: npm run lab -- nemesis --seed ${options.seed})`,
  )
  const report = await run(options, narrator)
  if (options.json) console.log(JSON.stringify(report, null, 2))
  printReport(report, narrator)
  return report.checks.every(({ ok }) => ok) ? 0 : 1
}

async function run(options: NemesisOptions, narrator: Narrator): Promise<Report> {
  const program = await findProgram()
  const token = await newToken(program, options.nodes, 'nemesis')
  const config = configuration({ token, distribution: 'etcd', more: { settle: SETTLE } })
  const lab = await createLab({ name: 'nemesis', hosts: options.nodes, config, program })
  try {
    return await new Nemesis(lab, options, narrator).run()
  } finally {
    if (options.logs !== null) await keepLogs(lab, options.logs)
    await lab.destroy()
  }
}

class Nemesis {
  readonly #options: NemesisOptions
  readonly #narrator: Narrator
  readonly #fleet: NemesisHosts
  readonly #watch: StatusWatch
  readonly #checker = new RuleChecker()
  readonly #ledger = new Ledger()
  readonly #injected = new Map<NemesisFault, number>()
  readonly #leftOut = new Map<NemesisFault, string>()
  readonly #checks: Check[] = []
  readonly #tails: readonly { readonly host: LabHost; readonly tail: LogTail }[]
  #baseline: Baseline = new Map()
  #polling: Promise<void> = Promise.resolve()
  #isOver = false

  constructor(lab: Lab, options: NemesisOptions, narrator: Narrator) {
    this.#options = options
    this.#narrator = narrator
    const [smallDisk, jumping] = randomFrom(options.seed, 'nemesis hosts').shuffled(lab.hosts)
    if (smallDisk === undefined || jumping === undefined) throw new Error('two hosts are needed')
    const clock = Clock.of(lab, jumping)
    if (clock === null) this.#leftOut.set('clock', 'libfaketime is not installed')
    this.#fleet = new NemesisHosts({ lab, smallDisk, clock })
    this.#watch = new StatusWatch(() => lab.hosts, 200)
    this.#watch.onChange(({ host, after }) => {
      if (after !== null) this.#checker.status(host.name, after)
    })
    this.#tails = lab.hosts.map((host) => ({ host, tail: new LogTail(host) }))
  }

  async run(): Promise<Report> {
    this.#watch.start()
    this.#polling = this.#poll()
    try {
      await this.#check('a cluster is formed', () => this.#form())
      if (this.#isFine()) await this.#injectFaults()
    } finally {
      this.#isOver = true
      this.#watch.stop()
      await this.#polling
    }
    const counts = countsOf(
      { faults: this.#injected, leftOut: this.#leftOut },
      this.#checker,
      this.#baseline,
      this.#ledger,
    )
    await this.#check('every fault was injected, and had an effect', () => {
      const still = zeroCounts(counts)
      if (still.length > 0) throw new Error(`zero: ${still.join(', ')}`)
      return `${[...this.#injected.values()].reduce((sum, count) => sum + count, 0)} faults`
    })
    return {
      seed: this.#options.seed,
      nodes: this.#options.nodes,
      seconds: Math.round(this.#watch.elapsedMs() / 1_000),
      counts: Object.fromEntries(counts),
      leftOut: Object.fromEntries(this.#leftOut),
      checks: this.#checks,
    }
  }

  async #form(): Promise<string> {
    for (const host of this.#fleet.hosts) await this.#fleet.start(host)
    const took = await this.#untilRecovered()
    return `after ${(took / 1_000).toFixed(1)} s`
  }

  /** Waits until the cluster has stayed healthy for a while, because nodes report stale state right after a fault. */
  async #untilRecovered(): Promise<number> {
    let since: number | null = null
    const hasLasted = (view: LabView): boolean => {
      const now = this.#watch.elapsedMs()
      since = isRecovered(view, this.#fleet.hosts.length) ? (since ?? now) : null
      return since !== null && now - since >= LASTING_MS
    }
    const now = await this.#watch.until('a healthy cluster', hasLasted, TIMEOUT_MS)
    return since ?? now
  }

  async #injectFaults(): Promise<void> {
    const servers = this.#servers()
    const [first] = servers
    if (first === undefined) throw new Error('nobody is a server')
    const datastoreId = (await membersOf(first)).header.cluster_id
    this.#baseline = baselineOf(this.#checker)
    const lanes: Record<Lane, LabHost[]> = {
      servers: servers.map(({ host }) => host),
      agents: this.#fleet.hosts.filter((host) => servers.every((server) => server.host !== host)),
    }
    if (lanes.agents.length === 0) this.#leftOut.set('wipe', 'there are no agents')
    const schedule = this.#draw(lanes)
    this.#narrator.print(`servers: ${lanes.servers.map(({ name }) => name).join(', ')}`)
    const clients = new Clients(
      servers,
      keyValue(() => CREDENTIALS),
      this.#ledger,
      this.#options.seed,
    )
    try {
      await this.#check('every fault could be injected and ended', async () => {
        await Promise.all([
          this.#runLane(lanes, 'servers', schedule),
          this.#runLane(lanes, 'agents', schedule),
        ])
        await this.#heal()
        return `after ${Math.round(this.#watch.elapsedMs() / 1_000)} s`
      })
      await this.#check('everyone is ready again', async () => {
        const before = this.#watch.elapsedMs()
        const took = Math.max(0, (await this.#untilRecovered()) - before)
        return `${(took / 1_000).toFixed(1)} s after the last fault`
      })
    } finally {
      await clients.stop()
    }
    const { view } = this.#watch
    const evidence = {
      fleet: this.#fleet,
      view,
      servers,
      datastoreId,
      ledger: this.#ledger,
      checker: this.#checker,
    }
    this.#checks.push(...(await finalChecks(evidence)))
  }

  #draw(lanes: Readonly<Record<Lane, readonly LabHost[]>>): Schedule {
    const laneOf = (host: LabHost): Lane => (lanes.servers.includes(host) ? 'servers' : 'agents')
    const { smallDisk, clock } = this.#fleet
    const options: ScheduleOptions = {
      ...this.#options.pace,
      agents: lanes.agents.length,
      fullDisk: laneOf(smallDisk),
      clock: clock === null ? null : laneOf(clock.host),
    }
    return drawSchedule(this.#options.seed, options)
  }

  async #runLane(
    lanes: Readonly<Record<Lane, readonly LabHost[]>>,
    lane: Lane,
    schedule: Schedule,
  ): Promise<void> {
    const stage: NemesisStage = {
      fleet: this.#fleet,
      lanes,
      leader: () => this.#leader(lanes[lane]),
      log: (host, text) => this.#narrator.event(this.#watch.elapsedMs(), host, text),
      pass: async (ms) => {
        await sleep(ms)
      },
    }
    const remaining = new Set(schedule[lane].map(({ kind }) => kind))
    const endsAt = this.#watch.elapsedMs() + this.#options.pace.lengthMs
    for (const step of schedule[lane]) {
      // Check the elapsed time, because the seed does not determine how long the waits take.
      if (remaining.size === 0 && this.#watch.elapsedMs() >= endsAt) return
      remaining.delete(step.kind)
      if (step.waitsUntilHealthy && lane === 'servers') await this.#untilServersHealthy(lanes.servers)
      await injectFault(stage, lane, step)
      this.#injected.set(step.kind, (this.#injected.get(step.kind) ?? 0) + 1)
      await stage.pass(step.restMs)
    }
  }

  /** Finds the leader of the latest term. Isolated or paused nodes report older terms. */
  async #leader(hosts: readonly LabHost[]): Promise<LabHost | null> {
    const find = (): LabHost | undefined => {
      const newest = [...this.#watch.view.values()]
        .filter(({ cluster }) => cluster.leader !== null)
        .sort((a, b) => b.cluster.term - a.cluster.term)[0]
      return hosts.find((host) => this.#watch.view.get(host.index)?.self.id === newest?.cluster.leader)
    }
    return until('a leader', find, { timeoutMs: ELECTION_MS }).catch(notInTime)
  }

  /** Waits a limited time for healthy servers, so that a server that stays down cannot prevent further faults. */
  async #untilServersHealthy(servers: readonly LabHost[]): Promise<void> {
    const isHealthy = (view: LabView): boolean => {
      const theirs = new Map([...view].filter(([index]) => servers.some((host) => host.index === index)))
      return isReady(theirs, servers.length) && isDistributed(theirs, servers.length)
    }
    await this.#watch.until('healthy servers', isHealthy, RECOVERY_MS).catch(notInTime)
  }

  async #heal(): Promise<void> {
    this.#narrator.event(this.#watch.elapsedMs(), null, 'the last fault has ended')
    const { lab, clock } = this.#fleet
    await lab.heal()
    if (clock !== null && clock.offset !== 0) await clock.set(0)
  }

  #servers(): DatastoreServer[] {
    return this.#fleet.hosts.flatMap((host) => {
      const self = this.#watch.view.get(host.index)?.self
      return self?.role === 'server' && self.address !== null ? [{ host, address: self.address }] : []
    })
  }

  /** Watches the logs and daemons until the run ends. */
  async #poll(): Promise<void> {
    for (;;) {
      const isLast = this.#isOver
      this.#checker.lines(
        this.#tails.flatMap(({ host, tail }) =>
          tail.readNewEvents().map((line) => ({ host: host.name, line })),
        ),
      )
      await this.#fleet.restartExited()
      if (isLast) return
      await sleep(POLL_MS)
    }
  }

  async #check(name: string, poll: () => string | Promise<string>): Promise<void> {
    const result = await check(name, poll)
    this.#checks.push(result)
    if (!result.ok) {
      this.#narrator.print(this.#narrator.bad(`${name}: ${result.seen ?? 'no'}`))
      this.#narrator.print(describeView(this.#watch.view))
    }
  }

  #isFine(): boolean {
    return this.#checks.every(({ ok }) => ok)
  }
}

function printReport({ counts, leftOut, checks, seed, seconds }: Report, narrator: Narrator): void {
  narrator.heading('What happened')
  for (const [name, count] of Object.entries(counts)) narrator.print(`${String(count).padStart(6)}  ${name}`)
  for (const [name, why] of Object.entries(leftOut))
    narrator.print(`${narrator.warn('left out')}  ${name}: ${why}`)
  narrator.heading('Checks')
  for (const { name, ok, seen } of checks)
    narrator.print(
      `${ok ? narrator.good('ok    ') : narrator.bad('FAILED')}  ${name}${seen === undefined ? '' : ` (${seen})`}`,
    )
  const failed = checks.filter(({ ok }) => !ok).length
  narrator.print(`\nseed ${seed}, ${seconds} s\n${checks.length - failed} passed, ${failed} failed`)
}

async function keepLogs(lab: Lab, directory: string): Promise<void> {
  mkdirSync(directory, { recursive: true })
  for (const host of lab.hosts) {
    writeFileSync(join(directory, `${host.name}.log`), host.log())
    const find = ['find', STATE_PATH, '-name', 'etcd.log', '-exec', 'cat', '{}', ';']
    const output = await host.exec(find).catch(() => null)
    writeFileSync(join(directory, `${host.name}.etcd.log`), output?.stdout ?? '')
  }
}

/** Ignores a timeout, so that the run continues, and rethrows any other error. */
function notInTime(error: unknown): null {
  if (error instanceof WaitTimeoutError) return null
  throw error
}

process.exitCode = await runCommand(USAGE, main)
