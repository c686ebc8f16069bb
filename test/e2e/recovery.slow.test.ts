/** Tests `muster snapshot recover` with real daemons, the real etcd and a fake bucket. The tests must run in order. */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { S3_CREDENTIALS, S3_REGION } from '../../lab/s3/bucket.ts'
import {
  type Cluster,
  cachedProgram,
  createCluster,
  historyOf,
  keys,
  statusOf,
  TIMEOUT_MS,
  untilReady,
} from './cluster.ts'

const ADDRESS = '10.77.0.100'
let cluster: Cluster
let more: { operators: string[]; backups: object }
let [removed, added, tokenFile] = ['', '', '']

async function muster(host: LabHost, line: string, exitCode = 0): Promise<string> {
  const done = await host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS })
  expect(done.exitCode, done.stderr).toBe(exitCode)
  return exitCode === 0 ? done.stdout : done.stderr
}
async function form(index: number, differences: Parameters<Cluster['upWith']>[1]): Promise<LabHost> {
  const host = cluster.host(index)
  await host.startDaemon({ upArguments: cluster.upWith(host.name, differences) })
  await untilReady([host])
  return host
}
const etcdOf = async (host: LabHost) => [(await statusOf(host)).self.address ?? '']
const hintOf = async (host: LabHost) =>
  (await statusOf(host)).problems.find(({ code }) => code === 'backup.earlier-cluster')?.hint

beforeAll(async () => {
  cluster = await createCluster({ name: 'recovery-etcd', hosts: 4, expect: 1, distribution: 'etcd' })
  const store = cluster.host(4)
  store.spawn([process.execPath, join(import.meta.dirname, '../../lab/s3/main.ts'), 'backups', '9000'])
  removed = await muster(store, `operator new ${DISK_PATH}/removed.pem`)
  added = await muster(store, `operator new ${DISK_PATH}/added.pem`)
  tokenFile = cluster.lab.share('token', cluster.token)
  const s3 = { s3: `http://${store.address}:9000/backups/lab`, s3_region: S3_REGION }
  more = {
    operators: [removed],
    backups: { ...s3, s3_credentials_file: cluster.lab.share('s3-keys', S3_CREDENTIALS) },
  }
  const live = await form(1, { more })
  await muster(live, `config set address ${ADDRESS} replace_after 1h operators [${added}] --yes`)
  await keys.put(live, await etcdOf(live), 'motto', 'one token')
  await muster(live, 'snapshot save last')
  expect(await muster(live, 'snapshot recover --yes', 1)).toContain('found no backup of an earlier cluster')
})
afterAll(() => cluster?.lab.destroy())

it('a disaster recovery drill restores the data, but does not use the original cluster’s shared address, backup bucket or webhook', async () => {
  const events = { webhook: `https://${cluster.host(4).address}/alerts`, format: 'ntfy' }
  const token = await newToken(await cachedProgram(), 1, 'drill')
  const trial = await form(2, {
    token,
    more: { address: ADDRESS, events, backups: { ...more.backups, drill: true } },
  })
  expect(await muster(trial, 'snapshot recover --yes', 1)).toContain('--token-file')
  expect(await muster(trial, `snapshot recover --token-file ${tokenFile} --yes`)).toContain(
    'a drill leaves the address',
  )
  expect(await keys.get(trial, await etcdOf(trial), 'motto')).toBe('one token')
  expect((await statusOf(trial)).cluster.address).toBeUndefined()
  expect(await muster(trial, 'events test', 1)).toContain('sends no alerts')
  expect(await muster(cluster.host(1), 'snapshot list')).not.toContain('other:')
  await cluster.lab.powerOff(trial)
})

it('a new cluster that finds a lost cluster’s backups shows a status hint that suggests `muster snapshot recover`', async () => {
  await cluster.lab.powerOff(cluster.host(1))
  const host = await form(3, { more })
  await expect.poll(() => hintOf(host), { timeout: TIMEOUT_MS }).toContain('`muster snapshot recover`')
  const ip = (verb: string) => cluster.host(4).exec(['ip', 'address', verb, `${ADDRESS}/32`, 'dev', 'lo'])
  await ip('add')
  expect(await muster(host, 'snapshot recover --dry-run --json')).toMatch(/another machine \(.*\) uses it/)
  await ip('delete')
})

it('`snapshot recover` restores a lost cluster’s datastore, shared address and operator keys, but not an operator key that had been removed', async () => {
  const host = cluster.host(3)
  await muster(host, 'snapshot save empty')
  expect(await muster(host, 'snapshot recover --yes')).toContain('Everything in the backup came back')
  expect(await keys.get(host, await etcdOf(host), 'motto')).toBe('one token')
  expect((await statusOf(host)).cluster.address).toEqual({ address: ADDRESS, holder: host.name })
  expect(JSON.parse(await muster(host, 'operator list --json')).operators).toEqual([added])
  expect(await muster(host, 'snapshot list')).toMatch(
    /after-restore-.*s3:.*this cluster[\s\S]*\nlast .*other: lab/,
  )
  expect(await hintOf(host)).toBeUndefined()
})

it('running `snapshot recover` again after a finished recovery does not restore the datastore a second time', async () => {
  await muster(cluster.host(3), 'snapshot recover --yes')
  expect((await historyOf(cluster.host(3))).filter(({ cause }) => cause === 'restore')).toHaveLength(1)
})

it('`snapshot recover` still prints the result of a finished recovery after a later --dry-run with a different backup', async () => {
  const host = cluster.host(3)
  expect(await muster(host, 'snapshot recover empty --keep-settings --dry-run --json')).toContain(
    '--keep-settings was given',
  )
  expect(await muster(host, 'snapshot recover --yes')).toContain('Everything in the backup came back')
})
