/** Collects the problems and pending conditions that a node's status shows, and tracks when each began. */

import { type Millis, millis } from '../base/ids.ts'
import { olderMusterHint } from '../base/older-muster-hint.ts'
import { type HostProblem, withSeverity } from '../base/problem.ts'
import { type Deadline, deadlineAfter, log, type Step } from '../base/step.ts'
import {
  DISCOVERY_GRACE_MS,
  ELECTION_GRACE_MS,
  FORMED_RECORD_RENEW_INTERVAL_MS,
  LEADERLESS_GRACE_MS,
  MESH_CONNECT_TIMEOUT_MS,
  PROBLEM_CHECK_INTERVAL_MS,
  TIMER_SLACK_MS,
  UNREACHABLE_AFTER_MS,
} from '../base/timing.ts'
import { eligibleBootstrapMembers } from '../bootstrap/bootstrap.ts'
import { discoveryEndsAt } from '../bootstrap/extra-machines.ts'
import { isClusterBelieved, isOrphanDataBelieved, visibleGeneses } from '../bootstrap/joining.ts'
import { isProposalExhausted } from '../bootstrap/proposal.ts'
import { otherTokenProblem } from '../bootstrap/starting-over.ts'
import { isAlive, isInRecovery } from '../consensus/heartbeats.ts'
import { meshUnreachablePeers } from '../consensus/mesh-paths.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
import { planOf } from '../consensus/voters.ts'
import {
  distributionProblems,
  missingForQuorum,
  waitingForDistribution,
} from '../datastore/distribution-problems.ts'
import { mixedVersionProblems } from '../datastore/member-versions.ts'
import { generationProblems } from '../generations/generation-problems.ts'
import { cloneProblems } from '../gossip/clones.ts'
import { presentRecords, recordOf } from '../gossip/gossip.ts'
import { releaseProblems } from '../gossip/release-compatibility.ts'
import { awaitsReboot, missingRebootProblems } from '../guarded-commands/awaited-reboot.ts'
import { downtimeMs } from '../membership/downtime.ts'
import { membershipProblems } from '../membership/membership-problems.ts'
import { smallServerProblems } from '../membership/small-servers.ts'
import { osProblems } from '../os/os-problems.ts'
import { bootstrapQuorum, GENESIS_ROUNDS_MAX } from '../plan/genesis.ts'
import { isOutOfAddresses } from '../plan/mesh-addresses.ts'
import { memberOf, type Plan } from '../plan/plan.ts'
import { majorityOf } from '../plan/quorum.ts'
import { entryPointProblems } from '../serving/problems.ts'
import { addressProblems } from '../shared-address/problems.ts'
import type { NodeState } from '../state.ts'
import { excusedByShutdown } from './after-shutdown.ts'
import { configDifferenceProblems } from './config-differs.ts'
import { earlierInstallationProblems, withoutMisleadingHints } from './earlier-installation.ts'
import { guarded, type OnBug } from './guard.ts'
import { bootstrapLatencyProblems, latencyProblems } from './latency-problems.ts'
import { lifetimeLimitProblems } from './lifetime-limits.ts'
import { mixedImageProblems } from './mixed-images.ts'
import { memberNameProblems, placeholderNameProblems, unmatchedRuleProblems } from './name-problems.ts'
import { pendingNameKeys, pendingNameProblems } from './pending-names.ts'
import { podRangeProblems } from './pod-range.ts'
import { rolloutProblems, stalledRolloutKind, waitingForRollouts } from './rollout-problems.ts'
import { problemsOfOthers, tickSharedProblems } from './shared-problems.ts'
import { conditionStartTime, recordConditions } from './since.ts'
import { stallBeganAt } from './stalled-rollouts.ts'

type ProblemSource = (state: NodeState, now: Millis) => readonly HostProblem[]

/** The key in `state.problemSince` that records when the datastore lost its quorum. */
const NO_QUORUM_KEY = 'waiting.quorum'

