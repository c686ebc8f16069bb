/** Tests the repair of a server whose etcd write-ahead log is corrupt. A restart does not fix the corruption. */
import { afterEach, expect, it } from 'vitest'
import { corruptLog } from '../../lab/machines/etcd-log.ts'
import { type LabHost, pathOn, succeeded } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { until } from '../../lab/machines/until.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import {
  type Cluster,
  createCluster,
  historyOf,
  startAll,
  TIMEOUT_MS,
  untilReady,
  untilSeen,
} from './cluster.ts'

let cluster: Cluster
afterEach(() => cluster?.lab.destroy())

const sh = async (host: LabHost, script: string): Promise<string> =>
  (await succeeded(host.exec(['sh', '-c', script]))).stdout

/** Simulates a power cut that leaves garbage in the etcd log. */
async function damage(host: LabHost): Promise<void> {
  await cluster.lab.powerOff(host)
  await cluster.lab.powerOn(host)
  corruptLog(pathOn(host, `${STATE_PATH}/etcd/data/etcd`))
  await host.startDaemon()
}

async function untilDamaged(host: LabHost): Promise<StatusDocument['problems'][number]> {
  const find = ({ problems }: StatusDocument) => problems.find(({ code }) => code === 'datastore.damaged')
  const problem = find(await host.untilStatus('damaged', (seen) => find(seen) !== undefined, TIMEOUT_MS))
  if (problem === undefined) throw new Error('not damaged')
  return problem
}

/** Extracts the commands from a hint, in order. */
const commandsIn = ({ hint }: { readonly hint: string }): string[][] =>
  [...hint.matchAll(/`muster ([^`]+)`/g)].map(([, words = '']) => words.split(' '))

const roles = (view: ReadonlyMap<number, StatusDocument>): string[] =>
  [...view.values()].map(({ self }) => self.role ?? '').sort()

it('a server with a damaged etcd log is repaired by the demote and promote commands that its status suggests', async () => {
  cluster = await createCluster({ name: 'damaged', hosts: 3, distribution: 'etcd' })
  const { hosts } = cluster.lab
  await startAll(hosts)
  await untilReady(hosts)
  const bad = cluster.host(2)
  await damage(bad)
  const problem = await untilDamaged(bad)
  const commands = commandsIn(problem)
  expect(commands.map(([, verb]) => verb)).toEqual(['demote', 'promote'])
  const other = hosts.find(({ name }) => problem.hint.startsWith(`run this on ${name}: `))
  for (const words of commands) {
    // After the power cut, the command is refused until the other servers have reconnected.
    await until(words.join(' '), async () => (await other?.muster([...words, '--yes']))?.exitCode === 0, {
      timeoutMs: TIMEOUT_MS,
      everyMs: 1_000,
    })
    const role = words[1] === 'demote' ? 'agent' : 'server'
    await bad.untilStatus(role, ({ self }) => self.role === role, TIMEOUT_MS)
  }
  const view = await untilReady(hosts)
  expect(roles(view)).toEqual(['server', 'server', 'server'])
  expect(view.get(2)?.problems.map(({ code }) => code)).toEqual(['datastore.moved-aside'])
})

it('if a server’s etcd log is damaged, muster automatically promotes an agent in that server’s place and keeps the damaged log', async () => {
  const more = { replace_after: '10s', promote: 'any' }
  cluster = await createCluster({ name: 'spared', hosts: 4, distribution: 'etcd', more })
  const { hosts } = cluster.lab
  await startAll(hosts)
  const before = await untilReady(hosts)
  const bad = hosts.find(({ index }) => before.get(index)?.self.role === 'server')
  if (bad === undefined) throw new Error('no server')
  await damage(bad)
  await untilDamaged(bad)
  await untilSeen(hosts, 'it is replaced', async () =>
    (await historyOf(bad)).some(({ cause }) => cause === 'replace-dead'),
  )
  // All machines are also ready between the demotion of the damaged server and the promotion of the spare.
  await expect
    .poll(async () => roles(await untilReady(hosts)), { timeout: TIMEOUT_MS, interval: 1_000 })
    .toEqual(['agent', 'server', 'server', 'server'])
  const kept = await sh(bad, 'find /run/lab/disk/state/etcd -name "*-*.wal"')
  expect(kept).not.toBe('')
})
