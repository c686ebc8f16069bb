import { expect, test } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { markShutdownFailed } from '../../../src/core/shutdown/request.ts'
import {
  afterCall,
  answerToCall,
  mayRequestShutdown,
  NOT_YET_CALLED,
  toShutdownRequest,
} from '../../../src/features/shutdown/core/calls.ts'
import { ORDER, planWith, SHUTTING_DOWN, TIMEOUT_MS } from '../../core/shutdown/fixtures.ts'

const REPORT = { boot: 'theirs', now: 7_000, stage: null, isServing: false, stays: null }

test('a machine accepts a cluster shutdown request only from a server of its cluster', () => {
  const plan = planWith(['server', 'agent'].map((role) => ({ id: role, name: role, role })))
  expect(['server', 'agent', 'stranger'].filter((id) => mayRequestShutdown(plan, id as NodeId))).toEqual([
    'server',
  ])
  expect(mayRequestShutdown(null, 'server' as NodeId)).toBe(false)
})

test('the server that announces a cluster shutdown converts the deadline to each member’s clock before sending it', () => {
  expect(toShutdownRequest(NOT_YET_CALLED, SHUTTING_DOWN)).toBeNull()
  const { callee, againMs } = afterCall(NOT_YET_CALLED, REPORT, 2_000)
  expect([callee.answer, againMs]).toEqual(['awaited', 0])
  expect(toShutdownRequest(callee, SHUTTING_DOWN)).toEqual({
    ...ORDER,
    boot: 'theirs',
    until: TIMEOUT_MS + 5_000,
  })
  const notified = afterCall(callee, REPORT, 2_000).callee
  expect(notified).toMatchObject({ answer: 'given', reported: REPORT })
  expect(afterCall(notified, null, 9_000).callee).toEqual({ ...notified, answer: 'none' })
})

test('a member that refuses a cluster shutdown request or cannot power off gives the reason in its reply', () => {
  expect(answerToCall(SHUTTING_DOWN, ORDER, true)).toEqual({ stage: 'announce', stays: null })
  expect(answerToCall(null, null, true)).toEqual({ stage: null, stays: null })
  expect(answerToCall(null, ORDER, false).stays).toBe('it does not know the requesting server')
  expect(answerToCall(markShutdownFailed(SHUTTING_DOWN, 'Access denied', 0), ORDER, true).stays).toBe(
    'Access denied',
  )
})
