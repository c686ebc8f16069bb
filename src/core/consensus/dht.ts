/** Publishes the leader's addresses and proof of election in the DHT, and dials the leaders that a lookup returns. */

import { deadlineAfter, log, type Step } from '../base/step.ts'
import { LEADER_RECORD_PUBLISH_INTERVAL_MS } from '../base/timing.ts'
import { type LeaderRecord, leaderRecordKey, verifyLeaderRecord } from './leader-record.ts'
import { checkForgottenVote } from './stale-disk-check.ts'
import type { Leadership } from './state.ts'
import { committedOf } from './voters.ts'

export function publishLeaderRecord(step: Step, leadership: Leadership): void {
  const { state } = step
  const committed = committedOf(state)
  leadership.publishAt = deadlineAfter(step, LEADER_RECORD_PUBLISH_INTERVAL_MS)
  if (committed === null) return

  const record: LeaderRecord = {
    era: committed.plan.era,
    term: state.replication.leaderTerm,
    leader: state.id,
    addresses: state.addresses.slice(0, 32),
    votes: [...leadership.votes],
    chain: [...leadership.chain],
  }
  step.effects.push({ kind: 'publish', record })
}

export function handleLeaderRecords(step: Step, records: readonly LeaderRecord[]): void {
  const { state, crypto } = step
  const { root } = state
  if (root === null) return

  for (const record of records) {
    if (!verifyLeaderRecord(crypto, root, record)) {
      log(step, 'warn', 'leader-record.refused', { key: leaderRecordKey(record.era), leader: record.leader })
      continue
    }

    checkForgottenVote(step, record)
    if (record.leader === state.id || state.links.has(record.leader)) continue
    log(step, 'info', 'leader-record.found', { leader: record.leader, term: record.term })
    step.effects.push({ kind: 'dial', peer: record.leader, addresses: record.addresses })
  }
}
