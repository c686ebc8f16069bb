/**
 * Implements `muster run`, for operators and for tools such as kured. It acquires the disruption lock, which lets only
 * one server go down at a time. It then runs the command, and waits until the node is healthy again. With --all, it
 * starts a rollout of the command instead.
 *
 * In the API, `act` is the disruption lock, `attempt` is the lock's ID, and `later` marks a temporary refusal.
 */

import { basename } from 'node:path'
import type { Command as CliCommand } from 'commander'
import { guardedCommandSchema } from '../core/plan/command-rollout.ts'
import type { CommandAnswer } from '../core/plan/commands.ts'
import type { StatusDocument } from '../core/status/status.ts'
import type { DaemonClient } from '../host/api/client.ts'
import { durationText } from '../host/api/status-text.ts'
import { type GatedProcess, startGatedProcess } from '../host/os/guarded-commands/gated-process.ts'
import {
  type CommandOptions,
  confirmSendAndPrint,
  sendCommand,
  withCommandOptions,
  withYesOption,
} from './framework/cluster-command.ts'
import type { Context } from './framework/context.ts'
import { CliError, EXIT, UsageError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { KEEP_WAITING, queryDaemon, waitFor } from './framework/query-daemon.ts'
import { isDaemonUnavailable } from './status/daemon-unavailable.ts'
import { parseDuration } from './terminal/duration.ts'

interface RunOptions extends CommandOptions {
  readonly timeout: string
  readonly settle: string
  readonly acceptDowntime?: true
  readonly reboots?: true
  readonly all?: true
  readonly drain?: true
}

/**
 * How often `muster run` repeats its request for the disruption lock. The repeated requests also keep this node in the
 * queue of nodes that are waiting for the lock.
 */
const LOCK_RETRY_INTERVAL_MS = 1_000
const STATUS_POLL_INTERVAL_MS = 250
/**
 * After the leader grants the disruption lock, how long to wait for this node's copy of the plan to show the grant. On
 * timeout, the node requests the lock again.
 */
const LOCK_VISIBLE_TIMEOUT_MS = 15_000
/** The exit code after Ctrl-C: 128 + SIGINT, as in shells. */
const EXIT_INTERRUPTED = 130
/** The exit code if the command succeeded but a health check of the node fails afterwards. */
const EXIT_CHECK_FAILED = 123

const HELP = `
The node takes the disruption lock before the command runs. It waits until no other server is down or about to go down,
and until a majority of the servers confirms that they are healthy without this node. Clusters with one or two servers
need --accept-downtime. On an agent, you need an operator key (--key). You can safely cancel the wait with Ctrl-C.

The node holds the lock until its mesh, Kubernetes and os.health checks are healthy again, even across a reboot. After
\`reboot\`, \`systemctl reboot\`, \`shutdown -r\` and similar commands, or with --reboots, the lock is held at least
until the machine has rebooted. The lock has no time limit: if the machine will not come back, run \`muster lock
break\`.

With --all, a rollout runs the command on one machine at a time. Servers go first with the leader last, each only while
the others form a healthy majority. Agents follow. Between machines, the rollout waits until the apps have all their
replicas again. Start it on any server, or elsewhere with an operator key. It continues in the background: \`muster
rollout status\` shows the progress, and \`muster rollout output\` shows the output.

The rollout halts if the command fails, or if a machine is not healthy within --timeout. \`muster rollout resume\`
retries on that machine, and \`muster rollout abort\` ends the rollout. The command runs as root, without stdin. Do not
put secrets into it, because it is stored on all machines and in the history.

Exit codes: the command's own exit code, or 123 if it succeeded but a serving check still fails 5 minutes later, 125 if
it never started (rejected or timed out), 130 if you interrupted the wait, 2 usage error, 3 daemon unreachable. With
--all: 0 accepted, 1 rejected.

JSON output: {"act", "exitCode", "returned"}, plus "failedCheck" if a check fails. "act" is the lock number, and
"returned" says whether the lock was released. The command's output goes to stderr. With --all, the JSON output is
{"ok": true, "message"}.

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
    .helpGroup(HELP_GROUPS.cluster)
    .summary('run a disruptive command safely, on this machine or on all machines')
    .description('Runs a disruptive command, such as a reboot, on this node once no other server is down.')
    .usage('[options] -- <command...>')
    .argument('<command...>', 'the command and its arguments')
    .option('--all', 'run the command on every machine, one at a time')
    .option('--drain', 'drain the node first, so that replicated apps keep serving requests')
    .option(
      '--timeout <time>',
      'how long to wait for the lock; with --all, the time limit for each machine',
      '30m',
    )
    .option('--settle <time>', 'how long to wait for the node to be healthy afterwards', '10m')
    .option('--accept-downtime', 'continue even if taking this server down makes the cluster unavailable')
    .option('--reboots', 'the command reboots the machine: wait until it has booted')
    .addHelpText('after', HELP)
    .action((args: string[], options: RunOptions) =>
      options.all === true ? runAll(args, options, context) : runLocally(args, options, context),
    )
}

async function runAll(args: string[], options: RunOptions, context: Context): Promise<void> {
  const parsed = guardedCommandSchema.safeParse({
    words: args,
    reboots: options.reboots === true || isReboot(args),
    drains: options.drain === true,
    timeoutMs: parseDuration(options.timeout),
    acceptDowntime: options.acceptDowntime === true,
  })
  if (parsed.success) {
    await confirmSendAndPrint({ verb: 'run-all', ...parsed.data }, null, options, context)
    const clusterOption = context.cluster() === null ? '' : ` --cluster ${context.cluster()}`
    if (!options.json) {
      context.printNote(`\`muster${clusterOption} rollout output\` shows the command’s output.`)
    }
    return
  }

  const [issue] = parsed.error.issues
  if (issue?.path[0] === 'timeoutMs') {
    throw new UsageError(
      `--timeout ${options.timeout} is out of range`,
      'with --all, the timeout for each machine must be from 1m to 24h',
    )
  }
  throw new UsageError(
    issue?.message ?? 'this is not a valid command',
    'put a long command into a script on the machines',
  )
}