/** The sources of problems, in display order. A bug in one source hides only that source's problems. */
const PROBLEM_SOURCES: Readonly<Record<string, ProblemSource>> = {
  installation: earlierInstallationProblems,
  own: localProblems,
  release: releaseProblems,
  founding: bootstrapProblems,
  silence: reachabilityProblems,
  paths: onlyForMembers(pathProblems),
  membership: onlyForMembers(membershipProblems),
  sizes: onlyForMembers(smallServerProblems),
  latency: onlyForMembers(latencyProblems),
  'pod-range': onlyForMembers((_state, plan) => podRangeProblems(plan)),
  limits: lifetimeLimitProblems,
  config: onlyForMembers((state, plan) => configDifferenceProblems(state.settings, plan)),
  names: (state) => {
    const plan = planOf(state)
    if (plan === null || memberOf(plan, state.id) === undefined) {
      return placeholderNameProblems(state.claim.name)
    }
    return memberNameProblems(plan.members, ({ id }) => recordOf(state, id)?.claim.name)
  },
  renames: onlyForMembers(pendingNameProblems),
  rules: onlyForMembers((_state, { settings, members }) =>
    unmatchedRuleProblems(settings.k3s?.rules ?? [], members),
  ),
  clones: cloneProblems,
  others: problemsOfOthers,
  datastore: (state, now) =>
    distributionProblems(state, now, now - conditionStartTime(state.problemSince, NO_QUORUM_KEY, now)),
  versions: onlyForMembers((state, plan, now) => mixedVersionProblems({ state, now }, plan)),
  rollouts: (state, now) => {
    const plan = planOf(state)
    return plan === null ? [] : rolloutProblems({ state, now }, plan)
  },
  reboot: onlyForMembers(missingRebootProblems),
  os: osProblems,
  images: onlyForMembers((state, plan, now) => mixedImageProblems({ state, now }, plan)),
  serving: entryPointProblems,
  host: ({ mesh, distribution }) => [...mesh.problems, ...distribution.problems],
  address: addressProblems,
}

export const listProblems = (state: NodeState, now: Millis, onBug: OnBug): HostProblem[] =>
  withoutMisleadingHints(
    Object.entries(PROBLEM_SOURCES)
      .flatMap(([name, source]) => guarded(onBug, `status.problems.${name}`, () => source(state, now), []))
      .map((problem) => excusedByShutdown(state, problem)),
  )

/** Wraps a function that finds problems, so that it reports nothing unless this node is a cluster member. */
function onlyForMembers(
  source: (state: NodeState, plan: Plan, now: Millis) => readonly HostProblem[],
): ProblemSource {
  return (state, now) => {
    const plan = planOf(state)
    return plan === null || memberOf(plan, state.id) === undefined ? [] : source(state, plan, now)
  }
}

function localProblems(state: NodeState, now: Millis): HostProblem[] {
  const { blocked, genesisId, fingerprint } = state
  const problems: HostProblem[] = []
  if (blocked !== null) problems.push(blocked)
  if (state.fallbackBoot?.code === 'boot.passive') problems.push(state.fallbackBoot)

  if (fingerprint === null) {
    problems.push({
      code: 'state.no-fingerprint',
      message: 'this machine has no unique ID, so a copy of its disk cannot be detected as a clone',
      hint: 'give the machine a DMI product UUID or /etc/machine-id',
    })
  }

  const otherGeneses = conflictingGeneses(state, now)
  if (genesisId !== null && otherGeneses.length > 0 && otherTokenProblem(state) === null) {
    const listText = otherGeneses
      .map((id) => `${id.slice(0, 12)} (${genesisNodesText(state, id)})`)
      .join(', ')
    const choice =
      state.durable.certified?.index === 0
        ? 'this machine has never seen a leader in its cluster. Keep a cluster whose status shows a leader'
        : 'keep the cluster that has your apps and data'
    problems.push({
      code: 'genesis.conflict',
      message: `there are two clusters with this token: this one is ${genesisId.slice(0, 12)}, the other ${listText}`,
      hint: `${choice}, and run \`muster token pin\` there. Give that token to the machines of the unwanted cluster, and run \`muster reset\` and \`systemctl restart muster\` on them`,
    })
  }

  problems.push(...generationProblems(state, now))
  if (state.distribution.dataPresent && genesisId === null) {
    problems.push({
      code: 'datastore.orphan',
      message: 'this machine has datastore data, but no record of which cluster the data belongs to',
      hint: `${quarantineHint(state, 'here')}; if the data belongs to a running cluster, restore this machine’s muster state directory instead`,
    })
  }

  return problems
}

