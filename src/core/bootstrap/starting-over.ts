/** Tells an operator how machines leave the cluster that their state belongs to. */
import type { Millis } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import { presentRecords } from '../gossip/gossip.ts'
import type { NodeState } from '../state.ts'

/** A running daemon can refuse a reset, because it cannot check the machine's volumes without its servers. */
const RESET_COMMAND = '`systemctl stop muster && muster reset`'

/**
 * All machines must forget the cluster before any of them starts, or they learn it from each other again. The text must
 * fit on the console of a machine without a login.
 */
const START_OVER_HINT = `start over: run ${RESET_COMMAND} on ALL machines, and only then \`systemctl start muster\` on each. On muster’s OS image, power ALL machines off, then boot each into "factory reset" and type \`forget\`, which erases its data`

/** A pinned token can only join the old cluster, so machines that keep it would wait for ever after the reset. */
export function startOverHint(state: NodeState, now: Millis): string {
  const isPinned = presentRecords(state, now).some(({ pin }) => pin !== null)
  return isPinned
    ? `replace the pinned token on ALL machines (\`muster token new\`), and ${START_OVER_HINT}`
    : START_OVER_HINT
}

/** Reports that the configured token is not for the cluster that this machine's state belongs to. */
export function otherTokenProblem({ durable, settings, genesisId }: NodeState): HostProblem | null {
  const genesis = (durable.genesis ?? durable.founding.accepted)?.genesis
  if (genesis === undefined) return null

  const isOtherNetwork = genesis.networkId !== settings.networkId
  const isPinnedElsewhere = settings.pin !== null && genesisId !== null && settings.pin !== genesisId
  if (!isOtherNetwork && !isPinnedElsewhere) return null

  return {
    code: 'token.other-cluster',
    // With a token of the same network, the machine still reaches its cluster.
    severity: isOtherNetwork ? 'error' : 'warning',
    message: `this machine was given another token: its state belongs to a cluster named ${genesis.network}, but the token is for a different cluster named ${settings.network}`,
    hint: `to stay in the old cluster, restore the old token and restart muster. To join the other cluster, use its \`muster token pin\` token, and run ${RESET_COMMAND} and then \`systemctl start muster\` on this machine only. On muster’s OS image, boot it into "factory reset" and type \`erase\`, which erases its data`,
  }
}
