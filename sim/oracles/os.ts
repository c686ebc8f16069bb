/**
 * Checks rules 6 and 7 for OS rollouts and guarded commands. rollout-steps.ts has the checks for any server downtime.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { Durable } from '../../src/core/state.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Quorums } from './quorums.ts'
import { awaitsOwnRestore, awaitsRejoin, RECENT_MS, type StepOracle } from './rollout-steps.ts'
import type { Copies } from './types.ts'
import type { Oracle, Violate } from './watch.ts'

const FAILS: ReadonlySet<string> = new Set(['fell-back', 'os-failed'])
const RESUMES: ReadonlySet<string> = new Set(['resumed', 'upgrade-begun', 'rollback-begun'])

export function createOsOracle(
  violate: Violate,
  world: () => World,
  copies: Copies,
  byzantineIds: ReadonlySet<NodeId>,
  rolloutSteps: StepOracle,
  quorums: Quorums,
): Oracle {
  const checked = new Set<string>()
  const permits = new Map<string, Map<NodeId, number>>()
  const began = new Set<string>()
  /** Each machine's latest command. Other machines may learn late that its previous command has ended. */
  const latest = new Map<NodeId, string>()
  const released = new Set<string>()
  /** The time since which each machine's stored plan has had no rollout step for it. */
  const withoutStepSince = new Map<NodeId, number>()

  const checkServer = (machine: Machine, plan: Plan, kind: 'reboot' | 'run', attempt: number): void => {
    const { id } = machine.keys
    rolloutSteps.begin(machine, plan, { kind, attempt, isAccepted: isAccepted(plan) })
    if (!isPermitted(plan, id, attempt))
      violate(6, `${machine.name} reboots for ${attempt} without a majority’s permit`)
    if (isAccepted(plan) || rolloutSteps.isStalled(machine)) return
    if (plan.voters.length > 1 && machine.state?.replication.leadership != null)
      world().counters.add('leaders that reboot')
    const { now } = world()
    const wasRecentlyUp = (id: NodeId): boolean => {
      const other = world().machineOf(id)
      if (other === undefined || copies.has(id)) return copies.has(id)
      return (other.state !== null && !other.paused) || now - other.leftAt <= RECENT_MS
    }
    const others = plan.voters.filter((voter) => voter !== id && wasRecentlyUp(voter))
    if (others.length * 2 <= plan.voters.length)
      violate(6, `${machine.name} reboots, and ${others.length} of ${plan.voters.length} servers are left`)
  }

  const isAccepted = ({ act, os }: Plan): boolean =>
    act?.kind === 'run' ? act.acceptDowntime : os?.policy.acceptDowntime === true

  const isPermitted = (plan: Plan, id: NodeId, attempt: number, since = 0): boolean => {
    const { era, voters } = plan
    const signed = permits.get(`${era} ${attempt}`)
    const given = voters.filter((voter) =>
      voter === id ? isAccepted(plan) : (signed?.get(voter) ?? -1) >= since,
    )
    if (given.length * 2 > voters.length) return true
    // The permits of a Byzantine voter are not recorded.
    const hasByzantineVoter = voters.some((voter) => byzantineIds.has(voter))
    if (hasByzantineVoter) world().counters.unchecked(6)
    return hasByzantineVoter
  }

  /** Whether a server falls back without permits, which is allowed only if no quorum depends on it. */
  const fallsBackWithoutPermits = (machine: Machine, plan: Plan, attempt: number): boolean => {
    const { name, keys, leftAt } = machine
    if (rolloutSteps.isStalled(machine) || isPermitted(plan, keys.id, attempt, leftAt)) return false
    if (!isAccepted(plan) && quorums.misses(machine))
      violate(6, `${name} falls back without permits although a quorum needs it`)
    world().counters.add('fallbacks without permits')
    return true
  }

  const checkEntry = (id: NodeId, { plan, causes }: NonNullable<Durable['voting']['accepted']>): void => {
    const last = causes.at(-1)?.what
    const isRolloutStep = last?.kind === 'reboot' || last?.kind === 'os-turn'
    if (isRolloutStep && plan.os?.state !== 'running')
      violate(6, `${id} signs that ${last.node} reboots in a rollout that is ${plan.os?.state}`)
    for (const { what, by } of causes) {
      const isOwnGuardedCommand =
        what.kind === 'command' && what.ordered.command.verb === 'act-run' && what.targets[0] === by
      if (isOwnGuardedCommand && plan.voters.length > 1)
        violate(6, `${id} signs that the leader ${by} goes down itself`)
      if (what.kind === 'errand' && what.node === by && plan.voters.length > 1)
        violate(6, `${id} signs that the leader ${by} runs a guarded command`)
      if (what.kind === 'reboot' && what.node === by && plan.voters.length > 1)
        violate(6, `${id} signs that the leader ${by} reboots itself`)
    }
    const { os } = plan
    if (os !== null && os.under.length > os.policy.maxUnavailable)
      violate(6, `${id} signs that ${os.under.length} agents reboot at once`)
    if (os?.under.some(({ node }) => plan.voters.includes(node)) === true)
      violate(6, `${id} signs that a server reboots without a lock`)
  }

  /**
   * After a fallback, no other machine may get that image until an operator resumes, even if the rollout was paused.
   */
  const checkHalted = ({ os, history }: Plan): void => {
    if (os?.state !== 'running' && os?.state !== 'paused') return
    const last = history.findLast(({ cause }) => FAILS.has(cause) || RESUMES.has(cause))
    if (last !== undefined && FAILS.has(last.cause))
      violate(7, `${last.node} fell back from the image of rollout ${os.number}, which is ${os.state}`)
  }

  /** Checks that machines count as upgraded only with the right image (rule 7). */
  const checkCompleted = ({ era, os }: Plan): void => {
    if (os === null) return
    const digests = os.target.images.map(({ digest }) => digest)
    for (const node of os.moved) {
      const key = `${era} ${os.number} ${node}`
      const machine = world().machineOf(node)
      if (checked.has(key) || machine === undefined) continue
      checked.add(key)
      if (byzantineIds.has(node) || copies.has(node)) continue
      const { kept, booted = '' } = machine.os ?? {}
      if (os.isBack && digests.includes(booted))
        violate(7, `${machine.name} is recorded as rolled back from ${booted}, but still boots it`)
      if (!os.isBack && !digests.some((digest) => kept?.has(digest) === true))
        violate(7, `${machine.name} is recorded as running ${digests.join()}, but never confirmed it`)
    }
  }

  /** A voter may grant a permit only if its own datastore member is healthy. */
  const checkPermit = (machine: Machine, to: NodeId): void => {
    const plan = machine.disk.durable?.certified?.plan
    if (
      plan === undefined ||
      isAccepted(plan) ||
      rolloutSteps.isStalled(machine) ||
      !plan.voters.includes(to)
    )
      return
    if (plan.settings.distribution === 'none' || plan.settings.k3s?.external === true) return
    if (awaitsRejoin(plan, to)) return
    if (
      plan.datastore.clusterId === null ||
      !rolloutSteps.hasRecentReports() ||
      world().now - machine.datastore.servedAt <= RECENT_MS
    )
      return
    violate(6, `${machine.name} permits ${to} to reboot, although its own etcd member is unhealthy`)
  }

  /** A machine may release the disruption lock only when it is healthy and its command has exited. */
  const checkReleased = (machine: Machine, attempt: number): void => {
    const plan = machine.disk.durable?.certified?.plan
    const key = `${plan?.era} ${attempt}`
    if (
      plan === undefined ||
      released.has(key) ||
      copies.has(machine.keys.id) ||
      rolloutSteps.isStalled(machine)
    )
      return
    released.add(key)
    if (machine.guardedCommand?.isRunning === true)
      violate(6, `${machine.name} releases lock ${attempt} while its command runs`)
    if (awaitsOwnRestore(plan, machine.keys.id) && machine.datastore.isOrderedToStop()) return
    // The datastore is about to be restored, and may have no quorum until then.
    if (plan.os?.moved.some((id) => awaitsOwnRestore(plan, id)) === true) return
    const isMember = plan.datastore.members.includes(machine.keys.id)
    const isTold = world().now - machine.datastore.muteUntil > RECENT_MS
    if (isMember && isTold && world().now - machine.datastore.servedAt > RECENT_MS)
      violate(6, `${machine.name} releases lock ${attempt} while its datastore is unhealthy`)
  }

  /** Only an operator may release the lock of a running command, and every reported reboot must have happened. */
  const checkReturned = ({ era, act, history }: Plan, before: Plan | null): void => {
    const held = before?.act
    for (const { cause, node } of history) {
      const machine = node === null ? undefined : world().machineOf(node)
      if (
        cause === 'unguarded' &&
        machine !== undefined &&
        (machine.guardedCommand?.boots ?? 0) < 2 &&
        !copies.has(machine.keys.id)
      )
        violate(6, `${machine.name} is recorded as rebooted, but never rebooted`)
    }
    if (held?.kind !== 'run' || act !== null || before?.era !== era) return
    const line = history.findLast(({ node }) => node === held.node)
    const machine = world().machineOf(held.node)
    const isRunning =
      machine?.guardedCommand?.isRunning === true && latest.get(held.node) === `${era} ${held.attempt}`
    if (isRunning && line?.cause === 'ran')
      violate(6, `lock ${held.attempt} is over, and the command of ${machine?.name} runs`)
    // A machine with a stale disk may not know that the command started.
    if (line?.cause === 'returned' && began.has(`${era} ${held.attempt}`) && !copies.has(held.node))
      violate(6, `lock ${held.attempt} is recorded as unused, but its command started`)
  }

  return {
    sent: (machine, to, message) => {
      if (message.kind === 'beat' && message.facts?.ran?.began === true)
        checkReleased(machine, message.facts.ran.attempt)
      if (message.kind !== 'permit' || (message.act !== 'reboot' && message.act !== 'run')) return
      const key = `${message.era} ${message.attempt}`
      permits.set(key, (permits.get(key) ?? new Map()).set(machine.keys.id, world().now))
      checkPermit(machine, to)
    },
    rebooted: (machine, tried) => {
      const plan = machine.disk.durable?.certified?.plan
      if (plan === undefined) return
      const { id } = machine.keys
      const held = [plan.act, ...(plan.os?.under ?? [])].find((step) => step?.node === id)
      // A machine may fall back in a later rollout step than the one that started its trial boot.
      const attempt = tried ?? held?.attempt ?? 0
      const { lateMs = 0 } = machine.os ?? {}
      if (lateMs > RECENT_MS && !rolloutSteps.isStalled(machine))
        violate(6, `${machine.name} reboots, and its window closed ${lateMs} ms ago`)
      const isServer = plan.voters.includes(id)
      if (isServer && tried === null && fallsBackWithoutPermits(machine, plan, attempt)) return
      if (isServer) checkServer(machine, plan, 'reboot', attempt)
      else if (plan.os?.under.some((step) => step.node === id && step.attempt === attempt) !== true)
        violate(6, `${machine.name} reboots for ${attempt} outside its rollout step`)
    },
    trialBooted: (machine, attempt, awakeMs) => {
      const { name, keys, leftAt } = machine
      const since = withoutStepSince.get(keys.id)
      const plan = machine.disk.durable?.certified?.plan
      if (since === undefined || plan === undefined || copies.has(keys.id)) return
      if (!plan.members.some(({ id }) => id === keys.id)) return
      const knownMs = Math.min(leftAt - since, awakeMs)
      if (knownMs > RECENT_MS)
        violate(
          7,
          `${name} boots the image of attempt ${attempt}, whose rollout step was over for ${knownMs} ms`,
        )
    },
    commandStarted: (machine, attempt) => {
      const plan = machine.disk.durable?.certified?.plan
      const { id } = machine.keys
      if (plan === undefined) return
      if (began.has(`${plan.era} ${attempt}`) && !copies.has(id))
        violate(6, `${machine.name} begins twice under lock ${attempt}`)
      began.add(`${plan.era} ${attempt}`)
      latest.set(id, `${plan.era} ${attempt}`)
      if (plan.voters.includes(id)) checkServer(machine, plan, 'run', attempt)
      else if (plan.act?.kind !== 'run' || plan.act.node !== id || plan.act.attempt !== attempt)
        violate(6, `${machine.name} runs a command under ${attempt}, and does not hold it`)
    },
    persisted: (id, durable, before) => {
      const { accepted } = durable.voting
      if (accepted !== null && accepted !== before?.voting.accepted) checkEntry(id, accepted)
      const plan = durable.certified?.plan
      if (plan === undefined || plan === before?.certified?.plan) return
      if ([plan.act, ...(plan.os?.under ?? [])].some((step) => step?.node === id)) withoutStepSince.delete(id)
      else if (!withoutStepSince.has(id)) withoutStepSince.set(id, world().now)
      checkCompleted(plan)
      checkHalted(plan)
      checkReturned(plan, before?.certified?.plan ?? null)
    },
  }
}
