/**
 * `muster run -- CMD`, for a person or a program such as kured. The daemon decides; this asks until a
 * majority permits the command, and stays until the node is healthy.
 */
import { basename } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Command as CliCommand } from 'commander'
import { guardedCommandSchema } from '../core/plan/command-rollout.ts'
import type { CommandAnswer } from '../core/plan/commands.ts'
import type { StatusDocument } from '../core/status/status.ts'
import type { DaemonClient } from '../host/api/client.ts'
import { durationText } from '../host/api/status-text.ts'
import { type GatedProcess, startGatedProcess } from '../host/os/guarded-commands/gated-process.ts'
import {
  type CommandOptions,
  confirmSendPrint,
  sendCommand,
  withCommandOptions,
  withYesOption,
} from './framework/cluster-command.ts'
import type { Context } from './framework/context.ts'
import { CliError, EXIT, UsageError } from './framework/errors.ts'
import { isDaemonAway } from './status/daemon-away.ts'
import { parseDuration } from './terminal/duration.ts'

interface Options extends CommandOptions {
  readonly timeout: string
  readonly settle: string
  readonly acceptDowntime?: true
  readonly reboots?: true
  readonly all?: true
  readonly drain?: true
}

/** So often that the leader remembers who came first. */
const RETRY_MS = 1_000
const POLL_MS = 250
/** By then this node sees its own act in the plan, or somebody ended it. */
const OWN_LOCK_VISIBLE_MS = 15_000
/** 128 + SIGINT, as in shells. */
const INTERRUPTED = 130
/** The command succeeded, but a serving check fails after it. */
const CHECK_FAILED = 123

const HELP = `
The command waits until no other server is down or about to go down, and a majority of the servers confirms that they are
healthy without this node. Then it runs. Nothing else that could take a server down starts until this node is healthy
again: mesh, Kubernetes, and the checks of os.health. That also holds after a reboot, for as long as it takes. If the
machine will not come back, run \`muster lock break\`. Clusters with one or two servers need --accept-downtime.

After \`reboot\`, \`systemctl reboot\`, \`shutdown -r\` and the like, or with --reboots, the machine has to boot first.
Ctrl-C before the command starts leaves nothing behind. On an agent, you need an operator's --key.

With --all every machine runs it, one after another: servers first, each while the others are a healthy majority, the
leader last; then agents. Start it on any server, or elsewhere with an operator's --key. It continues by itself, and
\`muster rollout status\` shows how far it is, and \`muster rollout output\` what the command printed. Between two machines it
waits until the apps have their replicas again. If the command fails, or a machine is not healthy within --timeout, the
rollout halts: \`muster rollout resume\` runs the command there again, and \`muster rollout abort\` ends the rollout. The
command runs as root, without input. All machines store it, and so does the history: put no secrets into it.

Exit codes: that of the command; 123 if it succeeded, but a serving check still fails 5 minutes later; 125 if it never
started (refused, or timed out), 130 if you interrupted it before it started, 2 wrong usage, 3 no daemon answers. With
--json {"act", "exitCode", "returned"}, with "failedCheck" if a check fails, and the command's output on stderr. With
--all: 0 accepted, 1 refused; {"ok": true, "message"}.

Examples:
  muster run -- systemctl reboot          for kured: --reboot-command="muster run -- systemctl reboot"
  muster run --timeout 2h --why "new firmware" -- ./update-firmware
  muster run --drain -- reboot
  muster run --all --drain --timeout 2h --why "weekly updates" -- sh -c '
    apt-get update &&
    apt-get -y --with-new-pkgs -o Dpkg::Options::=--force-confold -o DPkg::Lock::Timeout=600 upgrade &&
    { [ ! -e /run/reboot-required ] || reboot; }'`

export function addRun(program: CliCommand, context: Context): void {
  withYesOption(withCommandOptions(program.command('run')))
    .summary('run a command that may take this node down, or any command on all machines')
    .description('Runs a command that may take this node down, while no other server is down.')
    .usage('[options] -- <command...>')
    .argument('<command...>', 'with its arguments')
    .option('--all', 'on every machine of the cluster, one after another')
    .option('--drain', 'move the pods away first, so that an app with replicas fails no request')
    .option(
      '--timeout <time>',
      'give up if it cannot start within this time; with --all: the time for each machine',
      '30m',
    )
    .option('--settle <time>', 'how long to wait for the node to be healthy afterwards', '10m')
    .option('--accept-downtime', 'even if too few servers are left, and the cluster is down meanwhile')
    .option('--reboots', 'the command reboots the machine: wait until it has booted')
    .addHelpText('after', HELP)
    .action((words: string[], options: Options) =>
      options.all === true ? runAll(words, options, context) : run(words, options, context),
    )
}

