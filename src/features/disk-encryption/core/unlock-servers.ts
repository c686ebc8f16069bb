/**
 * Who opens an encrypted disk. A keeper is another machine, or a tang server that a person named. A binding is a key
 * slot whose passphrase only that keeper can give back, and any one is enough.
 *
 *     clear key ──a binding holds──▶ protected ──its last keeper leaves the cluster──▶ clear key
 *
 * A keeper's silence changes nothing: that is what a stolen machine sees.
 */
import type { DepartedMember } from '../../../core/plan/plan.ts'

export interface BackupServer {
  /** A node's ID, or the URL of a tang server. */
  readonly id: string
  readonly name: string
  readonly thumbprint?: string | undefined
}

export const isTang = ({ id }: Pick<BackupServer, 'id'>): boolean => id.includes('://')

export interface Binding {
  readonly slot: number
  readonly keeper: BackupServer
  /** The node whose revocation ends it. After `muster reset` the disk is another one's. */
  readonly owner: string
  /** Which key of the keeper. */
  readonly key: string
}

export interface Neighbour extends BackupServer {
  readonly isServer: boolean
  readonly isAlive: boolean
  /** When it was last asked, it had no encrypted disk, and so no keys for others. */
  readonly isPlain: boolean
  readonly rttMs: number
}

export interface Surroundings {
  readonly self: string
  /** The other members; none unless this machine is one. */
  readonly others: readonly Neighbour[]
  readonly departed: readonly { readonly id: string; readonly why: DepartedMember['why'] }[]
  /** With any of these, no machine is a keeper. */
  readonly tang: readonly BackupServer[]
}

/** Beside all servers, which may be at another site. */
const AGENTS_MAX = 3
/** Above this, silent keepers give way: LUKS2 has 32 slots. */
const BINDINGS_MAX = 16

const whyLeft = ({ departed }: Pick<Surroundings, 'departed'>, id: string) =>
  departed.find((one) => one.id === id)?.why

export function wantedUnlockServers(
  around: Surroundings,
  bindings: readonly Binding[],
): readonly BackupServer[] {
  if (whyLeft(around, around.self) === 'revoked') return []
  if (around.tang.length > 0) return around.tang
  const alive = around.others.filter(({ isAlive }) => isAlive)
  const distance = ({ id, rttMs, isPlain }: Neighbour): number => {
    if (bindings.some(({ keeper }) => keeper.id === id)) return -1
    return isPlain ? Number.MAX_VALUE : rttMs
  }
  const agents = alive.filter(({ isServer }) => !isServer).sort((a, b) => distance(a) - distance(b))
  return [...alive.filter(({ isServer }) => isServer), ...agents.slice(0, AGENTS_MAX)]
}

export interface Settlement {
  /** To be written before anything is dropped. */
  readonly hasClearKey: boolean
  readonly drop: readonly Binding[]
}

/** @param best for wanted keepers, the binding that has just held with the keeper's present key */
export function settle(
  around: Surroundings,
  { bindings, hasClearKey }: { readonly bindings: readonly Binding[]; readonly hasClearKey: boolean },
  best: readonly Binding[],
): Settlement {
  const { self, tang, others } = around
  if (whyLeft(around, self) === 'revoked') return { hasClearKey: false, drop: bindings }
  const hasLeft = ({ keeper }: Binding): boolean => whyLeft(around, keeper.id) !== undefined
  const holding = best.filter((binding) => !hasLeft(binding))
  const mayComeBack = ({ keeper, owner }: Binding): boolean =>
    bindings.length <= BINDINGS_MAX &&
    (isTang(keeper) || owner === self) &&
    (tang.length > 0 ? tang : others).some(({ id }) => id === keeper.id) &&
    holding.every((one) => one.keeper.id !== keeper.id)
  const isReplaced = (binding: Binding): boolean =>
    holding.length > 0 && holding.every(({ slot }) => slot !== binding.slot) && !mayComeBack(binding)
  const drop = bindings.filter((binding) => hasLeft(binding) || isReplaced(binding))
  // A machine that has left is on its way out of the house, and must not lay its disk open.
  const isLockedOut = drop.length === bindings.length && whyLeft(around, self) === undefined
  return { drop, hasClearKey: holding.length === 0 && (hasClearKey || isLockedOut) }
}

/**
 * Whether a keeper deletes its key for a disk. A machine that was only removed still needs it, for its factory reset or
 * to join again. A keeper that has left for good would hear of no later revocation.
 */
export const forgetsKey = (around: Pick<Surroundings, 'self' | 'departed'>, owner: string): boolean =>
  whyLeft(around, owner) === 'revoked' || (whyLeft(around, around.self) ?? 'dead') !== 'dead'
