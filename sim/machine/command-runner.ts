/**
 * Simulates the host's part of `muster run --all`. The command's arguments specify its behaviour, its duration in
 * milliseconds, and whether it succeeds.
 */

import { GUARDED_COMMAND_APPROVAL_TIMEOUT_MS } from '../../src/core/base/timing.ts'
import type { GuardedCommandSpec } from '../../src/core/plan/command-rollout.ts'
import { REBOOT_MS } from '../engine/defaults.ts'
import { randomFrom } from '../engine/random.ts'
import type { World } from '../engine/world.ts'
import { createDrain } from './drain.ts'
import type { GuardedCommandRunnerPart, Machine } from './machine.ts'

const RETRY_MS = 1_000
const LATE_MS = 45_000
const INTERRUPTED = 'it did not come to its end'

interface RolloutStep {
  readonly order: GuardedCommandSpec
  readonly process: string
  isRunning: boolean
  isCancelled?: true
  request: string | null
}

export function createGuardedCommandRunnerPart(world: World, machine: Machine): GuardedCommandRunnerPart {
  const random = randomFrom(world.seed, `orders ${machine.index}`)
  const { counters } = world
  /** Results on disk, by attempt. */
  const codes = new Map<number, string | null>()
  const reported = new Set<number>()
  let current: RolloutStep | null = null
  let asked = 0
  const drain = createDrain(world, machine)

  const later = (ms: number, step: RolloutStep, run: () => void): void =>
    world.at(world.now + ms, () => {
      if (current === step) run()
    })

  const ask = (step: RolloutStep): void => {
    if (step.isRunning || step.isCancelled) return
    if (step.order.drains && !drain(step.order.attempt)) {
      later(RETRY_MS, step, () => ask(step))
      return
    }
    if (machine.state !== null && !machine.paused) {
      asked += 1
      const request = `order ${machine.index} ${asked}`
      step.request = request
      const { attempt, reboots } = step.order
      machine.expectAnswer(request, GUARDED_COMMAND_APPROVAL_TIMEOUT_MS + LATE_MS)
      machine.handle({ kind: 'errand.begin', request, attempt, process: step.process, reboots })
    }
    later(GUARDED_COMMAND_APPROVAL_TIMEOUT_MS + LATE_MS, step, () => ask(step))
  }

  const run = (step: RolloutStep): void => {
    if (step.isCancelled) world.oracles.violate(23, `${machine.name} starts a command of an aborted rollout`)
    step.isRunning = true
    const [how, ms = '0'] = step.order.words
    counters.add('ordered commands begun')
    world.oracles.commandStarted(machine, step.order.attempt)
    world.trace?.machine(machine, `runs the rollout’s command: ${step.order.words.join(' ')}`)
    if (how === 'stops') machine.datastore.hang(true)
    later(Number(ms), step, () => finish(step))
  }

  const finish = (step: RolloutStep): void => {
    const [how, , end] = step.order.words
    const reboots = how === 'reboots' && end !== 'fails'
    // The simulator can reboot a machine only while its daemon runs.
    if (reboots && machine.state === null) {
      later(RETRY_MS, step, () => finish(step))
      return
    }
    codes.set(step.order.attempt, end === 'fails' ? 'it failed' : null)
    if (reboots) {
      current = null
      machine.crash(true)
      world.at(world.now + random.pick(REBOOT_MS), () => machine.boot())
      return
    }
    if (how === 'stops') machine.datastore.hang(false)
    current = null
    reportResult(step.order)
  }

  /** Reports the result. A stopped daemon gets the result after its next start. */
  const reportResult = ({ attempt, hasBooted, words: [how] }: GuardedCommandSpec): void => {
    if (machine.state === null) return
    const isExpected = hasBooted && how === 'reboots'
    const fault = codes.has(attempt) ? (codes.get(attempt) ?? null) : isExpected ? null : INTERRUPTED
    reported.add(attempt)
    machine.handle({ kind: 'errand.verdict', attempt, fault })
  }

  return {
    order: (order) => {
      if (current?.isRunning === true) return
      // Like the real runner, wait for the answer to a pending request, and run the command if it is permitted.
      if (order === null && current?.request != null) {
        current.isCancelled = true
        return
      }
      current = null
      if (order === null) return
      if (order.process !== null) {
        reportResult(order)
        return
      }
      current = {
        order,
        process: `ordered ${machine.index} ${order.attempt}`,
        isRunning: false,
        request: null,
      }
      ask(current)
    },
    answered: ({ request, ok }) => {
      const step = current
      if (step === null || step.request !== request || step.isRunning) return
      step.request = null
      if (ok) run(step)
      else later(RETRY_MS, step, () => ask(step))
    },
    stopped: (power) => {
      // A command that has not started yet exits with the daemon.
      if (current === null || (current.isRunning && !power)) return
      if (current.isRunning && current.order.words[0] === 'stops') machine.datastore.hang(false)
      current = null
    },
    isUnreported: (attempt) => codes.has(attempt) && !reported.has(attempt),
    runs: (process) => current?.isRunning === true && current.process === process,
  }
}
