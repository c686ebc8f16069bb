/** Forms a cluster, runs the random steps, and cleans up as documented. A refused command is not a failure. */
import { setTimeout as sleep } from 'node:timers/promises'
import { parseDocument, stringify } from 'yaml'
import { CONFIG_DEFAULTS } from '../../src/config/merging/schema.ts'
import { errorText } from '../../src/core/base/error-text.ts'
import { getText } from '../machines/api.ts'
import type { ExecResult, LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'
import type { LabView } from '../machines/view.ts'
import { describeView } from '../machines/watch.ts'
import { BUG, loggedFailures } from './bugs.ts'
import { hintsFor, isHealthy, isIdle } from './clean-up.ts'
import { BACKUP, CONTEXT, HOME, OPERATOR_KEY, OWN_FILE } from './samples.ts'
import type { OperatorSite } from './site.ts'
import { INITIAL_MACHINES, type Step, stepText } from './steps.ts'
import { Transcript } from './transcript.ts'

/**
 * These timeouts are multiples of the duration of `muster status`, so that they scale with the host's load. After
 * `WATCHED`, a command continues in the background. After `INTERRUPTED`, it is stopped, which endless commands such as
 * those with `--watch` require.
 */
const WATCHED = 4
const INTERRUPTED = 30
/** How long the final clean-up waits for the plan to change. */
const STALLED = 60
const PACE_LEAST_MS = 400
/** One slow response must not stretch the timeouts to minutes. */
const PACE_MOST_MS = 2_000
const TERMINALS = 4
/** The maximum number of attempts for each fix during the final clean-up. */
const TRIES = 3
/** The number of steps between checks of the status and the dashboard. */
const CHECK_EVERY = 10
/** The timeout of each wait, which is generous even for a busy host. */
const TIMEOUT_MS = 600_000

/** This flag selects the local daemon, even if a random `context use` has selected a remote cluster. */
const LOCAL = `--socket=${CONFIG_DEFAULTS.socket}`

export class RandomOperator {
  /** A log of all steps and commands, with the first line of each command's output. */
  readonly transcript: Transcript
  /** Commands that ended with exit code 0. */
  readonly succeeded: (readonly string[])[] = []
  readonly #site: OperatorSite
  /** The machines whose daemons must be running. */
  readonly #started = new Set<LabHost>()
  readonly #terminals = new Set<Promise<unknown>>()
  readonly #violations: string[] = []
  #paceMs = PACE_LEAST_MS

  /** @param onLine is called with each new transcript line */
  constructor(site: OperatorSite, onLine: (line: string) => void) {
    this.#site = site
    this.transcript = new Transcript(onLine)
  }

  /** @throws at the first violation */
  async runSteps(steps: readonly Step[]): Promise<void> {
    this.transcript.note('founding')
    await this.#bootstrap()
    for (const [index, step] of steps.entries()) {
      if (index % CHECK_EVERY === 0) await this.#checkStatus()
      this.transcript.note(`${index + 1}. ${stepText(step)}`)
      await this.#runStep(step, `${index + 1}.`)
      this.#assertNoViolations(await this.#view())
    }
    await Promise.all(this.#terminals)
    await this.#cleanUp()
  }

  async #bootstrap(): Promise<void> {
    const site = this.#site
    const founders = site.hosts.slice(0, INITIAL_MACHINES)
    for (const host of founders)
      await site.writeConfig(host, host.index === 2 ? 'token-only.yaml' : 'first-day.yaml')
    await Promise.all(founders.map((host) => this.#start(host)))
    await this.#until('the cluster has formed', (view) => isHealthy(view, INITIAL_MACHINES))
    // Sets up an operator key and a context on every machine, for commands with --cluster, and saves a backup.
    const first = site.host(1)
    await this.#retryCommand(['operator', 'new', OPERATOR_KEY])
    const key = await this.#retryCommand(['operator', 'public', OPERATOR_KEY])
    await this.#retryCommand(['operator', 'add', '--yes', key])
    await this.#retryCommand(['context', 'add', '--yes', `--key=${OPERATOR_KEY}`, CONTEXT, first.address])
    await this.#retryCommand(['snapshot', 'save', LOCAL, BACKUP])
    const home = await site.shell(first, `tar -C ${HOME} -c operator.key .config | base64`)
    for (const host of site.hosts.slice(1)) await site.shell(host, `base64 -d | tar -C ${HOME} -x`, home)
  }

  async #runStep(step: Step, label: string): Promise<void> {
    const site = this.#site
    const host = site.host(step.machine)
    switch (step.kind) {
      case 'type': {
        while (this.#terminals.size >= TERMINALS) await Promise.race(this.#terminals)
        const typed = this.#type(host, step.words, label, INTERRUPTED * this.#paceMs)
        this.#terminals.add(typed)
        void typed.then(() => this.#terminals.delete(typed))
        await Promise.race([typed, sleep(WATCHED * this.#paceMs)])
        return
      }
      case 'restart':
        await this.#edit(host, step.edits, label)
        this.#started.delete(host)
        if (step.how === 'power cut') await site.cutPower(host)
        else await (step.how === 'kill' ? host.kill9() : host.stop())
        return this.#start(host)
      case 'join':
        return this.#join(host)
      case 'off':
        if ((await host.status())?.self.role === 'server') return
        this.#started.delete(host)
        return site.lab.powerOff(host)
      case 'on':
        if (this.#started.has(host)) return
        await site.powerOn(host)
        return this.#start(host)
    }
  }

  async #join(host: LabHost): Promise<void> {
    const token = await this.#retryCommand(['token', 'pin', LOCAL])
    await this.#site.write(host, OWN_FILE, stringify({ muster: { token } }))
    if (this.#started.delete(host)) await host.stop()
    await this.#start(host)
  }

  async #type(
    host: LabHost,
    words: readonly string[],
    label: string,
    timeoutMs?: number,
  ): Promise<ExecResult> {
    const result = await this.#site.muster(host, words, timeoutMs)
    const { exitCode, stdout, stderr } = result
    const [output = ''] = (exitCode === 0 ? stdout : stderr).split('\n')
    this.transcript.note(`    ${label} → ${exitCode} ${output.replace(/muster1\w+/g, 'TOKEN').slice(0, 200)}`)
    if (exitCode === 0) this.succeeded.push(words)
    if (BUG.test(`${stdout}\n${stderr}`))
      this.#violations.push(`${label} printed a bug:\n${stdout}\n${stderr}`)
    return result
  }

  #announce(host: LabHost, words: readonly string[]): Promise<ExecResult> {
    this.transcript.note(stepText({ kind: 'type', machine: host.index, words }))
    return this.#type(host, words, '')
  }

  /** Retries a command on the first machine until it succeeds, in case of an election. @returns its output */
  #retryCommand(words: readonly string[]): Promise<string> {
    return this.#until(`muster ${words.join(' ')}`, async () => {
      const { exitCode, stdout } = await this.#announce(this.#site.host(1), words)
      return exitCode === 0 && stdout
    })
  }

  async #edit(host: LabHost, edits: Readonly<Record<string, unknown>>, label: string): Promise<void> {
    const before = await this.#site.shell(host, `cat ${OWN_FILE}`)
    let keys = Object.keys(edits)
    while (keys.length > 0) {
      const document = parseDocument(before)
      for (const key of keys) document.setIn(['muster', ...key.split('.')], document.createNode(edits[key]))
      await this.#site.write(host, OWN_FILE, String(document))
      const { exitCode, stderr } = await this.#type(host, ['config', 'check'], `${label} config check`)
      if (exitCode === 0) return this.transcript.note(`    ${label} kept ${keys.join(' ')}`)
      keys = withoutRefused(keys, stderr)
    }
    await this.#site.write(host, OWN_FILE, before)
  }

  async #start(host: LabHost): Promise<void> {
    await this.#site.start(host)
    this.#started.add(host)
    await this.#until(`${host.name} answers`, (view) => view.has(host.index))
  }

  async #cleanUp(): Promise<void> {
    const { hosts } = this.#site
    this.transcript.note('tidying up')
    // A token rotation locks out machines that were still pending, so give them the new token, as the status advises.
    const members = (await this.#until('the first machine answers', (view) => view.get(1) ?? false)).nodes
    for (const host of hosts.slice(INITIAL_MACHINES))
      if (!members.some(({ name, role }) => name === host.name && role !== 'pending')) await this.#join(host)
    const tried: string[] = []
    let plan = { index: -1, since: performance.now() }
    await this.#until('the cluster is ready', async (view) => {
      const index = Math.max(...[...view.values()].map(({ cluster }) => cluster.planIndex ?? 0))
      if (index > plan.index) plan = { index, since: performance.now() }
      const isStalled = performance.now() - plan.since > STALLED * this.#paceMs
      const fixes = hintsFor(view, isStalled).filter(
        ({ words }) => tried.filter((each) => each === words.join()).length < TRIES,
      )
      // A rollout may wait forever for an unavailable release. The cluster must still be ready in that case.
      if (isHealthy(view, hosts.length) && (isIdle(view) || (isStalled && fixes.length === 0))) return true
      for (const { machine, words } of fixes) {
        tried.push(words.join())
        await this.#announce(this.#site.host(machine), [...words, LOCAL])
        // A fix needs a moment to show in the status.
        await sleep(WATCHED * this.#paceMs)
      }
      return false
    })
    this.transcript.note('ready')
  }

  /** Times `muster status` and loads the dashboard on the first machine, whose dashboard port is never randomised. */
  async #checkStatus(): Promise<void> {
    const host = this.#site.host(1)
    const began = performance.now()
    await this.#type(host, ['status', LOCAL], 'status')
    this.#paceMs = Math.min(PACE_MOST_MS, Math.max(PACE_LEAST_MS, performance.now() - began))
    const address = (await host.status())?.self.address
    if (address != null)
      await host.exec([
        'curl',
        '--silent',
        '--max-time',
        '5',
        `http://${address}:${CONFIG_DEFAULTS.page.port}/`,
      ])
  }

  /** Reads the status of all started daemons. It also requests their metrics, to detect internal errors there. */
  async #view(): Promise<LabView> {
    const all = [...this.#started].map(async (host) => {
      await getText(host.access.socket(), '/metrics', 2_000).catch((error: unknown) => {
        if (BUG.test(errorText(error))) this.#violations.push(`${host.name}: ${errorText(error)}`)
      })
      const status = await host.status()
      return status === null ? [] : [[host.index, status] as const]
    })
    return new Map((await Promise.all(all)).flat())
  }

  /** Waits for a condition, but throws as soon as a violation such as a daemon crash occurs. */
  async #until<T>(what: string, look: (view: LabView) => T | false | Promise<T | false>): Promise<T> {
    let view: LabView = new Map()
    const outcome = await until(
      what,
      async () => {
        view = await this.#view()
        if (this.#violationsIn(view).length > 0) return { seen: false as const }
        const seen = await look(view)
        return seen !== false && { seen }
      },
      { timeoutMs: TIMEOUT_MS, everyMs: 500, describe: () => describeView(view) },
    )
    this.#assertNoViolations(view)
    if (outcome.seen === false) throw new Error(`a fault came before ${what}`)
    return outcome.seen
  }

  #assertNoViolations(view: LabView): void {
    const errors = this.#violationsIn(view)
    if (errors.length > 0) throw new Error(errors.join('\n'))
  }

  #violationsIn(view: LabView): string[] {
    const ended = [...this.#started]
      .filter((host) => !host.running)
      .map((host) => `the daemon of ${host.name} has ended:\n${host.log().slice(-2_000)}`)
    const logged = loggedFailures(this.#site.hosts)
    const shown = [...view.values()].flatMap(({ self, problems }) =>
      problems
        .filter(({ message, hint }) => BUG.test(`${message} ${hint}`))
        .map(({ code, message }) => `${self.name} shows ${code}: ${message}`),
    )
    return [...this.#violations, ...logged, ...shown, ...ended]
  }
}

/** Drops the keys that the `config check` errors name, or else those in the named section, or else all keys. */
function withoutRefused(keys: readonly string[], output: string): string[] {
  const errors = output.split('\n').filter((line) => line.startsWith('muster: ') && !line.includes('warning'))
  for (const depth of [Number.POSITIVE_INFINITY, 3, 2, 1]) {
    const isNamed = (key: string): boolean =>
      errors.some((line) => line.includes(`muster.${key.split('.').slice(0, depth).join('.')}`))
    if (keys.some(isNamed)) return keys.filter((key) => !isNamed(key))
  }
  return []
}
