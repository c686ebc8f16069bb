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

/** Makes the daemon drop the connection of the first command, and then run `afterLoss` while it restarts. */
function loseFirstAnswer(afterLoss: () => void = () => undefined): void {
  vi.spyOn(lab().daemon, 'order').mockImplementationOnce(async () => {
    await lab().stop()
    afterLoss()
    await lab().start()
    return BUSY
  })
}

it.each([['remove'], ['demote'], ['replace', 'rack-3']])(
  '`node %s` is repeated with the machine’s ID if its connection is lost during the drain',
  async (verb, ...more) => {
    loseFirstAnswer()
    expect(await run(at(verb, 'rack-2', ...more))).toMatchObject({ code: 0, stdout: 'done\n' })
    expect(lab().daemon.orders.map(({ command }) => Object.values(command))).toEqual([
      expect.arrayContaining([verb, node(1).id]),
    ])
  },
)

it.each([
  ['remove', [node(0), node(2)], 0, 'rack-2 has left the cluster'],
  ['demote', [node(0), node(1, { role: 'agent' }), node(2)], 0, 'rack-2 is an agent now'],
  ['remove', [node(0), node(1), node(2)], 1, 'refused'],
  ['demote', [node(0), node(2)], 1, 'refused'],
])(
  '`node %s` asks the status whether a lost request has had its effect if the repeat is refused (%#)',
  async (verb, nodes, expectedCode, text) => {
    const { daemon } = lab()
    daemon.answer = refusedAnswer('refused', 'see `muster status`')
    loseFirstAnswer(() => {
      daemon.current = { ...daemon.current, nodes }
    })
    const { code, stdout, stderr } = await run(at(verb, 'rack-2'))
    expect([code, stdout + stderr]).toEqual([expectedCode, expect.stringContaining(text)])
  },
)

it('`node remove` gives up with exit code 3 if it cannot reconnect in time', async () => {
  loseFirstAnswer()
  expect((await run(at('remove', 'rack-2'), { timeout: AbortSignal.abort() })).code).toBe(3)
})