async function runLocally(args: readonly string[], options: RunOptions, context: Context): Promise<void> {
  const timeoutMs = parseDuration(options.timeout)
  const settleMs = parseDuration(options.settle)
  const client = context.connect(options)
  const reboots = options.reboots === true || isReboot(args)
  const { self } = await client.status()

  // With --json, the command's output goes to stderr, so that stdout contains only the JSON document.
  // The process is created now, but runs the command only after `open()`. The array holds its stdin, stdout and stderr.
  const gatedProcess = await startGatedProcess(args, [
    'inherit',
    options.json === true ? 2 : 'inherit',
    'inherit',
  ])
  if (gatedProcess === null) {
    throw new CliError(
      'MUSTER_E_NOT_RUN',
      'the shell for the command exited immediately',
      'check that /bin/sh exists and works',
    )
  }

  const stopController = new AbortController()
  let hasStarted = false
  const removeSignalHandler = context.io.onSignal((name) => {
    // Do not forward SIGINT, because the terminal already sends it to the command.
    if (hasStarted && name !== 'SIGINT') gatedProcess.signal(name)
    stopController.abort()
  })

  try {
    const request: LockRequest = {
      client,
      options,
      context,
      self,
      timeoutMs,
      stop: stopController.signal,
      lastReason: '',
      heldLockId: null,
    }
    const lockId = await waitForPermission(request, gatedProcess, reboots)

    hasStarted = true
    gatedProcess.open()
    const exitCode = await gatedProcess.ended
    await client.endGuardedCommand({ process: gatedProcess.process, code: exitCode }).catch(ignoreDaemonAway)

    const isRebooting = reboots && exitCode === 0
    if (isRebooting) {
      context.printNote(`this machine holds disruption lock ${lockId} until it has booted and is healthy`)
    }
    const lockEnd: LockEnd = isRebooting
      ? { returned: false }
      : await waitUntilReleased(request, lockId, settleMs, context)

    const { failedCheck } = lockEnd
    if (failedCheck !== undefined) context.printNote(`muster: after the command, ${failedCheck}`)
    if (options.json) context.printJson({ act: lockId, exitCode, ...lockEnd })
    context.setExitCode(exitCode === 0 && failedCheck !== undefined ? EXIT_CHECK_FAILED : exitCode)
  } catch (error) {
    if (!(error instanceof InterruptedError)) throw error
    if (options.json) {
      context.printJson({ error: { code: 'MUSTER_E_NOT_RUN', message: error.message, hint: '' } })
    }
    context.printNote(`muster: ${error.message}`)
    context.setExitCode(EXIT_INTERRUPTED)
  } finally {
    gatedProcess.cancel()
    removeSignalHandler()
  }
}

