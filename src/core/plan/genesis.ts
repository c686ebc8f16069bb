/** Computes and verifies the genesis: the initial members, servers and addresses that are agreed at bootstrap. */
import * as z from 'zod'
import { computeHash, sortedBy, statement } from '../base/codec.ts'
import type { Crypto, Statement } from '../base/crypto.ts'
import { compareText, type Digest, digest, type NodeId } from '../base/ids.ts'
import { FIRST_LEVEL, requiredFormatLevel } from '../base/levels.ts'
import {
  BOOTSTRAP_MEMBERS_MAX,
  bytesSchema,
  type Claim,
  countSchema,
  digestSchema,
  expectSchema,
  keySchema,
  NAME_PATTERN,
  nodeIdSchema,
  signatureSchema,
} from '../base/record.ts'
import type { ClusterSettings } from '../base/settings.ts'
import { clusterSettingsSchema } from './cluster-settings.ts'
import { assignAddress, FIRST_ADDRESS_NUMBER } from './mesh-addresses.ts'
import { uniqueName } from './node-names.ts'
import { majorityOf } from './quorum.ts'
import { chooseServers, type ServerRanking } from './server-choice.ts'

export const memberSchema = z.strictObject({
  id: nodeIdSchema,
  name: z.string().regex(NAME_PATTERN),
  address: z.string().max(64),
  role: z.enum(['server', 'agent']),
  /** Whether the member may be promoted automatically: it took part in bootstrap, or was approved as a server. */
  mayServe: z.boolean(),
  sealKey: keySchema,
  wireguardKey: keySchema,
})
export type Member = z.infer<typeof memberSchema>

export const sealedSecretSchema = z.strictObject({ node: nodeIdSchema, sealed: bytesSchema(512) })
export type SealedSecret = z.infer<typeof sealedSecretSchema>

export const genesisSchema = z.strictObject({
  version: z.literal(1),
  network: z.string().max(63),
  networkId: digestSchema,
  expect: expectSchema,
  settings: clusterSettingsSchema.refine(
    (settings) => requiredFormatLevel('settings', settings) === FIRST_LEVEL,
  ),
  /** The initial members, sorted by ID. */
  members: z.array(memberSchema).min(1).max(BOOTSTRAP_MEMBERS_MAX),
  /** The servers, sorted by ID. */
  voters: z.array(nodeIdSchema).min(1).max(7),
  nextAddress: countSchema,
  secrets: z.array(sealedSecretSchema).max(7),
})
export type Genesis = z.infer<typeof genesisSchema>

export const acceptanceSchema = z.strictObject({ node: nodeIdSchema, signature: signatureSchema })
const genesisCertificateSchema = z.strictObject({
  term: countSchema,
  acceptances: z.array(acceptanceSchema).min(1).max(BOOTSTRAP_MEMBERS_MAX),
})

export const committedGenesisSchema = z.strictObject({
  genesis: genesisSchema,
  certificate: genesisCertificateSchema,
})
export type CommittedGenesis = z.infer<typeof committedGenesisSchema>

/**
 * `expect` is the configured initial number of machines. Returns how many additional machines may boot with the same
 * token without the risk that two separate clusters form.
 */
const toleratedExtraMachines = (expect: number): number => (expect === 1 ? 0 : 1)

/**
 * Returns how many machines must agree to form a cluster. This is a majority of the configured initial number of
 * machines (`expect`) plus the additional machines that bootstrap tolerates.
 */
export const bootstrapQuorum = (expect: number): number => majorityOf(expect + toleratedExtraMachines(expect))

const genesisIds = new WeakMap<Genesis, Digest>()

/** Returns the cluster ID, which is the hash of the cluster's initial state (genesis) without its signatures. */
export function computeGenesisId(crypto: Crypto, genesis: Genesis): Digest {
  const cachedId = genesisIds.get(genesis)
  if (cachedId !== undefined) return cachedId

  const id = computeHash(crypto, 'genesis', genesis)
  genesisIds.set(genesis, id)
  return id
}

/** Returns a node's sort key, which is a hash of the network ID and the node ID. */
export const nodeRank = (crypto: Crypto, networkId: Digest, id: NodeId): string =>
  crypto.hash(statement('rank', networkId, id))

export const acceptanceStatement = (
  networkId: Digest,
  expect: number,
  term: number,
  genesisId: Digest,
): Statement => statement('accepted', networkId, expect, term, genesisId)

export interface BootstrapMember {
  readonly node: NodeId
  readonly claim: Claim
}

/** Computes a cluster's initial state deterministically, so that every node can verify a proposed state. */
export function genesisWithoutSecrets(
  crypto: Crypto,
  network: string,
  networkId: Digest,
  expect: number,
  settings: ClusterSettings,
  bootstrapMembers: readonly BootstrapMember[],
  ranking: ServerRanking,
): Omit<Genesis, 'secrets'> {
  const rankedCandidates = bootstrapMembers.map((candidate) => ({
    founder: candidate,
    rank: nodeRank(crypto, networkId, candidate.node),
  }))
  const candidatesByRank = sortedBy(rankedCandidates, ({ rank }) => rank).map(
    ({ founder: candidate }) => candidate,
  )
  const voters = chooseServers(candidatesByRank, settings.servers, ranking).sort(compareText)

  const takenNames = new Set<string>()
  const members = candidatesByRank.map((candidate, position): Member => {
    const name = uniqueName(candidate.claim.name, candidate.node, takenNames)
    takenNames.add(name)
    return {
      id: candidate.node,
      name,
      address: assignAddress(settings, FIRST_ADDRESS_NUMBER + position, candidate.claim),
      role: voters.includes(candidate.node) ? 'server' : 'agent',
      mayServe: true,
      sealKey: candidate.claim.sealKey,
      wireguardKey: candidate.claim.wireguardKey,
    }
  })

  return {
    version: 1,
    network,
    networkId,
    expect,
    settings: { ...settings },
    members: sortedBy(members, (member) => member.id),
    voters,
    nextAddress: FIRST_ADDRESS_NUMBER + members.length,
  }
}

/** Returns the cluster ID if a bootstrap quorum has signed the genesis, and otherwise null. */
export function verifyCommittedGenesis(
  crypto: Crypto,
  networkId: Digest,
  committed: CommittedGenesis,
): Digest | null {
  const { genesis, certificate } = committed
  if (genesis.networkId !== networkId) return null

  const id = computeGenesisId(crypto, genesis)
  const signedBytes = acceptanceStatement(networkId, genesis.expect, certificate.term, id)

  const signers = new Set<NodeId>()
  for (const { node, signature } of certificate.acceptances) {
    if (!signers.has(node) && crypto.verify(node, signedBytes, signature)) signers.add(node)
  }

  return signers.size >= bootstrapQuorum(genesis.expect) ? digest(id) : null
}

/** The most Paxos rounds in which one genesis can be proposed. A proposal carries the promises of each round. */
export const GENESIS_ROUNDS_MAX = 32