async function runAll(words: string[], options: Options, context: Context): Promise<void> {
  const errand = guardedCommandSchema.safeParse({
    words,
    reboots: options.reboots === true || isReboot(words),
    drains: options.drain === true,
    timeoutMs: parseDuration(options.timeout),
    acceptDowntime: options.acceptDowntime === true,
  })
  if (errand.success) {
    await confirmSendPrint({ verb: 'run-all', ...errand.data }, null, options, context)
    const cluster = context.cluster() === null ? '' : ` --cluster ${context.cluster()}`
    if (!options.json) context.remark(`\`muster${cluster} rollout output\` shows what it printed.`)
    return
  }
  const [issue] = errand.error.issues
  if (issue?.path[0] === 'timeoutMs')
    throw new UsageError(`--timeout ${options.timeout} is out of range`, 'give each machine 1m to 24h')
  throw new UsageError(
    issue?.message ?? 'this is not a valid command',
    'put a long one into a script on the machines',
  )
}

async function run(words: readonly string[], options: Options, context: Context): Promise<void> {
  const timeoutMs = parseDuration(options.timeout)
  const settleMs = parseDuration(options.settle)
  const client = context.connect(options)
  const reboots = options.reboots === true || isReboot(words)
  const { self } = await client.status()
  // With --json, stdout is one document.
  const gated = await startGatedProcess(words, ['inherit', options.json === true ? 2 : 'inherit', 'inherit'])
  if (gated === null)
    throw new CliError(
      'MUSTER_E_NOT_RUN',
      'the shell that should run the command exited at once',
      'check /bin/sh',
    )
  const stop = new AbortController()
  let isBegun = false
  const unlisten = context.io.onSignal((name) => {
    // A terminal sends Ctrl-C to the command itself.
    if (isBegun && name !== 'SIGINT') gated.signal(name)
    stop.abort()
  })
  try {
    const asking: LockRequest = { client, options, context, self, timeoutMs, stop: stop.signal, said: '' }
    const attempt = await waitForPermission(asking, gated, reboots)
    isBegun = true
    gated.open()
    const exitCode = await gated.ended
    await client.endGuardedCommand({ process: gated.process, code: exitCode }).catch(ignoreAbsence)
    const isGone = reboots && exitCode === 0
    if (isGone) context.remark(`this machine holds act ${attempt} until it has booted and is healthy`)
    const end: LockEnd = isGone
      ? { returned: false }
      : await waitUntilReleased(asking, attempt, settleMs, context)
    const { failedCheck } = end
    if (failedCheck !== undefined) context.remark(`muster: after the command, ${failedCheck}`)
    if (options.json) context.printJson({ act: attempt, exitCode, ...end })
    context.end(exitCode === 0 && failedCheck !== undefined ? CHECK_FAILED : exitCode)
  } catch (error) {
    if (!(error instanceof Interrupted)) throw error
    if (options.json)
      context.printJson({ error: { code: 'MUSTER_E_NOT_RUN', message: error.message, hint: '' } })
    context.remark(`muster: ${error.message}`)
    context.end(INTERRUPTED)
  } finally {
    gated.shut()
    unlisten()
  }
}

/** Also inside `nsenter` and the like. */
function isReboot(words: readonly string[]): boolean {
  const names = words.map((word) => basename(word))
  const after = (name: string): readonly string[] => {
    const at = names.indexOf(name)
    return at < 0 ? [] : words.slice(at + 1)
  }
  if (names[0] === 'reboot' || after('systemctl').some((word) => word === 'reboot' || word === 'kexec'))
    return true
  return after('shutdown').some((word) => word === '-r' || word === '--reboot')
}

class Interrupted extends Error {}

interface LockRequest {
  readonly client: DaemonClient
  readonly options: Options
  readonly context: Context
  readonly self: StatusDocument['self']
  readonly timeoutMs: number
  readonly stop: AbortSignal
  /** The last remark, so that it is made only once. */
  said: string
}

async function waitForPermission(
  asking: LockRequest,
  gated: GatedProcess,
  reboots: boolean,
): Promise<number> {
  const { client, options, context, self } = asking
  const over = context.io.timeout(asking.timeoutMs)
  let held: number | null = null
  for (;;) {
    if (over.aborted || asking.stop.aborted) {
      gated.shut()
      await releaseLock(asking, gated, held)
      if (asking.stop.aborted) throw new Interrupted('interrupted before the command started: no act is held')
      throw notInTime(asking)
    }
    const answer: CommandAnswer | null = await ifDaemonAnswers(async () => {
      if (held !== null) {
        const attempt = held
        const drained = options.drain === true ? await drain(asking, attempt) : null
        if (drained?.ok === false) return drained
        return await client.beginGuardedCommand({ attempt, process: gated.process, reboots })
      }
      const { acceptDowntime = false } = options
      return await sendCommand({ verb: 'act-run', node: self.id, acceptDowntime }, options, asking.context)
    })
    if (answer?.ok === true && held !== null) return held
    if (answer?.ok === true) held = await lockOfThisNode(asking, over)
    else if (answer !== null && held !== null && !answer.later) held = null
    else if (answer !== null && !answer.later)
      throw new CliError('MUSTER_E_NOT_RUN', answer.message, answer.hint ?? '')
    else await explainWait(asking, answer)
    if (answer?.ok !== true) await pause(RETRY_MS, over, asking.stop)
  }
}

