import { spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { describe, expect, test } from 'vitest'
import { createCores, keysOf } from '../../sim/explore/cores.ts'
import { growingModel, leavingModel } from '../../sim/explore/initial-states.ts'
import { search } from '../../sim/explore/search.ts'

function explore(mutant: string | null, ...args: readonly string[]) {
  const file = fileURLToPath(new URL('../../sim/explore.ts', import.meta.url))
  const hook = new URL('../../sim/mutants/hook.ts', import.meta.url).href
  const planted = mutant === null ? [] : ['--import', hook]
  return spawnSync(process.execPath, [...planted, file, ...args], {
    encoding: 'utf8',
    env: { ...process.env, ...(mutant === null ? {} : { MUSTER_MUTANT: mutant }) },
    maxBuffer: 1 << 26,
  })
}

test('the model checker explores all states of adding or removing a voter, and finds no safety violation', async () => {
  const keys = await keysOf(3)
  const bounds = { terms: 1, crashes: 1 }
  const cases = [
    [leavingModel(keys, bounds), 2],
    [growingModel(keys, 1, bounds), 2],
    [growingModel(keys, 2, bounds), 3],
  ] as const
  for (const [model, voters] of cases) {
    const cores = createCores(model, keys)
    const outcome = search(model, cores, 100_000)
    expect(outcome.found).toBeNull()
    expect(outcome.exhausted).toBe(true)
    const changed = cores.locals.filter(({ disk }) => disk.certified?.plan.voters.length === voters)
    expect(new Set(changed.map(({ machine }) => machine)).size).toBe(3)
  }
})

describe('the model checker', () => {
  test.each([
    ['makes the bootstrap quorum too small', 'bootstrap: the quorum is one too small', 'bootstrap', '1'],
    [
      'makes a Paxos proposer ignore previously accepted values',
      'bootstrap: a candidate ignores what was accepted',
      'bootstrap',
      '2',
    ],
    ['skips saving a Paxos promise to disk', 'bootstrap: a promise is not persisted', 'bootstrap', '1'],
    [
      'lets a Paxos acceptor break its promise to a higher ballot',
      'bootstrap: a value is accepted after a higher promise',
      'bootstrap',
      '2',
    ],
    ['lets a minority commit a plan', 'replication: a minority counts as a quorum', 'plan of 3', '1'],
    [
      'makes a new leader reuse a log index that it has already signed',
      'replication: a new leader reuses a log index that it signed',
      'plan of 3',
      '2',
    ],
    [
      'commits a change of voters with a majority of only the old voters',
      'voters: a change commits with a majority of only the old voters',
      'leaves',
      '1',
    ],
    ['reuses a withdrawn log index', 'voters: an index that was withdrawn is used again', 'one voter', '1'],
    [
      'lets a new voter sign a plan without adopting the leader’s term',
      'voters: a new voter signs without adopting the leader’s term',
      'two voters',
      '2',
    ],
  ])('finds a safety violation if an injected bug %s', (_, mutant, only, terms) => {
    const { status, stdout } = explore(mutant, '--only', only, '--terms', terms, '--crashes', '0')
    expect(status).toBe(1)
    expect(stdout).toMatch(/rule \d+ broke: .*Shortest path:\n {2}[abc] {2}campaigns/)
  })
})

describe('when the model checker lets two partitioned leaders change the set of voters,', () => {
  const rivals = (mutant: string) => explore(mutant, '--only', 'two leaders')

  test.each([
    ['joint consensus', 'voters: joint consensus is disabled'],
    ['a new leader’s no-op entry', 'voters: a new leader skips its no-op entry'],
  ])('no conflicting plans are committed if only one Raft safeguard, %s, is disabled', (_, mutant) => {
    const { status, stdout } = rivals(mutant)
    expect(stdout).toContain('exhausted, no violation')
    expect(status).toBe(0)
  })

  test('conflicting plans are committed if both joint consensus and a new leader’s no-op entry are disabled', () => {
    const { status, stdout } = rivals(
      'voters: joint consensus is disabled, and a new leader skips its no-op entry',
    )
    expect(status).toBe(1)
    expect(stdout).toContain('rule 3 broke: line')
  })
})

test('the model checker prints the usage and exits with 2 for invalid flags', () => {
  for (const args of [
    ['--only', 'no such model'],
    ['--terms', '0'],
    ['--crashes', 'two'],
  ]) {
    const { status, stderr } = explore(null, ...args)
    expect(status).toBe(2)
    expect(stderr).toContain('usage: npm run sim -- explore')
  }
})
