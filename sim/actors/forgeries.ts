/** Documents that a Byzantine node fabricates. They are well-formed and signed, but lack a valid proof. */

import { statement } from '../../src/core/base/codec.ts'
import { compareText, type Digest, digest, type NodeId, type Term, term } from '../../src/core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import type { NodeRecord } from '../../src/core/base/record.ts'
import { computeGenesisId, type Genesis, genesisWithoutSecrets } from '../../src/core/plan/genesis.ts'
import type { CommittedPlan } from '../../src/core/plan/plan.ts'
import type { Proposal } from '../../src/core/protocol.ts'
import type { Keys } from '../engine/crypto.ts'
import { randomBytes } from '../engine/crypto.ts'
import { CLUSTER } from '../engine/defaults.ts'
import type { Random } from '../engine/random.ts'

/** Builds a record that claims to be the best server. It has the attacker's keys, whichever node it names. */
export const forgeBestServerRecord = (
  keys: Keys,
  { id, seq, network, expect, name }: ForgedFields,
): NodeRecord => ({
  id,
  seq,
  session: 'lie',
  network,
  expect,
  genesis: null,
  pin: null,
  datastore: false,
  founding: true,
  claim: {
    name,
    sealKey: keys.sealKey,
    wireguardKey: keys.wireguardKey,
    lanAddress: null,
    serverPreference: 'prefer',
    cpus: 64,
    memoryMiB: 1_048_576,
  },
  addresses: [],
  endpoints: [],
  version: 'lie',
  rules: MAX_FORMAT_LEVEL,
})

type ForgedFields = Pick<NodeRecord, 'id' | 'seq' | 'network' | 'expect'> & { readonly name: string }

/** Builds a proposal that is consistent with its promises, which the attacker forged in other nodes' names. */
export function inventProposal(
  keys: Keys,
  random: Random,
  peers: readonly NodeId[],
  { network, expect, claim }: NodeRecord,
  inTerm: Term,
): Proposal {
  const nodes = [keys.id, ...peers].sort(compareText)
  const promises = nodes.map((node) => ({
    node,
    term: inTerm,
    candidate: keys.id,
    expect,
    accepted: null,
    claim: { ...claim, name: `forged-${nodes.indexOf(node)}` },
    signature: keys.crypto.sign(randomBytes(random, 8)),
  }))
  const content = genesisWithoutSecrets(
    keys.crypto,
    'sim',
    network,
    expect,
    { ...CLUSTER, distribution: 'etcd' },
    promises,
    'size',
  )
  const genesis: Genesis = {
    ...content,
    secrets: content.voters.map((node) => ({ node, sealed: randomBytes(random, 16) })),
  }
  const bytes = statement('proposal', network, expect, inTerm, computeGenesisId(keys.crypto, genesis))
  return {
    genesis,
    layers: [{ term: inTerm, candidate: keys.id, promises, signature: keys.crypto.sign(bytes) }],
  }
}

/** Builds a plan that makes the attacker a server and has forged signatures, or a real plan with one change. */
export function inventPlan(
  keys: Keys,
  random: Random,
  peers: readonly NodeId[],
  era: Digest,
  record: NodeRecord,
  known: CommittedPlan | null,
): CommittedPlan {
  if (known !== null && random.perMille(600)) return falsify(known, keys, random)
  const { genesis, layers } = inventProposal(keys, random, peers, record, term(1))
  const signature = layers[0]?.signature ?? new Uint8Array()
  return {
    term: term(1),
    index: 1 + random.below(60),
    base: digest(keys.crypto.hash(randomBytes(random, 8))),
    plan: {
      rules: 1,
      era,
      settings: genesis.settings,
      members: genesis.members,
      voters: random.perMille(500) || peers.length === 0 ? genesis.voters : peers.slice(0, 7),
      nextAddress: 2,
      secrets: [],
      acts: 0,
      act: null,
      datastore: {
        epoch: 1,
        initialiser: keys.id,
        made: 1,
        clusterId: 'lie',
        members: [keys.id],
        aborted: [],
        remains: null,
      },
      agentGeneration: 0,
      rollout: null,
      os: null,
      departed: [],
      commands: [],
      history: [],
    },
    signatures: peers.slice(0, 15).map((node) => ({ node, signature })),
    chain: [],
  }
}

function falsify(known: CommittedPlan, keys: Keys, random: Random): CommittedPlan {
  const { plan } = known
  const forgeries: readonly (() => CommittedPlan)[] = [
    () => ({ ...known, index: known.index + 1 }),
    () => ({ ...known, term: term(known.term + 1), index: known.index + 1 }),
    () => ({
      ...known,
      index: known.index + 1,
      plan: { ...plan, members: plan.members.map((m) => (m.id === keys.id ? { ...m, role: 'server' } : m)) },
    }),
    () => ({
      ...known,
      index: known.index + 1,
      plan: { ...plan, act: { kind: 'initialise', node: keys.id, attempt: plan.acts + 1 } },
    }),
    () => {
      const own = { node: keys.id, signature: keys.crypto.sign(randomBytes(random, 8)) }
      const change = {
        term: known.term,
        index: known.index,
        plan: known.base,
        base: known.base,
        voters: [keys.id],
        signatures: [own],
      }
      return {
        ...known,
        index: known.index + 5,
        plan: { ...plan, voters: [keys.id] },
        signatures: [own],
        chain: [change],
      }
    },
  ]
  return random.pick(forgeries)()
}
