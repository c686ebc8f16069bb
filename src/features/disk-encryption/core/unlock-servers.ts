/**
 * Decides which unlock servers a disk is bound to. An unlock server is another member or an external Tang server. A
 * binding is a LUKS2 key slot whose passphrase can be decrypted only with that server. One binding is enough to boot.
 *
 *     clear key on disk ──a binding works──▶ protected ──the last unlock server leaves the cluster──▶ clear key on disk
 *
 * Unreachable unlock servers never cause a clear key to be stored, because a stolen machine cannot reach them either.
 */
import type { DepartedMember } from '../../../core/plan/plan.ts'

export interface UnlockServer {
  /** The node ID of a member, or the URL of an external Tang server. */
  readonly id: string
  readonly name: string
  readonly thumbprint?: string | undefined
}

export const isTang = ({ id }: Pick<UnlockServer, 'id'>): boolean => id.includes('://')

export interface Binding {
  readonly slot: number
  /** The cluster member or Tang server that can unlock this LUKS key slot. */
  readonly keeper: UnlockServer
  /**
   * The node ID that this machine had when the LUKS key slot was created. If that ID is revoked, the unlock server
   * deletes the Tang key that the key slot depends on.
   */
  readonly owner: string
  /** Identifies the unlock server's key that the passphrase is encrypted to. */
  readonly key: string
}

export interface Neighbour extends UnlockServer {
  readonly isServer: boolean
  readonly isAlive: boolean
  /** True if the member is known to have an unencrypted disk, and therefore cannot be an unlock server. */
  readonly isUnencrypted: boolean
  readonly rttMs: number
}

export interface ClusterView {
  readonly self: string
  /** The other members. Empty if this machine is not a member. */
  readonly otherMembers: readonly Neighbour[]
  readonly departedMembers: readonly { readonly id: string; readonly why: DepartedMember['why'] }[]
  /** The external Tang servers. If any are configured, members are not used as unlock servers. */
  readonly tang: readonly UnlockServer[]
}

/**
 * The maximum number of agents that can unlock an encrypted disk. Agents are used in addition to servers, because
 * unlocking works only within a LAN and the servers may be on another LAN.
 */
const AGENTS_MAX = 3
/**
 * If a disk has more Clevis bindings than this and one of them works, all bindings that have not just been verified are
 * removed. Each binding uses one of LUKS2's 32 key slots.
 */
const BINDINGS_MAX = 16

const departureReason = ({ departedMembers: departed }: Pick<ClusterView, 'departedMembers'>, id: string) =>
  departed.find((member) => member.id === id)?.why

/** A server that was replaced while unreachable (`dead`) rejoins automatically, so its departure is not permanent. */
function hasLeftPermanently(view: Pick<ClusterView, 'departedMembers'>, id: string): boolean {
  const reason = departureReason(view, id)
  return reason != null && reason !== 'dead'
}

/**
 * Returns the unlock servers that the disk should be bound to: the configured Tang servers if there are any, and
 * otherwise all reachable servers and the nearest reachable agents. A revoked machine gets none.
 */
export function desiredUnlockServers(
  view: ClusterView,
  bindings: readonly Binding[],
): readonly UnlockServer[] {
  if (departureReason(view, view.self) === 'revoked') return []
  if (view.tang.length > 0) return view.tang

  const alive = view.otherMembers.filter(({ isAlive }) => isAlive)

  // Rank the agents that are already bound first, so that bindings stay stable, and unencrypted agents last. The others
  // are ranked by round-trip time.
  const distance = ({ id, rttMs, isUnencrypted }: Neighbour): number => {
    if (bindings.some(({ keeper: unlockServer }) => unlockServer.id === id)) return -1
    return isUnencrypted ? Number.MAX_VALUE : rttMs
  }

  const agents = alive.filter(({ isServer }) => !isServer).sort((a, b) => distance(a) - distance(b))
  return [...alive.filter(({ isServer }) => isServer), ...agents.slice(0, AGENTS_MAX)]
}

export interface HeaderUpdate {
  /**
   * Whether the LUKS2 header must hold an unencrypted key, because no unlock server can unlock the disk. The caller
   * must write that key before it removes any key slot, so that the machine can boot after a crash in between.
   */
  readonly hasClearKey: boolean
  readonly bindingsToRemove: readonly Binding[]
}

/**
 * Decides which Clevis bindings to remove from a LUKS2 disk, and whether its key must be stored unencrypted to boot.
 * `hasClearKey` is the disk's current state in the argument, and its desired state in the result.
 * @param verified one working binding for each unlock server that has just passed an unlock test
 */
export function planHeaderUpdate(
  view: ClusterView,
  { bindings, hasClearKey }: { readonly bindings: readonly Binding[]; readonly hasClearKey: boolean },
  verified: readonly Binding[],
): HeaderUpdate {
  const { self, tang, otherMembers } = view
  if (departureReason(view, self) === 'revoked') return { hasClearKey: false, bindingsToRemove: bindings }
  const isMember = departureReason(view, self) === undefined

  // Whether a Clevis binding is obsolete because its unlock server has left the cluster. A machine that has itself left
  // cannot create new bindings, so it keeps those to servers that were removed as dead and might come back.
  const hasLeft = ({ keeper: unlockServer }: Binding): boolean => {
    const reason = departureReason(view, unlockServer.id)
    return reason === 'dead' ? isMember : reason !== undefined
  }

  const working = verified.filter((binding) => !hasLeft(binding))

  // Whether a binding that is not among the working ones may work again. There must be room for it, a binding to a
  // member must belong to this machine's current ID, and its unlock server must still be a candidate and have no other
  // binding that works.
  const mayComeBack = ({ keeper: unlockServer, owner }: Binding): boolean =>
    bindings.length <= BINDINGS_MAX &&
    (isTang(unlockServer) || owner === self) &&
    (tang.length > 0 ? tang : otherMembers).some(({ id }) => id === unlockServer.id) &&
    working.every((binding) => binding.keeper.id !== unlockServer.id)

  const isReplaced = (binding: Binding): boolean =>
    working.length > 0 && working.every(({ slot }) => slot !== binding.slot) && !mayComeBack(binding)

  const bindingsToRemove = bindings.filter((binding) => hasLeft(binding) || isReplaced(binding))

  // If no Clevis binding remains, the disk key must be stored unencrypted so that the machine can boot. Never do this
  // on a machine that has left the cluster, because its disk may be sold or discarded.
  const isLockedOut = bindingsToRemove.length === bindings.length && isMember
  return { bindingsToRemove, hasClearKey: working.length === 0 && (hasClearKey || isLockedOut) }
}

/**
 * Whether this machine must delete the Tang key that unlocks the disk of machine `owner`. There are two cases:
 *
 * - `owner` was revoked. A normal removal does not count, because `owner` must still boot to reset or rejoin.
 * - This machine has left the cluster permanently, so it would not learn of a later revocation.
 */
export const mustDeleteTangKey = (
  view: Pick<ClusterView, 'self' | 'departedMembers'>,
  owner: string,
): boolean => departureReason(view, owner) === 'revoked' || hasLeftPermanently(view, view.self)