/** Detects a reboot command. `systemctl` and `shutdown` are also recognized behind a wrapper such as `nsenter`. */
function isReboot(args: readonly string[]): boolean {
  const names = args.map((arg) => basename(arg))

  const argsAfter = (name: string): readonly string[] => {
    const index = names.indexOf(name)
    return index < 0 ? [] : args.slice(index + 1)
  }

  if (names[0] === 'reboot' || argsAfter('systemctl').some((arg) => arg === 'reboot' || arg === 'kexec')) {
    return true
  }
  return argsAfter('shutdown').some((arg) => arg === '-r' || arg === '--reboot')
}

class InterruptedError extends Error {}

interface LockRequest {
  readonly client: DaemonClient
  readonly options: RunOptions
  readonly context: Context
  readonly self: StatusDocument['self']
  readonly timeoutMs: number
  readonly stop: AbortSignal
  /** The last printed explanation of why the command is waiting. It is stored so that it is not printed twice. */
  lastReason: string
  /** The ID of the disruption lock, once this node holds it. */
  heldLockId: number | null
}

/** Waits until this node holds the disruption lock and may start the command. Returns the lock's ID. */
async function waitForPermission(
  request: LockRequest,
  gatedProcess: GatedProcess,
  reboots: boolean,
): Promise<number> {
  const stopSignal = AbortSignal.any([request.context.io.timeout(request.timeoutMs), request.stop])
  const lockId = await waitFor({
    request: () => tryToStart(request, gatedProcess, reboots, stopSignal),
    intervalMs: LOCK_RETRY_INTERVAL_MS,
    async check(outcome) {
      if (outcome.kind === 'permitted') return outcome.attempt
      if (outcome.kind === 'blocked') await explainWait(request, outcome.answer)
      return KEEP_WAITING
    },
    async onFailure(error) {
      ignoreDaemonAway(error)
      await explainWait(request, null)
      return KEEP_WAITING
    },
    stopSignal,
    onStop: (): number | null => null,
  })
  if (lockId !== null) return lockId

  gatedProcess.cancel()
  await releaseLock(request, gatedProcess)
  if (request.stop.aborted) {
    throw new InterruptedError('interrupted before the command started: no lock is held')
  }
  throw timeoutError(request)
}

type StartOutcome =
  | { readonly kind: 'permitted'; readonly attempt: number }
  | { readonly kind: 'blocked'; readonly answer: CommandAnswer }
  /** The lock has not arrived or was lost, or the wait has ended. */
  | { readonly kind: 'undecided' }

/** Takes the disruption lock unless it is held already, drains the node if requested, and registers the command. */
async function tryToStart(
  request: LockRequest,
  gatedProcess: GatedProcess,
  reboots: boolean,
  stopSignal: AbortSignal,
): Promise<StartOutcome> {
  const { client, options, context, self } = request
  if (request.heldLockId === null) {
    const { acceptDowntime = false } = options
    const answer = await sendCommand({ verb: 'act-run', node: self.id, acceptDowntime }, options, context)
    if (!answer.ok && answer.later) return { kind: 'blocked', answer }
    if (!answer.ok) throw new CliError('MUSTER_E_NOT_RUN', answer.message, answer.hint ?? '')
    request.heldLockId = await waitForLocalLock(request, stopSignal)
  }

  const lockId = request.heldLockId
  if (lockId === null || stopSignal.aborted) return { kind: 'undecided' }
  const drainAnswer = options.drain === true ? await drainNode(request, lockId) : null
  const answer =
    drainAnswer?.ok === false
      ? drainAnswer
      : await client.beginGuardedCommand({ attempt: lockId, process: gatedProcess.process, reboots })
  if (answer.ok) return { kind: 'permitted', attempt: lockId }
  if (answer.later) return { kind: 'blocked', answer }
  request.heldLockId = null
  return { kind: 'undecided' }
}

