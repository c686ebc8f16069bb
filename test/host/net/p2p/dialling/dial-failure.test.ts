import { expect, it } from 'vitest'
import { dialFailure } from '../../../../../src/host/net/p2p/dialling/dial-failure.ts'

it('if connecting to a peer fails at all its addresses, the reported error is that of the attempt that got furthest', () => {
  const refused = Object.assign(new Error('connect ECONNREFUSED 10.0.0.9:7946'), { code: 'ECONNREFUSED' })
  const stranger = Object.assign(new Error('aborted'), { name: 'EncryptionFailedError' })
  expect(dialFailure(refused)).toEqual({ kind: 'unreachable', text: 'connection refused' })
  expect(dialFailure(new AggregateError([refused, stranger])).kind).toBe('refused')
  expect(dialFailure(new AggregateError([])).kind).toBe('unreachable')
  expect(dialFailure('what').kind).toBe('unreachable')
})