/** Returns a hint that tells the user how to rename the data directory that an earlier installation left behind. */
function quarantineHint({ settings }: NodeState, where: 'here' | 'there'): string {
  switch (settings.cluster.distribution) {
    case 'k3s':
      return `if nobody needs the data, run \`systemctl disable --now k3s; mv /var/lib/rancher/k3s/server /var/lib/rancher/k3s/server.old\` ${where}`
    case 'k0s':
      return `if nobody needs the data, run \`systemctl disable --now k0scontroller; mv /var/lib/k0s /var/lib/k0s.old\` ${where}`
    default:
      return `if nobody needs the data, run \`muster reset\` ${where}, which moves it aside`
  }
}

/** Returns the IDs of other clusters with this token that are proven to exist, and whose gossip is recent. */
function conflictingGeneses(state: NodeState, now: Millis): string[] {
  const ids = new Set<string>()
  for (const { signed, advancedAt } of state.gossip.records.values()) {
    const { genesis } = signed.record
    const isOther = genesis !== null && state.joining.proven.has(genesis)
    if (isOther && now - advancedAt < 2 * FORMED_RECORD_RENEW_INTERVAL_MS) ids.add(genesis)
  }
  return [...ids].sort()
}

function genesisNodesText(state: NodeState, genesis: string): string {
  const names = [...state.gossip.records.values()]
    .map((entry) => entry.signed.record)
    .filter((record) => record.genesis === genesis)
    .map((record) => record.claim.name)
  return `${names.length} node${names.length === 1 ? '' : 's'}: ${names.sort().slice(0, 5).join(', ')}`
}

function bootstrapProblems(state: NodeState, now: Millis): HostProblem[] {
  if (state.genesisId !== null) return []
  const problems: HostProblem[] = []
  const { expect } = state.settings

  const presentMachines = presentRecords(state, now)
  const withOtherExpect = presentMachines.filter((record) => record.expect !== expect)
  if (withOtherExpect.length > 0) {
    const listText = withOtherExpect
      .map((record) => `${record.claim.name} expects ${record.expect}`)
      .join(', ')
    problems.push({
      code: 'founding.expect-differs',
      message: `the machines disagree on the initial size of the cluster: this node expects ${expect} machine${expect === 1 ? '' : 's'}, but ${listText}`,
      hint: 'give all machines the same token, and the same `muster.expect` where it is set',
    })
  }

  const withData = presentMachines.filter(
    ({ id, datastore, genesis }) => datastore && genesis === null && id !== state.id,
  )
  if (withData.length > 0) {
    problems.push({
      code: 'founding.datastore-found',
      message: `there is datastore data of an unknown cluster on ${withData.map((record) => record.claim.name).join(', ')}: ${isOrphanDataBelieved(state, now) ? 'bootstrap waits until the machines of that cluster have had time to boot' : 'the other machines form a cluster without that data'}`,
      hint: `${quarantineHint(state, 'there')}; if the data belongs to a running cluster, restore that machine’s muster state directory instead`,
    })
  }

  const geneses = visibleGeneses(state, now)
  if (geneses.length > 1) {
    problems.push({
      code: 'genesis.conflict',
      message: `there are two clusters with this token (${geneses.map((id) => id.slice(0, 12)).join(', ')}), and this node joins neither`,
      hint: 'give this node the token that `muster token pin` prints in the correct cluster, or run `muster reset` on the machines of the other cluster',
    })
  }

  const isLate = now - state.startedAt >= DISCOVERY_GRACE_MS
  const unconfirmedClaims = presentMachines.filter(
    ({ genesis }) => genesis !== null && !isClusterBelieved(state, genesis, now),
  )
  if (unconfirmedClaims.length > 0 && isLate) {
    problems.push({
      code: 'genesis.not-given',
      message: `only ${unconfirmedClaims.map(({ id, claim }) => `${claim.name} (${id.slice(-8)})`).join(', ')} reported a cluster with this token, and no other machine confirms the report, so this node does not wait for that cluster, and may form a new one`,
      hint: 'if that cluster exists, allow TCP between its machines and this one; if not, the report is false, so check whether the token has leaked',
    })
  }

  problems.push(...bootstrapLatencyProblems(state, eligibleBootstrapMembers(state, now)))
  const longWait = longWaitProblem(state, now)
  if (longWait !== null) problems.push(longWait)
  return problems
}

