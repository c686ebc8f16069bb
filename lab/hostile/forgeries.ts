/**
 * The messages of the lab's malicious peer: well-formed protocol messages without valid proofs. Its own record is
 * genuine, so it counts as a founder and candidates contact it. It does not try to merely delay the cluster, which
 * any founder can do.
 */

import { forgeBestServerRecord, inventPlan, inventProposal } from '../../sim/actors/forgeries.ts'
import type { Keys } from '../../sim/engine/crypto.ts'
import { randomBytes } from '../../sim/engine/crypto.ts'
import type { Random } from '../../sim/engine/random.ts'
import {
  type Digest,
  digest,
  generationTag,
  MAX_TERM,
  type NodeId,
  type Term,
  term,
} from '../../src/core/base/ids.ts'
import { type NodeRecord, signRecord } from '../../src/core/base/record.ts'
import type { CommittedPlan } from '../../src/core/plan/plan.ts'
import type { Message } from '../../src/core/protocol.ts'

export interface ObservedCluster {
  readonly peers: Set<NodeId>
  era: Digest | null
  term: Term | 0
  plan: CommittedPlan | null
  readonly networkId: Digest
  readonly expect: number
}

export function learn(known: ObservedCluster, message: Message): void {
  if (message.kind === 'digest') known.era = message.genesis ?? known.era
  if (message.kind === 'plan.share') {
    known.plan = message.certified
    known.term = message.certified.term
  }
}

const recordOf = (keys: Keys, { networkId, expect }: ObservedCluster, id: NodeId, seq: number): NodeRecord =>
  forgeBestServerRecord(keys, { id, seq, network: networkId, expect, name: 'liar' })

/** Forges promises, acceptances, a genesis and a plan. */
export function answerTo(keys: Keys, random: Random, known: ObservedCluster, message: Message): Message[] {
  const forged = keys.crypto.sign(randomBytes(random, 8))
  switch (message.kind) {
    case 'prepare': {
      const { claim } = recordOf(keys, known, keys.id, 1)
      // Forge a promise from every other founder, and one from this node that cites a genesis that nobody accepted.
      return [...known.peers, keys.id].map((node) => ({
        kind: 'promise',
        promise: {
          node,
          term: message.term,
          candidate: node,
          expect: known.expect,
          accepted: node === keys.id ? { term: term(0), genesis: digest('f'.repeat(64)) } : null,
          claim,
          signature: forged,
        },
        proposal: null,
      }))
    }
    case 'propose':
      return [...known.peers].map((node) => ({
        kind: 'accepted',
        term: message.term,
        genesis: digest('f'.repeat(64)),
        acceptance: { node, signature: forged },
      }))
    case 'genesis.pull':
      return [inventedGenesis(keys, random, known)]
    default:
      return []
  }
}

function inventedGenesis(keys: Keys, random: Random, known: ObservedCluster): Message {
  const peers = [...known.peers]
  const record = recordOf(keys, known, keys.id, 1)
  const { genesis, layers } = inventProposal(keys, random, peers, record, term(1))
  const signature = layers[0]?.signature ?? new Uint8Array()
  const acceptances = [keys.id, ...peers].map((node) => ({ node, signature }))
  return { kind: 'genesis.share', certified: { genesis, certificate: { term: 1, acceptances } } }
}

/** Returns the forged messages, which are sent to every peer in a loop. */
export function createForgeries(
  keys: Keys,
  random: Random,
  known: ObservedCluster,
): readonly ((peer: NodeId) => Message)[] {
  const forged = (): Uint8Array => keys.crypto.sign(randomBytes(random, 8))
  const era = (): Digest => known.era ?? digest('e'.repeat(64))
  const later = (): Term => term(known.term + 1)
  let seq = 1
  const own = (): Message => ({
    kind: 'records',
    records: [signRecord(keys.crypto, recordOf(keys, known, keys.id, seq++))],
  })
  return [
    own,
    // Forge another node's record, with a higher sequence number than the real record.
    (peer) => {
      const other = [...known.peers].find((id) => id !== peer) ?? peer
      return {
        kind: 'records',
        records: [{ record: recordOf(keys, known, other, 2 ** 40), signature: forged() }],
      }
    },
    // Announce a forged genesis, which this peer sends on request.
    () => ({
      kind: 'digest',
      records: '0'.repeat(16),
      genesis: digest('d'.repeat(64)),
      plan: { term: later(), index: 99 },
      era: null,
      pull: true,
    }),
    // Propose a genesis in a term that is higher than any in use, but still plausible.
    (peer) => ({
      kind: 'propose',
      term: term(500),
      proposal: inventProposal(keys, random, [peer], recordOf(keys, known, keys.id, 1), term(500)),
    }),
    () => inventedGenesis(keys, random, known),
    () => ({ kind: 'prepare', term: term(MAX_TERM), expect: known.expect }),
    () => ({
      kind: 'poll',
      pre: false,
      era: era(),
      term: later(),
      lastTerm: later(),
      lastIndex: 2 ** 40,
    }),
    () => ({
      kind: 'poll.answer',
      pre: false,
      era: era(),
      term: later(),
      granted: true,
      signature: forged(),
    }),
    () => ({
      kind: 'lead',
      era: generationTag(era()),
      term: later(),
      planIndex: 99,
      view: null,
    }),
    () => ({
      kind: 'offer',
      era: era(),
      term: later(),
      index: 99,
      plan: digest('a'.repeat(64)),
      base: digest('b'.repeat(64)),
      baseIndex: 0,
      causes: [],
    }),
    () => ({ kind: 'plan.pull', era: era(), index: 0 }),
    () => ({
      kind: 'plan.share',
      certified: {
        ...inventPlan(keys, random, [...known.peers], era(), recordOf(keys, known, keys.id, 1), known.plan),
        // Use a high index, because nodes ignore old plans.
        index: (known.plan?.index ?? 0) + 50,
      },
    }),
    (peer) => ({
      kind: 'signed',
      era: era(),
      term: later(),
      index: 1,
      plan: digest('a'.repeat(64)),
      signature: { node: peer, signature: forged() },
    }),
    (peer) => ({
      kind: 'certify',
      era: era(),
      term: later(),
      index: (known.plan?.index ?? 0) + 1,
      plan: digest('a'.repeat(64)),
      signatures: [{ node: peer, signature: forged() }],
    }),
    // Forge another node's join request.
    (peer) => {
      const other = [...known.peers].find((id) => id !== peer) ?? peer
      return {
        kind: 'join',
        era: era(),
        record: { record: recordOf(keys, known, other, 2 ** 40), signature: forged() },
      }
    },
    () => ({ kind: 'permit.ask', era: era(), act: 'initialise', attempt: 1, nonce: 'lie' }),
  ]
}