/** @throws if pods stay. The act then ends, and they may come back. */
async function drain({ client, self }: LockRequest, attempt: number): Promise<CommandAnswer> {
  const answer = await client.drainForGuardedCommand({ attempt })
  if (answer.ok || answer.later) return answer
  const { act } = await client.status()
  if (act?.attempt !== attempt || act.node !== self.name) return answer
  await client.cancelGuardedCommand({ attempt })
  throw new CliError('MUSTER_E_NOT_RUN', answer.message, answer.hint ?? '')
}

/** Null while the daemon restarts: ask again. */
async function ifDaemonAnswers<T>(ask: () => Promise<T>): Promise<T | null> {
  try {
    return await ask()
  } catch (error) {
    if (!isDaemonAway(error)) throw error
    return null
  }
}

/** Null if somebody ended it. */
async function lockOfThisNode(
  { client, self, stop }: LockRequest,
  over: AbortSignal,
): Promise<number | null> {
  for (let ms = 0; ms < OWN_LOCK_VISIBLE_MS && !stop.aborted && !over.aborted; ms += POLL_MS) {
    const act = (await ifDaemonAnswers(() => client.status()))?.act ?? null
    if (act?.kind === 'run' && act.node === self.name) return act.attempt
    await pause(POLL_MS, over, stop)
  }
  return null
}

async function releaseLock(
  { client, self }: LockRequest,
  gated: GatedProcess,
  held: number | null,
): Promise<void> {
  await gated.ended
  const act = (await ifDaemonAnswers(() => client.status()))?.act ?? null
  const isOurs = act?.kind === 'run' && act.node === self.name && (held === null || act.attempt === held)
  if (!isOurs) return
  await client.endGuardedCommand({ process: gated.process, code: EXIT.notRun }).catch(ignoreAbsence)
  await client.cancelGuardedCommand({ attempt: act.attempt }).catch(ignoreAbsence)
}

function notInTime({ timeoutMs, said }: LockRequest): CliError {
  return new CliError(
    'MUSTER_E_NOT_RUN',
    `the command did not start within ${durationText(timeoutMs)}${said === '' ? '' : `: ${said}`}`,
    'allow more time with --timeout; `muster lock list` and `muster status` show what it waited for',
  )
}

async function explainWait(asking: LockRequest, answer: CommandAnswer | null): Promise<void> {
  const act = (await ifDaemonAnswers(() => asking.client.status()))?.act ?? null
  const why = answer?.message ?? 'the daemon does not answer'
  const by =
    act?.by == null ? '' : `, requested by ${act.by.who}${act.by.why === null ? '' : ` (${act.by.why})`}`
  const isHeld = act !== null && why.includes(`act ${act.attempt} `)
  if (why === asking.said) return
  asking.said = why
  asking.context.remark(`waiting: ${why}${isHeld ? `, for ${durationText(act.ageMs)}${by}` : ''}`)
}

interface LockEnd {
  /** Whether the machine has released the disruption lock. */
  readonly returned: boolean
  readonly failedCheck?: string | undefined
}

async function waitUntilReleased(
  { client, self, stop }: LockRequest,
  attempt: number,
  settleMs: number,
  context: Context,
): Promise<LockEnd> {
  let failedCheck: string | undefined
  const over = context.io.timeout(settleMs)
  context.remark(`waiting until ${self.name} is healthy again; until then it holds act ${attempt}`)
  while (!over.aborted && !stop.aborted) {
    const status = await ifDaemonAnswers(() => client.status())
    if (status !== null) {
      failedCheck = status.nodes.find(({ id }) => id === self.id)?.serving?.failed
      if (status.act?.attempt !== attempt) return { returned: true, failedCheck }
    }
    await pause(POLL_MS, over, stop)
  }
  context.remark(`${self.name} still holds act ${attempt}, and releases it once it is healthy`)
  return { returned: false, failedCheck }
}

const pause = (ms: number, ...ends: readonly AbortSignal[]): Promise<void> =>
  sleep(ms, undefined, { signal: AbortSignal.any([...ends]) }).catch(() => undefined)

function ignoreAbsence(error: unknown): void {
  if (!isDaemonAway(error)) throw error
}