/** Drains the node. If pods cannot be evicted, it releases the disruption lock and throws. */
async function drainNode({ client, self }: LockRequest, lockId: number): Promise<CommandAnswer> {
  const answer = await client.drainForGuardedCommand({ attempt: lockId })
  if (answer.ok || answer.later) return answer

  const { act: lock } = await client.status()
  if (lock?.attempt !== lockId || lock.node !== self.name) return answer
  await client.cancelGuardedCommand({ attempt: lockId })
  throw new CliError('MUSTER_E_NOT_RUN', answer.message, answer.hint ?? '')
}

/** Waits until this node holds the disruption lock. Returns the lock's ID, or null on timeout. */
function waitForLocalLock({ client, self }: LockRequest, deadline: AbortSignal): Promise<number | null> {
  return waitFor({
    request: () => client.status(),
    intervalMs: STATUS_POLL_INTERVAL_MS,
    check: (status) => runLockOf(status, self) ?? KEEP_WAITING,
    stopSignal: AbortSignal.any([deadline, AbortSignal.timeout(LOCK_VISIBLE_TIMEOUT_MS)]),
    onStop: (): number | null => null,
  })
}

/** Returns the ID of the disruption lock if this node holds the lock for a guarded command, and otherwise null. */
const runLockOf = ({ act }: StatusDocument, self: LockRequest['self']): number | null =>
  act?.kind === 'run' && act.node === self.name ? act.attempt : null

/** Releases the disruption lock if it was granted, although the command never started. */
async function releaseLock(
  { client, self, heldLockId }: LockRequest,
  gatedProcess: GatedProcess,
): Promise<void> {
  await gatedProcess.ended
  const status = await queryDaemon(() => client.status())
  if (status.kind === 'cannot-tell') return ignoreDaemonAway(status.error)

  const lockId = runLockOf(status.value, self)
  if (lockId === null || (heldLockId !== null && lockId !== heldLockId)) return

  await client.endGuardedCommand({ process: gatedProcess.process, code: EXIT.notRun }).catch(ignoreDaemonAway)
  await client.cancelGuardedCommand({ attempt: lockId }).catch(ignoreDaemonAway)
}

function timeoutError({ timeoutMs, lastReason }: LockRequest): CliError {
  return new CliError(
    'MUSTER_E_NOT_RUN',
    `the command did not start within ${durationText(timeoutMs)}${lastReason === '' ? '' : `: ${lastReason}`}`,
    'allow more time with --timeout; `muster lock list` and `muster status` show what blocked the command',
  )
}

async function explainWait(request: LockRequest, answer: CommandAnswer | null): Promise<void> {
  const status = await queryDaemon(() => request.client.status())
  const lock = status.kind === 'answered' ? status.value.act : null
  const reason = answer?.message ?? 'the daemon does not answer'
  const requesterText =
    lock?.by == null ? '' : `, requested by ${lock.by.who}${lock.by.why === null ? '' : ` (${lock.by.why})`}`
  const isHeldByOther = lock !== null && answer !== null && !answer.timedOut && request.heldLockId === null

  if (reason === request.lastReason) return
  request.lastReason = reason
  request.context.printNote(
    `waiting: ${reason}${isHeldByOther ? `, for ${durationText(lock.ageMs)}${requesterText}` : ''}`,
  )
}

interface LockEnd {
  /** Whether the machine has released the disruption lock. */
  readonly returned: boolean
  readonly failedCheck?: string | undefined
}

function waitUntilReleased(
  { client, self, stop }: LockRequest,
  lockId: number,
  settleMs: number,
  context: Context,
): Promise<LockEnd> {
  let failedCheck: string | undefined
  const deadline = context.io.timeout(settleMs)
  context.printNote(
    `waiting until ${self.name} is healthy again; until then the machine holds disruption lock ${lockId}`,
  )

  return waitFor({
    request: () => client.status(),
    intervalMs: STATUS_POLL_INTERVAL_MS,
    check(status) {
      failedCheck = status.nodes.find(({ id }) => id === self.id)?.serving?.failed
      return status.act?.attempt === lockId ? KEEP_WAITING : { returned: true, failedCheck }
    },
    stopSignal: AbortSignal.any([deadline, stop]),
    onStop(): LockEnd {
      context.printNote(`${self.name} still holds lock ${lockId}, and releases the lock once it is healthy`)
      return { returned: false, failedCheck }
    },
  })
}

function ignoreDaemonAway(error: unknown): void {
  if (!isDaemonUnavailable(error)) throw error
}