const BOOTSTRAP_EXHAUSTED: HostProblem = {
  code: 'founding.exhausted',
  message: `forming the cluster was interrupted ${GENESIS_ROUNDS_MAX} times in a row, and cannot be attempted again`,
  hint: 'find out why the machines keep restarting or losing their connections. Then run `muster reset` on all machines',
}

/** Returns a warning if this node has waited unusually long to form or find a cluster. */
function longWaitProblem(state: NodeState, now: Millis): HostProblem | null {
  if (state.blocked !== null) return null
  const { key, text } = bootstrapWait(state, now)

  // Choose the start time for the "bootstrap is slow" warning. Until enough machines are found, use the daemon's start
  // time, so that peers that connect and disconnect cannot keep resetting the timer.
  const hasEnoughMachines = key === 'founding' || key === 'settle' || key === 'genesis'
  const since = hasEnoughMachines
    ? conditionStartTime(state.problemSince, `waiting.${key}`, now)
    : state.startedAt
  // Bootstrap includes an intentional wait (`settleMs`) to discover late machines or an existing cluster. That wait
  // does not count toward the "bootstrap is slow" warning.
  const isSettling = key === 'settle' || (key === 'founding' && state.settings.expect === 1)
  if (now - since < DISCOVERY_GRACE_MS + (isSettling ? state.settings.settleMs : 0)) return null

  switch (key) {
    case 'founding':
    case 'settle':
      if (isProposalExhausted(state.durable.founding.accepted)) return BOOTSTRAP_EXHAUSTED
      return {
        code: 'founding.unanswered',
        message: 'enough machines were found to form the cluster, but too few of them respond',
        hint: 'check that firewalls allow TCP in both directions between all machines, and that no machine’s MTU is larger than the switches allow (jumbo frames). Then run `muster status` on each machine to look for problems',
      }
    case 'held':
      // If a problem on this machine blocks bootstrap, the status already shows that problem, so add no warning.
      if (state.bootstrap.problems.length > 0) return null
      return {
        code: 'founding.held',
        message: `to form the cluster, this machine is still waiting for ${text}`,
        hint: 'run `muster status` on the machine that is blocking bootstrap, and fix the problems it reports; the cluster then forms automatically',
      }
    case 'machines':
      return {
        code: 'founding.machines-missing',
        message: `to form the cluster, this machine is still waiting for ${text}`,
        hint: 'power on the missing machines, with the same token. Open 7946/tcp, 51871/udp and 5353/udp in all firewalls, and allow the mesh interface and the pod range (see `muster doctor`). If the network blocks multicast, list one machine under `muster.discovery.peers`. If all machines are behind routers that block incoming connections, list a `muster rendezvous` under `muster.discovery.rendezvous`',
      }
    case 'genesis':
      return {
        code: 'genesis.not-given',
        message: 'a cluster with this token exists, but has not admitted this machine',
        hint: 'check that firewalls allow TCP in both directions between this machine and the cluster. Also check that `expect`, the number of machines that form the cluster, is the same on both',
      }
    case 'pin':
      return {
        code: 'genesis.pinned-missing',
        message: `this machine’s token can only join one existing cluster, and the machine is still waiting for ${text}`,
        hint: 'check that the cluster’s machines are running and reachable, or give this machine the token of the correct cluster. If all its machines are lost, form a new cluster with a new token. If you typed `erase` in the factory reset of every machine, repeat it with `forget`',
      }
    default:
      return null
  }
}

/** Text appended to a troubleshooting hint if this machine reaches no other member, and so may be the one cut off. */
const ISOLATED_HINT =
  ', or this machine if the servers are fine: machines at several sites need `muster.discovery`, set on all of them'

