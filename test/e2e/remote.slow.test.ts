/** The operator's computer is on the same network, but is not a member. */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { outputOf } from '../../lab/machines/host.ts'
import { useSharedDirectory } from '../directories.ts'
import { type Cluster, createCluster, startAll, TIMEOUT_MS, untilReady, untilSeen } from './cluster.ts'

const directory = useSharedDirectory()
const env = { MUSTER_CONTEXTS: join(directory, 'contexts.yaml') }
let cluster: Cluster
let members: readonly LabHost[]
let laptop: LabHost

const type = (...words: string[]): Promise<ExecResult> => laptop.muster(words, { env, timeoutMs: TIMEOUT_MS })
const newKey = (name: string): Promise<string> => outputOf(type('operator', 'new', join(directory, name)))
const addContext = (name: string, key: string, more: string[]): Promise<ExecResult> =>
  type(
    'context',
    'add',
    name,
    ...members.map(({ address }) => address),
    '--key',
    join(directory, key),
    ...more,
  )

beforeAll(async () => {
  cluster = await createCluster({
    name: 'remote',
    hosts: 4,
    expect: 3,
    distribution: 'etcd',
    more: { remote: {} },
  })
  members = cluster.lab.hosts.slice(0, 3)
  laptop = cluster.host(4)
  await startAll(members)
  await untilReady(members)
})
afterAll(() => cluster?.lab.destroy())

it('remote commands are accepted only while the operator’s key is in the cluster’s list of operator keys', async () => {
  const [first, second] = members
  if (first === undefined || second === undefined) throw new Error('there are three')
  const [operator, guest] = [await newKey('boss.pem'), await newKey('guest.pem')]

  const unauthorized = await addContext('shop', 'boss.pem', ['--yes'])
  expect([unauthorized.exitCode, unauthorized.stderr]).toEqual([
    1,
    expect.stringContaining('is not authorized for the cluster'),
  ])

  await outputOf(first.muster(['operator', 'add', operator, '--yes']))
  const ids = (await Promise.all(members.map((host) => host.status()))).map((status) => status?.self.id ?? '')
  await outputOf(
    addContext(
      'shop',
      'boss.pem',
      ids.flatMap((id) => ['--member', id]),
    ),
  )

  expect(await outputOf(type('--cluster', 'shop', 'status'))).toContain('3 of 3 machines')
  await outputOf(type('--cluster', 'shop', 'snapshot', 'save', 'from-afar'))
  expect(await outputOf(type('--cluster', 'shop', 'snapshot', 'list'))).toContain('from-afar')
  await outputOf(type('--cluster', 'shop', 'operator', 'add', guest, '--read-only', '--yes'))
  expect(await outputOf(type('--cluster', 'shop', 'history'))).toContain(`…${guest.slice(-8)} added`)
  await outputOf(type('--cluster', 'shop', 'support', join(directory, 'all.tar.gz')))

  await outputOf(addContext('looks', 'guest.pem', ['--yes']))
  expect(await outputOf(type('--cluster', 'looks', 'logs', second.name, '--lines', '3'))).not.toBe('')
  expect((await type('--cluster', 'looks', 'node', 'remove', second.name, '--yes')).exitCode).toBe(1)

  await cluster.lab.powerOff(first)
  await untilSeen(members.slice(1), 'the machine is unreachable', async () =>
    (await outputOf(type('--cluster', 'shop', 'status'))).includes('2 of 3 machines') ? true : undefined,
  )
  expect(await outputOf(type('sites'))).toMatch(/shop .*2 of 3/)

  await outputOf(second.muster(['operator', 'remove', operator, '--yes']))
  await untilSeen(members.slice(1), 'every member rejects the key', async () => {
    const { stderr } = await type('--cluster', 'shop', 'status')
    return stderr.includes('was removed') ? true : undefined
  })
})
