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
  /** The unlock server. */
  readonly keeper: UnlockServer
  /**
   * This machine's node ID when it created the binding (`muster reset` changes the ID). Revoking
   * that ID voids the binding.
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
  readonly others: readonly Neighbour[]
  readonly departed: readonly { readonly id: string; readonly why: DepartedMember['why'] }[]
  /** The external Tang servers. If any are configured, members are not used as unlock servers. */
  readonly tang: readonly UnlockServer[]
}

/** How many agents a disk uses as unlock servers in addition to the cluster's servers, which may be on another LAN. */
const AGENTS_MAX = 3
/** Above this many bindings, those to unreachable unlock servers are dropped, because LUKS2 has only 32 key slots. */
const BINDINGS_MAX = 16

const whyLeft = ({ departed }: Pick<ClusterView, 'departed'>, id: string) =>
  departed.find((one) => one.id === id)?.why

export function wantedUnlockServers(
  view: ClusterView,
  bindings: readonly Binding[],
): readonly UnlockServer[] {
  if (whyLeft(view, view.self) === 'revoked') return []
  if (view.tang.length > 0) return view.tang
  const alive = view.others.filter(({ isAlive }) => isAlive)
  const distance = ({ id, rttMs, isUnencrypted }: Neighbour): number => {
    if (bindings.some(({ keeper }) => keeper.id === id)) return -1
    return isUnencrypted ? Number.MAX_VALUE : rttMs
  }
  const agents = alive.filter(({ isServer }) => !isServer).sort((a, b) => distance(a) - distance(b))
  return [...alive.filter(({ isServer }) => isServer), ...agents.slice(0, AGENTS_MAX)]
}

export interface HeaderUpdate {
  /**
   * Whether the LUKS2 header must hold an unencrypted key. The caller must write that key before removing any key slot.
   */
  readonly hasClearKey: boolean
  readonly drop: readonly Binding[]
}

/**
 * Decides which bindings to remove from the LUKS2 header, and whether the disk needs an unencrypted key to boot.
 * @param best the binding that has just passed its test, for each unlock server that the disk should use
 */
export function settle(
  view: ClusterView,
  { bindings, hasClearKey }: { readonly bindings: readonly Binding[]; readonly hasClearKey: boolean },
  best: readonly Binding[],
): HeaderUpdate {
  const { self, tang, others } = view
  if (whyLeft(view, self) === 'revoked') return { hasClearKey: false, drop: bindings }
  const isMember = whyLeft(view, self) === undefined
  // An unlock server that was removed as dead still has its keys. If this machine has also left the cluster, it keeps
  // the binding to that server, because it can no longer create new bindings.
  const hasLeft = ({ keeper }: Binding): boolean => {
    const why = whyLeft(view, keeper.id)
    return why === 'dead' ? isMember : why !== undefined
  }
  const working = best.filter((binding) => !hasLeft(binding))
  const mayComeBack = ({ keeper, owner }: Binding): boolean =>
    bindings.length <= BINDINGS_MAX &&
    (isTang(keeper) || owner === self) &&
    (tang.length > 0 ? tang : others).some(({ id }) => id === keeper.id) &&
    working.every((one) => one.keeper.id !== keeper.id)
  const isReplaced = (binding: Binding): boolean =>
    working.length > 0 && working.every(({ slot }) => slot !== binding.slot) && !mayComeBack(binding)
  const drop = bindings.filter((binding) => hasLeft(binding) || isReplaced(binding))
  // Only a member may fall back to an unencrypted key on disk, because a machine that has left may
  // be sold or discarded.
  const isLockedOut = drop.length === bindings.length && isMember
  return { drop, hasClearKey: working.length === 0 && (hasClearKey || isLockedOut) }
}

/**
 * Whether this unlock server deletes its key for the disk of `owner`. It does if `owner` was revoked, but not if
 * `owner` was only removed, because that machine must still boot to reset or rejoin. An unlock server that has itself
 * left permanently deletes all keys, because it would not learn of later revocations.
 */
export const forgetsKey = (view: Pick<ClusterView, 'self' | 'departed'>, owner: string): boolean =>
  whyLeft(view, owner) === 'revoked' || (whyLeft(view, view.self) ?? 'dead') !== 'dead'