function reachabilityProblems(state: NodeState, now: Millis): HostProblem[] {
  const plan = planOf(state)
  // Report nothing while this machine runs its recovery OS. It ignores all messages, so every peer looks unreachable.
  if (plan === null || state.blocked?.code === 'boot.recovery') return []

  const { leader, leaderlessSince } = state.replication
  const isLeaderless = leaderlessSince !== null && now - leaderlessSince >= LEADERLESS_GRACE_MS
  const isMember = memberOf(plan, state.id) !== undefined
  // Decide whether this node can tell that the cluster has no leader. Members can, because heartbeats stop. A node that
  // is still joining gets no heartbeats, so it checks that no recent join response mentioned a leader.
  const canDetectLeaderless = isMember || now - state.admission.leaderKnownAt >= LEADERLESS_GRACE_MS
  if (leader === null && isLeaderless && state.blocked === null && canDetectLeaderless) {
    return [noLeaderProblem(state, plan, now, now - leaderlessSince)]
  }

  if (!isMember || now - state.startedAt < UNREACHABLE_AFTER_MS) return []
  return plan.members
    .filter(({ id }) => !isAlive(state, id, now) && !isInRecovery(state, id, now))
    .map((member) => ({
      code: `node.silent.${member.name}`,
      message: `${member.name} (${member.role}, ${member.address}) is unreachable`,
      hint: 'check the machine’s power and network; it rejoins automatically. If the machine was moved to another site, configure `muster.discovery` on all machines',
    }))
}

function noLeaderProblem(state: NodeState, plan: Plan, now: Millis, leaderlessMs: number): HostProblem {
  const nameOf = (id: Plan['voters'][number]): string => memberOf(plan, id)?.name ?? id
  const unreachable = plan.voters.filter((id) => !isAlive(state, id, now)).map(nameOf)
  const isMember = memberOf(plan, state.id) !== undefined
  const isAlone = plan.members.every(({ id }) => id === state.id || !isAlive(state, id, now))

  // If a majority of servers is reachable, an election should finish within seconds.
  const quorumSize = majorityOf(plan.voters.length)
  const isElecting = isMember && plan.voters.length - unreachable.length >= quorumSize
  const isBriefElection = isElecting && leaderlessMs < ELECTION_GRACE_MS

  const reconnectHint = `; power on or reconnect the unreachable servers${isAlone ? ISOLATED_HINT : ''}; if most are permanently lost, run \`muster recover\`${olderMusterHint(plan)}`
  const neededText =
    plan.voters.length === 1 ? 'the only server is' : `${quorumSize} of ${plan.voters.length} servers are`
  const unreachableText = `${unreachable.join(', ')} ${unreachable.length === 1 ? 'is' : 'are'}`
  const memberHint = `running pods continue, but the shared address and cluster changes need a leader${unreachable.length === 0 ? '' : reconnectHint}`

  return {
    code: 'leader.none',
    severity: isBriefElection ? 'info' : 'error',
    message:
      unreachable.length === 0 || isBriefElection
        ? 'no leader at the moment: the servers are electing one'
        : `no leader: ${neededText} needed, but ${unreachableText} unreachable`,
    hint: isMember
      ? memberHint
      : `power on or reconnect the unreachable servers: only they can admit this node. If most were wiped or are permanently lost, run \`muster recover\` on a remaining server, and then on each agent${olderMusterHint(plan)}`,
  }
}

function pathProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const problems: HostProblem[] = []
  // Warn about a peer only after the mesh has failed to reach it for MESH_CONNECT_TIMEOUT_MS. Until then, a relayed
  // connection may still come up, or the peer may turn out to be powered off.
  const unreachable = meshUnreachablePeers(state, now).filter(
    (id) => now - conditionStartTime(state.problemSince, noPathKey(id), now) >= MESH_CONNECT_TIMEOUT_MS,
  )

  if (unreachable.length > 0 && state.mesh.up && state.meshed) {
    const machines = unreachable.map((id) => memberOf(plan, id)?.name ?? id)
    problems.push({
      code: 'mesh.unreachable',
      machines,
      message: `no mesh path to ${machines.join(', ')}`,
      hint: `check that firewalls allow UDP between the machines (${unreachable
        .flatMap((id) => recordOf(state, id)?.endpoints[0] ?? [])
        .join(', ')})`,
    })
  }

  return problems
}

