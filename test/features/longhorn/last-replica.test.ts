/** Tests through muster's real local API that a machine with a volume's last Longhorn replica cannot be removed. */

import { Readable } from 'node:stream'
import { beforeEach, expect, it } from 'vitest'
import type { Command } from '../../../src/core/plan/commands.ts'
import { longhornFeature } from '../../../src/features/longhorn/feature.ts'
import { connectToDaemon } from '../../../src/host/api/client.ts'
import type { ApiIssuer } from '../../../src/host/api/request-schemas.ts'
import type { FeatureContext } from '../../../src/host/daemon/feature.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { run } from '../../cli/run.ts'
import { node } from '../../host/api/fixtures.ts'
import { guardDepartures } from '../../host/departure/guarded-daemon.ts'

const lab = useDaemon()
const REMOVE = { verb: 'remove', node: 'rack-2' } as const
const ERASE = { ...REMOVE, reset: '0123abcd' }
const REPLACE = { verb: 'replace', old: 'rack-2', new: 'rack-4' } as const

let answers: Record<string, unknown[]>
let sent: unknown[]
let lock: object | null

const replicasOn = (...replicas: string[]) => {
  answers.volumes = [{ name: 'pvc-1', claim: 'shop/till', machine: null, path: null, createdAt: 0, replicas }]
}
const post = (command: Command, more: Partial<ApiIssuer> = {}) =>
  connectToDaemon(lab().socket).order(command, { who: 'script', why: null, operator: null, ...more })

beforeEach(async () => {
  const { daemon } = lab()
  answers = {}
  lock = null
  daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, kind: 'k3s' } }
  daemon.askPeer = async (_, { about }) => Readable.from(answers[about] ?? expect.unreachable())
  const longhorn = longhornFeature({
    self: node(0).id,
    driver: { plan: () => ({ act: lock }) },
    ask: daemon.askPeer,
    status: () => daemon.current,
    members: () => daemon.current.nodes,
    settings: () => ({ distribution: 'k3s' }),
    datastore: { observedState: () => ({ running: false }) },
  } as unknown as FeatureContext)
  sent = guardDepartures(daemon, [{}, longhorn]).executed
  await lab().start()
  return () => longhorn.stop?.()
})

it.each([
  ['remove', REMOVE],
  ['replace', REPLACE],
  ['reset', ERASE],
])(
  'muster’s API refuses to %s a machine that has a volume’s last Longhorn replica, even with --allow-unchecked',
  async (_, command) => {
    replicasOn('rack-2', 'removed-long-ago')
    expect((await post(command, { allowUnchecked: true })).message).toContain(
      'last good replica of shop/till',
    )
    expect(sent).toEqual([])
    replicasOn('rack-2', 'rack-3')
    await post(command)
    expect(sent).toEqual([command])
  },
)

it.each(['remove rack-2', 'replace rack-2 rack-4', 'reset rack-2'])(
  '`muster node %s` requires --accept-data-loss if Longhorn replicas cannot be checked because Kubernetes does not answer',
  async (line) => {
    const flag = '--accept-data-loss'
    answers.longhorn = [true]
    const words = ['node', ...line.split(' '), '--yes', '--socket', lab().socket]
    expect(await run(words)).toMatchObject({ code: 1, stderr: expect.stringContaining(flag) })
    expect(sent).toEqual([])
    expect([(await run([...words, flag])).code, sent.length]).toEqual([0, 1])
  },
)

it('if Longhorn replicas cannot be checked through Kubernetes, muster allows removing a machine that reports no Longhorn data, but refuses a factory reset', async () => {
  await post(REMOVE)
  answers.longhorn = [false]
  await post(ERASE)
  await post(REMOVE, { why: 'factory reset 0123abcd' })
  expect(sent).toEqual([])
  expect((await post(REMOVE)).ok).toBe(true)
})

it('a machine with a volume’s last Longhorn replica can be revoked, and can also be removed if the machine is unreachable', async () => {
  replicasOn('rack-2')
  expect((await post({ verb: 'revoke', node: 'rack-2' })).ok).toBe(true)
  lab().daemon.current = { ...lab().daemon.current, nodes: [node(0), node(1, { alive: false })] }
  expect([(await post(REMOVE)).ok, (await post(ERASE)).ok]).toEqual([true, false])
})

it('a replica counts only on a reachable machine that is not being removed', async () => {
  const { daemon } = lab()
  replicasOn('rack-2', 'rack-3')
  lock = { kind: 'remove', node: node(2).id, why: 'removed' }
  expect((await post(REMOVE)).ok).toBe(false)
  lock = { ...lock, why: 'demoted' }
  expect((await post(REMOVE)).ok).toBe(true)
  daemon.current = { ...daemon.current, nodes: [node(0), node(1), node(2, { alive: false })] }
  expect((await post(REMOVE)).ok).toBe(false)
})

it('a server with a volume’s last replica can be demoted, and a machine without a replica can be removed', async () => {
  replicasOn('rack-2')
  expect((await post({ verb: 'demote', node: 'rack-2' })).ok).toBe(true)
  replicasOn('removed-long-ago')
  expect((await post(REMOVE)).ok).toBe(true)
})
