/**
 * Simulates the CLI and the host while an operator runs `muster run -- CMD` on this machine. Some operators cancel the
 * command or abandon it.
 */

import { COMMAND_ANSWER_TIMEOUT_MS, GUARDED_COMMAND_APPROVAL_TIMEOUT_MS } from '../../src/core/base/timing.ts'
import { REBOOT_MS } from '../engine/defaults.ts'
import { randomFrom } from '../engine/random.ts'
import type { World } from '../engine/world.ts'
import type { GuardedCommandFault } from '../faults/operator-requests.ts'
import { createGuardedCommandRunnerPart } from '../machine/command-runner.ts'
import type { GuardedCommandPart, Machine } from '../machine/machine.ts'

const RETRY_MS = 1_000
const POLL_INTERVAL_MS = 500
const LATE_MS = 45_000

interface GuardedCommand {
  readonly fault: GuardedCommandFault
  readonly process: string
  readonly until: number
  readonly calmAt: number
  step: 'asks' | 'waits' | 'runs'
  request: string | null
  attempt: number
}

export function createGuardedCommandPart(world: World, machine: Machine): GuardedCommandPart | null {
  if (!world.hasGuardedCommands) return null
  const random = randomFrom(world.seed, `errand ${machine.index}`)
  const runner = createGuardedCommandRunnerPart(world, machine)
  const { counters } = world
  let boots = 0
  let isPowered = false
  let requestCount = 0
  let guarded: GuardedCommand | null = null
  let watched: string | null = null
  /** The processes that have exited, with their exit codes if known. */
  const ended = new Map<string, number | null>()

  const trace = (text: string): void => world.trace?.machine(machine, text)
  const isCurrent = (one: GuardedCommand): boolean => guarded === one
  const later = (ms: number, one: GuardedCommand, run: () => void): void =>
    world.at(world.now + ms, () => {
      if (isCurrent(one)) run()
    })

  /** Returns the number of this machine's disruption lock, as the CLI would read it from the status. */
  const ownLock = (): number | null => {
    const lock = machine.state?.durable.certified?.plan.act
    return lock?.kind === 'run' && lock.node === machine.keys.id ? lock.attempt : null
  }

  const ask = (one: GuardedCommand): void => {
    if (abandonIfExpired(one)) return
    one.step = 'asks'
    requestCount += 1
    const request = `errand ${machine.index} ${requestCount}`
    const isGiven = world.operator.requestLock(machine, one.fault.acceptDowntime, request)
    one.request = isGiven ? request : null
    if (!isGiven) later(RETRY_MS, one, () => ask(one))
    else retryIfUnanswered(one, request, COMMAND_ANSWER_TIMEOUT_MS + LATE_MS, () => ask(one))
  }

  const begin = (one: GuardedCommand): void => {
    if (abandonIfExpired(one)) return
    const attempt = ownLock()
    if (machine.state === null || machine.paused || attempt === null) {
      later(RETRY_MS, one, () => (attempt === null && machine.state !== null ? ask(one) : begin(one)))
      return
    }
    requestCount += 1
    const request = `begin ${machine.index} ${requestCount}`
    one.step = 'waits'
    one.request = request
    one.attempt = attempt
    machine.expectAnswer(request, GUARDED_COMMAND_APPROVAL_TIMEOUT_MS + LATE_MS)
    const { process, fault } = one
    retryIfUnanswered(one, request, GUARDED_COMMAND_APPROVAL_TIMEOUT_MS + LATE_MS, () => begin(one))
    machine.handle({ kind: 'errand.begin', request, attempt, process, reboots: fault.how === 'reboots' })
  }

  /** A crashed daemon never responds, so the CLI retries with the restarted daemon. */
  const retryIfUnanswered = (one: GuardedCommand, request: string, ms: number, run: () => void): void =>
    later(ms, one, () => {
      if (one.request === request) run()
    })

  /** Gives up once the operator stops waiting. The lock must then be released, even if the daemon is not told. */
  const abandonIfExpired = (one: GuardedCommand): boolean => {
    if (world.now < one.until) return false
    // Exit code 125 means that the command was never permitted to start.
    if (one.step === 'waits') ended.set(one.process, 125)
    guarded = null
    const attempt = ownLock()
    if (attempt !== null && one.fault.says) machine.handle({ kind: 'errand.cancel', attempt })
    counters.add('guarded commands abandoned')
    trace('nobody waits for a lock any more')
    return true
  }

  const run = (one: GuardedCommand): void => {
    one.step = 'runs'
    one.request = null
    const { fault } = one
    counters.add('guarded commands begun')
    world.oracles.commandStarted(machine, one.attempt)
    trace(`runs a command under lock ${one.attempt}: ${fault.how}`)
    if (fault.how === 'stops') machine.datastore.hang(true)
    later(Math.min(fault.ms, Math.max(0, one.calmAt - world.now)), one, () => finish(one))
  }

  const finish = (one: GuardedCommand): void => {
    const { how } = one.fault
    if (how === 'reboots') {
      if (machine.state === null) {
        later(POLL_INTERVAL_MS, one, () => finish(one))
        return
      }
      machine.crash(true)
      world.at(world.now + random.pick(REBOOT_MS), () => machine.boot())
      return
    }
    if (how === 'stops') machine.datastore.hang(false)
    gone(one, 0)
    reportExit()
  }

  const gone = (one: GuardedCommand, code: number | null): void => {
    if (one.step === 'runs') ended.set(one.process, code)
    guarded = null
  }

  const reportExit = (): void => {
    if (watched === null || machine.state === null || guarded?.process === watched) return
    if (runner.runs(watched)) return
    machine.handle({ kind: 'errand.over', process: watched, code: ended.get(watched) ?? null })
    watched = null
  }

  const pollAgain = (process: string): void =>
    world.at(world.now + POLL_INTERVAL_MS, () => {
      if (watched !== process) return
      reportExit()
      pollAgain(process)
    })

  return {
    runner,
    bootId: () => `boot ${machine.index} ${isPowered ? boots : boots + 1}`,
    started: () => {
      if (!isPowered) boots += 1
      isPowered = true
    },
    stopped: (power) => {
      watched = null
      runner.stopped(power)
      if (!power) return
      isPowered = false
      const one = guarded
      if (one === null) return
      if (one.step === 'runs' && one.fault.how === 'stops') machine.datastore.hang(false)
      gone(one, null)
    },
    run: (fault, calmAt) => {
      if (guarded !== null || machine.state === null) return
      requestCount += 1
      const until = Math.min(world.now + fault.patienceMs, calmAt)
      const process = `process ${machine.index} ${requestCount}`
      guarded = { fault, process, until, calmAt, step: 'asks', request: null, attempt: 0 }
      trace(`is to run a command under a lock: ${fault.how}`)
      ask(guarded)
    },
    answered: ({ request, ok, later: isLater }) => {
      const one = guarded
      if (one?.request !== request) return
      one.request = null
      const isBegun = ok && one.step === 'waits'
      if (isBegun) {
        run(one)
        return
      }
      if (!ok && !isLater && one.step === 'asks') {
        counters.add('guarded commands refused')
        guarded = null
        return
      }
      const next = one.step === 'waits' && !isLater ? ask : ok || one.step === 'waits' ? begin : ask
      if (next === ask) one.step = 'asks'
      later(ok ? POLL_INTERVAL_MS : RETRY_MS, one, () => next(one))
    },
    watch: (process) => {
      watched = process
      pollAgain(process)
    },
    get isRunning() {
      return guarded?.step === 'runs'
    },
    get boots() {
      return boots
    },
  }
}