/** Lists what this node is waiting for. Each item has a stable key under which its start time is tracked. */
export function listPendingWaits(
  state: NodeState,
  now: Millis,
): { readonly key: string; readonly text: string }[] {
  const plan = planOf(state)
  if (state.admission.isRejoining) return [{ key: 'admission', text: 'a server to take this node back' }]
  if (state.blocked !== null) return [{ key: 'person', text: 'an operator (see problems)' }]
  if (state.genesisId === null) return [bootstrapWait(state, now)]

  if (plan === null || memberOf(plan, state.id) === undefined) {
    if (plan !== null && plan.members.length >= plan.settings.maxNodes) {
      const text = `room in the cluster, which has reached \`max_nodes\` (${plan.settings.maxNodes}): \`muster node remove NAME\` on a server removes a lost or reinstalled machine`
      return [{ key: 'admission', text }]
    }
    if (plan !== null && isOutOfAddresses(plan.settings, plan.nextAddress)) {
      return [
        {
          key: 'admission',
          text: `a mesh address, but the cluster has used all of ${plan.settings.vpnCidr}`,
        },
      ]
    }

    const needsApproval = plan?.settings.admission === 'approve' || state.admission.answer === 'pending'
    const text = needsApproval
      ? `an operator to approve this node: \`muster node approve ${state.claim.name}\` on a server`
      : 'a server to admit this node'
    return [{ key: 'admission', text }]
  }

  const waits: { key: string; text: string }[] = []
  if (isCheckingForStaleDisk(state)) {
    waits.push({ key: 'recall', text: 'the other nodes to return the votes that this server signed before' })
  }
  if (!state.mesh.up) {
    waits.push({ key: 'mesh', text: `the mesh interface with ${memberOf(plan, state.id)?.address}` })
  }

  const unreachable = meshUnreachablePeers(state, now)
  if (state.mesh.up && !state.meshed && unreachable.length > 0) {
    const names = unreachable.map((id) => memberOf(plan, id)?.name ?? id)
    waits.push({ key: 'paths', text: `mesh paths to ${names.join(', ')}` })
  }

  if (plan.settings.distribution !== 'none' || plan.act !== null) {
    waits.push(
      ...waitingForDistribution(state, plan, now).map((wait) => withAwaitedReboot(state, plan, now, wait)),
    )
  }
  waits.push(...waitingForRollouts({ state, now }, plan))
  return waits
}

type Wait = ReturnType<typeof listPendingWaits>[number]

function withAwaitedReboot(state: NodeState, plan: Plan, now: Millis, wait: Wait): Wait {
  const { act: lock } = plan
  if (lock === null || wait.key !== `act.${lock.attempt}` || !awaitsReboot(state, plan, lock.node, now)) {
    return wait
  }
  return { ...wait, text: `${memberOf(plan, lock.node)?.name} to reboot: its command has ended` }
}

/** Returns what a node without a cluster is waiting for. `key` selects the warning in `longWaitProblem`. */
function bootstrapWait(state: NodeState, now: Millis): { key: string; text: string } {
  const { expect, pin } = state.settings
  if (pin !== null) return { key: 'pin', text: `cluster ${pin.slice(0, 12)}, which the token is pinned to` }
  if (visibleGeneses(state, now).length > 0) {
    return { key: 'genesis', text: 'the discovered cluster to admit this node' }
  }

  const eligible = eligibleBootstrapMembers(state, now)
  if (eligible.length > 0 && eligible.every(({ claim }) => claim.serverPreference === 'never')) {
    return { key: 'servers', text: 'a machine that may be a server: all that were found have `role: agent`' }
  }

  const eligibleCount = eligible.length
  const missingCount = expect - eligibleCount
  const blockedNames = blockedMachines(state, now)
  if (
    blockedNames.length > 0 &&
    eligibleCount < bootstrapQuorum(expect) &&
    eligibleCount + blockedNames.length >= bootstrapQuorum(expect)
  ) {
    return {
      key: 'held',
      text: `an operator to fix what keeps ${blockedNames.join(', ')} from forming a cluster: ${eligibleCount} of ${expect} machines are ready`,
    }
  }
  if (missingCount > 0 && eligibleCount < bootstrapQuorum(expect)) {
    return {
      key: 'machines',
      text: `${missingCount} more machine${missingCount === 1 ? '' : 's'}: ${eligibleCount} of ${expect} are here`,
    }
  }
  if (missingCount > 0) {
    return {
      key: 'settle',
      text: `late machines: ${eligibleCount} of ${expect} are here, enough to form a cluster soon`,
    }
  }

  const isDiscovering =
    state.bootstrap.firstCandidacyAt === null && now < discoveryEndsAt(state, eligibleCount)
  if (isDiscovering && expect > 1) {
    return {
      key: 'newcomers',
      text: `any further machines: ${eligibleCount} are here, enough to form a cluster soon`,
    }
  }
  return { key: 'founding', text: 'the cluster to form' }
}

