import { describe, expect, it } from 'vitest'
import { Ledger } from '../../../lab/nemesis/ledger.ts'

/** Writes 1 and 2 were acknowledged, write 3 has an unknown outcome, and the client then wrote 1 to its next key. */
function written(): Ledger {
  const ledger = new Ledger()
  for (const value of ['1', '2', '3']) {
    expect(ledger.next('a')).toEqual({ key: 'nemesis/a/1', value })
    if (value === '3') ledger.failed('a')
    else ledger.acknowledged('a')
  }
  expect(ledger.next('a')).toEqual({ key: 'nemesis/a/2', value: '1' })
  ledger.acknowledged('a')
  return ledger
}

const judge = (content: Readonly<Record<string, string>>): string[] =>
  written().verify(new Map(Object.entries(content)))

describe('the chaos test’s final check of the datastore', () => {
  it.for(['2', '3'])(
    'accepts %s as a key’s value if a write of the value 2 was acknowledged and a later write of the value 3 got no response',
    (value) => {
      expect(judge({ 'nemesis/a/1': value, 'nemesis/a/2': '1' })).toEqual([])
    },
  )

  it.for([
    [
      'a value older than the last acknowledged write',
      { 'nemesis/a/1': '1', 'nemesis/a/2': '1' },
      'nemesis/a/1 is 1',
    ],
    ['a value that was never written', { 'nemesis/a/1': '4', 'nemesis/a/2': '1' }, 'nemesis/a/1 is 4'],
    [
      'a key that is missing despite an acknowledged write',
      { 'nemesis/a/1': '2' },
      'nemesis/a/2 is not there',
    ],
    [
      'a key that no client wrote',
      { 'nemesis/a/1': '2', 'nemesis/a/2': '1', 'nemesis/b/1': '1' },
      'nobody wrote',
    ],
  ] as const)('reports an error for %s', ([, content, message]) => {
    expect(judge(content)).toEqual([expect.stringContaining(message)])
  })

  it('accepts a missing key if no write was acknowledged', () => {
    const ledger = new Ledger()
    ledger.next('a')
    ledger.failed('a')
    expect(ledger.verify(new Map())).toEqual([])
    expect(ledger.counts).toEqual({ acknowledged: 0, failed: 1, reads: 0 })
  })
})

it('the chaos test reports a stale read if a client reads a value other than the last acknowledged write', () => {
  const ledger = new Ledger()
  ledger.next('a')
  ledger.acknowledged('a')
  ledger.read('a', '1')
  expect(ledger.staleReads).toEqual([])
  ledger.read('a', '')
  expect(ledger.staleReads).toHaveLength(1)
})
