import { expect, it, vi } from 'vitest'
import {
  acceptedAnswer,
  LEADER_TIMEOUT_ANSWER,
  NO_LEADER_ANSWER,
  refusedAnswer,
} from '../../src/core/plan/commands.ts'
import { node } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { run } from './run.ts'

const lab = useDaemon({ isStarted: true })
const at = (...words: string[]): string[] => ['node', ...words, '--yes', '--socket', lab().socket]
const BUSY = refusedAnswer('another server is leaving', 'wait', true)

it.each([
  ['remove', 'identifies the machine by its node ID in the retry', node(0).id],
  ['promote', 'identifies the machine by its name in the retry', 'rack-1'],
])('`node %s NAME` retries if another cluster change is in progress, and %s', async (verb, _, target) => {
  const order = vi
    .spyOn(lab().daemon, 'order')
    .mockResolvedValueOnce(BUSY)
    .mockResolvedValue(acceptedAnswer('done'))
  const stderr = 'Waiting (at most 5 min): another server is leaving\n'
  expect(await run(at(verb, 'rack-1'))).toEqual({ code: 0, stdout: 'done\n', stderr })
  expect(order.mock.lastCall?.[0]).toEqual({ verb, node: target })
})

it('`node reset` waits for a cluster change that has begun during its drain', async () => {
  vi.spyOn(lab().daemon, 'order')
    .mockResolvedValueOnce({ ...refusedAnswer('waits for web', 'repeat', true), draining: true })
    .mockResolvedValueOnce(BUSY)
    .mockResolvedValue(acceptedAnswer('done'))
  expect(await run(at('reset', 'rack-1'))).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('Waiting (at most 5 min): another server is leaving\n'),
  })
})

it('`node demote` exits with 1 and prints the reason if another cluster change is still in progress at the timeout', async () => {
  lab().daemon.answer = BUSY
  const { code, stderr } = await run(at('demote', 'rack-1'), { timeout: AbortSignal.abort() })
  expect([code, stderr]).toEqual([1, 'muster: another server is leaving\n  hint: wait\n'])
})

it.each([
  ['the cluster has no leader', NO_LEADER_ANSWER],
  ['the leader did not answer in time', LEADER_TIMEOUT_ANSWER],
])('`node demote` exits with 1 without retrying if the daemon reports that %s', async (_, answer) => {
  lab().daemon.answer = answer
  expect((await run(at('demote', 'rack-1'))).code).toBe(1)
  expect(lab().daemon.orders).toHaveLength(1)
})