/** Returns the names of machines that cannot take part in bootstrap until an operator fixes a problem on them. */
const blockedMachines = (state: NodeState, now: Millis): string[] =>
  presentRecords(state, now)
    .filter(
      ({ founding, genesis, datastore, pin }) => !founding && genesis === null && !datastore && pin === null,
    )
    .filter(({ expect }) => expect === state.settings.expect)
    .map(({ id, claim }) => (id === state.id ? 'this machine' : claim.name))
    .sort()

const noPathKey = (id: Plan['voters'][number]): string => `waiting.path.${id}`

export function tickProblems(step: Step): void {
  const { state, now } = step
  if (now < state.nextProblemCheckAt) return
  state.nextProblemCheckAt = deadlineAfter(step, PROBLEM_CHECK_INTERVAL_MS)

  const onBug: OnBug = (part, error) => step.effects.push({ kind: 'bug', part, error })
  // Keep the name `status.troubles`. It appears in the problem code for an exception here, which scripts may match.
  guarded(onBug, 'status.troubles', () => tickSharedProblems(step), undefined)
  guarded(onBug, 'status.since', () => recordProblems(step, onBug), undefined)
}

/** Records the start time of each current problem and wait, and logs the problems that appeared or ended. */
function recordProblems(step: Step, onBug: OnBug): void {
  const { state, now } = step
  const problems = listProblems(state, now, onBug)
  const plan = planOf(state)

  const currentKeys = new Set([
    ...(plan !== null && missingForQuorum(state, plan, now).length > 0 ? [NO_QUORUM_KEY] : []),
    ...(plan === null ? [] : pendingNameKeys(plan)),
    ...problems.map((problem) => problem.code),
    ...guarded(onBug, 'status.waiting', () => listPendingWaits(state, now), []).map(
      (wait) => `waiting.${wait.key}`,
    ),
    ...meshUnreachablePeers(state, now).map(noPathKey),
  ])

  const { appeared, gone } = recordConditions(state.problemSince, 'core', currentKeys, (key) =>
    beganAt(state, key, now),
  )
  for (const { code, severity, message } of problems.map(withSeverity)) {
    if (appeared.includes(code)) {
      log(step, severity === 'info' ? 'info' : 'warn', 'problem.appeared', { code, message })
    }
  }
  for (const code of gone) if (!code.startsWith('waiting.')) log(step, 'info', 'problem.gone', { code })
}

/** Returns the start time of a newly detected problem: `now`, or when a member went down or a rollout stalled. */
function beganAt(state: NodeState, code: string, now: Millis): Millis {
  const stalledKind = stalledRolloutKind(code)
  if (stalledKind !== undefined) return stallBeganAt(state, stalledKind, now)

  const name = /^node\.silent\.(.+)$/.exec(code)?.[1]
  const member =
    name === undefined ? undefined : planOf(state)?.members.find((candidate) => candidate.name === name)
  return millis(now - (member === undefined ? 0 : (downtimeMs(state, member.id, now) ?? 0)))
}

export const problemDeadlines = (state: NodeState): Deadline[] => [
  { at: millis(state.nextProblemCheckAt + TIMER_SLACK_MS), why: 'looking for problems' },
]
