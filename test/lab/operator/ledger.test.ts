import { describe, expect, it } from 'vitest'
import { parseLog } from '../../../lab/operator/ledger/app.ts'
import {
  EMPTY_LEDGER,
  falseStatus,
  type Ledger,
  type LedgerEvent,
  missingHistory,
  record,
} from '../../../lab/operator/ledger/oracle.ts'
import {
  ACTIONS,
  drawLedgerSteps,
  ledgerStepText,
  parseLedgerSteps,
} from '../../../lab/operator/ledger/steps.ts'

// Each letter is a row.
const writes = (rows: string): LedgerEvent[] => [...rows].map((row) => ({ kind: 'acknowledged', row }))
const reads = (rows: string): LedgerEvent => ({ kind: 'read', where: 'the copy', rows: [...rows] })
const saves = (rows: string): LedgerEvent => ({ kind: 'saved', rows: [...rows] })
const mayRewindTo = (rows: string): LedgerEvent => ({ kind: 'rewind-allowed', keeps: [...rows] })
const SETTLED: LedgerEvent = { kind: 'settled' }

const replay = (...events: (LedgerEvent | LedgerEvent[])[]): Ledger =>
  events.flat().reduce(record, EMPTY_LEDGER)

describe('the ledger’s oracle', () => {
  it('accepts a copy with all acknowledged rows, even if it has others too', () => {
    expect(replay(reads(''), writes('ab'), reads('abx'), writes('c'), reads('abc')).violations).toEqual([])
  })

  it('names the rows that an outdated or empty copy lacks', () => {
    expect(replay(writes('abcd'), reads('ab')).violations).toEqual([
      'the copy is outdated: it lacks 2 of 4 rows, from c to d',
    ])
    expect(replay(writes('ab'), reads('')).violations).toEqual([
      'the copy is empty: it lacks 2 of 2 rows, from a to b',
    ])
  })

  it('reports rows that two copies have acknowledged at the same time', () => {
    expect(replay(writes('a'), reads('a'), writes('bc'), reads('ac')).violations).toHaveLength(1)
  })

  it('lets an allowed rewind lose the newer rows, but not those that it must keep', () => {
    expect(replay(writes('abc'), mayRewindTo('ab'), writes('d'), reads('ab')).violations).toEqual([])
    expect(replay(writes('abc'), mayRewindTo('ab'), reads('a')).violations).toHaveLength(1)
  })

  it('keeps a rewind allowed while the app restarts on its current data', () => {
    expect(replay(writes('ab'), mayRewindTo('a'), reads('ab'), reads('a')).violations).toEqual([])
  })

  it('allows each rewind only once, and only until the step has settled', () => {
    expect(
      replay(writes('ab'), mayRewindTo('a'), reads('a'), writes('c'), reads('a')).violations,
    ).toHaveLength(1)
    expect(replay(writes('ab'), mayRewindTo('a'), SETTLED, reads('a')).violations).toHaveLength(1)
  })

  it('reports a return to the copy that a restore has replaced', () => {
    expect(
      replay(writes('ab'), mayRewindTo('a'), reads('a'), writes('c'), reads('ab')).violations,
    ).toHaveLength(1)
  })

  it('requires the rows of a restored backup again, although an earlier restore had dropped them', () => {
    const rewoundTwice = [writes('ab'), mayRewindTo('a'), reads('a'), writes('c'), mayRewindTo('ab')].flat()
    expect(replay(rewoundTwice, reads('a')).violations).toHaveLength(1)
    expect(replay(rewoundTwice, reads('ab')).rows).toEqual(['a', 'b'])
  })

  it('requires only the common rows of two allowed rewinds', () => {
    expect(replay(writes('abc'), mayRewindTo('a'), mayRewindTo('ab'), reads('a')).violations).toEqual([])
  })

  it('lets one failover lack only the newest rows, which must then be set aside', () => {
    const cut = [...writes('abc'), { kind: 'failover-allowed', mayLack: [...'bc'] } as const]
    expect(replay(cut, reads('ab'))).toMatchObject({ rows: ['a', 'b'], setAside: ['c'], violations: [] })
    expect(replay(cut, reads('')).violations).toHaveLength(1)
    expect(replay(cut, reads('ab'), reads('a')).violations).toHaveLength(1)
  })

  it('keeps a restore allowed after a failover', () => {
    const cut: LedgerEvent = { kind: 'failover-allowed', mayLack: ['c'] }
    expect(replay(writes('abc'), mayRewindTo('a'), cut, reads('ab'), reads('a')).violations).toEqual([])
  })

  it('reports volumes of two moments', () => {
    const readsBoth = (journal: string): LedgerEvent => ({
      kind: 'read',
      where: 'the copy',
      rows: [...'abc'],
      journal: [...journal],
    })
    expect(replay(readsBoth('ab')).violations).toEqual([])
    expect(replay(readsBoth('a')).violations).toEqual([
      'the copy is of two moments: it has 3 rows, and its journal has 1',
    ])
  })

  it('no longer expects rows in the newest backup that a rewind has dropped', () => {
    expect(replay(writes('abc'), saves('ab')).saved).toEqual(['a', 'b'])
    expect(replay(writes('abc'), saves('ab'), mayRewindTo('a'), reads('a')).saved).toEqual(['a'])
  })

  it('reports a backup that has gone, unless five newer ones exist', () => {
    expect(missingHistory([1, 2], [1, 2, 3])).toEqual([])
    expect(missingHistory([1, 2], [2, 3, 4, 5])).toEqual(['the backup of 1970-01-01T00:00:00.001Z has gone'])
    expect(missingHistory([1, 2], [2, 3, 4, 5, 6])).toEqual([])
  })

  it('reports a status that names a backup which is not listed', () => {
    expect([falseStatus(null, []), falseStatus(1, [1, 2])]).toEqual([[], []])
    expect(falseStatus(2, [1])).toHaveLength(1)
  })
})

describe('the ledger’s log', () => {
  it('ignores the incomplete line of a killed pod', () => {
    const log = '\nread  |  .\nacknowledged a .\n\nread a \nread a b  | a  .\n'
    expect(parseLog(log, 'node-1')).toMatchObject([
      { rows: [] },
      { row: 'a' },
      { rows: ['a', 'b'], journal: ['a'] },
    ])
  })
})

describe('the ledger’s steps', () => {
  it('depend only on the seed, and include every action in each round', () => {
    expect(drawLedgerSteps(1, 1)).toEqual(drawLedgerSteps(1, 1))
    expect(drawLedgerSteps(1, 1)).not.toEqual(drawLedgerSteps(2, 1))
    for (let seed = 1; seed <= 20; seed++)
      expect(new Set(drawLedgerSteps(seed, 1).map(({ action }) => action))).toEqual(new Set(ACTIONS))
  })

  it('can be repeated from their text', () => {
    const steps = drawLedgerSteps(1, 5)
    expect(parseLedgerSteps(steps.map(ledgerStepText).join(' '))).toEqual(steps)
    expect(() => parseLedgerSteps('node-remove:nobody')).toThrow('node-remove:nobody is not a step')
  })
})
