/**
 * Tests the etcd distribution with real members. The formation tests share one cluster and run in order. Every other
 * test has its own machine.
 */
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, describe, expect, it, vi } from 'vitest'
import { blankLog } from '../../../../lab/machines/etcd-log.ts'
import { processesMatching } from '../../../../lab/machines/registry.ts'
import { until } from '../../../../lab/machines/until.ts'
import { digest } from '../../../../src/core/base/ids.ts'
import { connectEtcd } from '../../../../src/host/distribution/etcd/client.ts'
import { EtcdBackend } from '../../../../src/host/distribution/etcd/etcd.ts'
import { issueCredentials } from '../../../../src/host/distribution/etcd/pki.ts'
import { putFile } from '../../../directories.ts'
import {
  CLIENT_PORT,
  commandLine,
  ETCD,
  EtcdLab,
  type EtcdLabMember,
  type EtcdOrder,
  GENESIS,
  occupy,
  PEER_PORT,
  SECRET,
} from './etcd-lab.ts'
import { resetContract } from './reset-contract.ts'

const OTHER_GENESIS = digest('b2'.repeat(32))

export function formationContract(): void {
  const lab = new EtcdLab()
  const [a, b, c, d] = [lab.member(1), lab.member(2), lab.member(3), lab.member(4)]
  afterAll(() => lab.close())

  const known = (members: readonly EtcdLabMember[]): Partial<EtcdOrder> => ({
    clusterId: a.facts.clusterId,
    members: members.map(({ self }) => self),
  })
  const run = (member: EtcdLabMember, more: Partial<EtcdOrder> = {}): void =>
    member.apply('run', { ...known([a, b, c].filter((other) => other !== member)), ...more })

  it('form one etcd cluster of three healthy voters when two machines join the first machine', async () => {
    a.start().apply('initialise')
    await a.untilHealthy()
    expect(a.facts).toMatchObject({
      voter: true,
      running: true,
      dataPresent: true,
      dataEpoch: 1,
      problems: [],
    })
    expect(a.facts.version).toMatch(/^3\./)

    b.start().apply('join', known([a]))
    c.start().apply('join', known([a]))
    await b.untilHealthy()
    await c.untilHealthy()
    for (const member of [b, c]) {
      expect(member.facts.clusterId).toBe(a.facts.clusterId)
      expect(member.facts.voter).toBe(true)
      expect(member.events).toContain('datastore.promoted')
    }
    for (const member of [a, b, c]) run(member)
    await a.until(
      'three healthy voters',
      ({ members }) => members.filter((m) => m.healthy && m.voter).length === 3,
    )
    expect(a.facts.members.map(({ name }) => name).sort()).toEqual(['node-1', 'node-2', 'node-3'])
  })

  it('listen for etcd clients and peers only on the address that the plan assigns to their machine', () => {
    for (const member of [a, b, c]) {
      const listens = commandLine(member.etcdPid ?? 0)
        .split('\0')
        .filter((argument) => argument.startsWith('--listen-'))
      expect(listens.sort()).toEqual([
        `--listen-client-urls=${member.clientUrl}`,
        `--listen-peer-urls=${member.peerUrl}`,
      ])
    }
  })

  it('accept etcdctl requests that use the client certificate in muster’s runtime directory', async () => {
    await a.etcdctl('put', 'motto', 'one token')
    expect(await c.etcdctl('get', 'motto')).toBe('motto\none token')
  })

  it('reject clients without a certificate from the cluster CA', async () => {
    const stranger = { name: 'stranger', address: d.self.address }
    const other = new Uint8Array(32).fill(8)
    const keys = await issueCredentials(join(lab.root, 'stranger'), other, stranger)
    const trusted = await issueCredentials(join(lab.root, 'friend'), SECRET, stranger)
    const untrustedClient = connectEtcd({ ...keys, ca: trusted.ca })
    const wrongCa = connectEtcd({ ...trusted, ca: keys.ca })
    const trustedClient = connectEtcd(trusted)
    try {
      const unreachable = { code: 'MUSTER_E_ETCD_UNREACHABLE' }
      await expect(untrustedClient.members(a.clientUrl)).rejects.toMatchObject(unreachable)
      await expect(untrustedClient.members(a.peerUrl)).rejects.toMatchObject(unreachable)
      await expect(wrongCa.members(a.clientUrl)).rejects.toMatchObject(unreachable)
      expect((await trustedClient.members(a.clientUrl)).members).toHaveLength(3)
    } finally {
      for (const api of [untrustedClient, wrongCa, trustedClient]) api.close()
    }
    await expect(fetch(`${a.clientUrl}/health`)).rejects.toThrow()
  })

  it('keep running when the muster daemon dies, and the restarted daemon reuses the same etcd process', async () => {
    const pid = b.etcdPid
    await b.leave()
    expect(b.etcdPid).toBe(pid)
    run(b.start())
    await b.untilHealthy()
    expect(b.etcdPid).toBe(pid)
    expect(b.events).toContain('datastore.adopted')
    expect(b.events).not.toContain('datastore.started')
    await b.until('its version', ({ version }) => version === a.facts.version)
  })

  it('are restarted by the muster daemon if the etcd process is killed, even if an earlier daemon started that process', async () => {
    for (const member of [b, c]) {
      const pid = member.etcdPid
      await member.kill()
      await member.until('unhealthy', (facts) => !facts.healthy)
      await member.untilHealthy()
      expect(member.etcdPid).not.toBe(pid)
    }
  })

  it('stay healthy while one of three etcd members is stopped, and the stopped member later rejoins using its data on disk', async () => {
    await c.stop()
    expect(c.etcdPid).toBeNull()
    await a.until('node-3 seen as missing', ({ members }) =>
      members.some((m) => m.name === 'node-3' && !m.healthy),
    )
    expect(a.facts.healthy).toBe(true)
    // The desired state lists no other members, because the data on disk is sufficient.
    run(c.start(), { members: [] })
    await c.untilHealthy()
    expect(c.facts.clusterId).toBe(a.facts.clusterId)
  })

  it('recover with their data after all machines lose power', async () => {
    const { clusterId } = a.facts
    for (const member of [a, b, c]) await member.leave()
    for (const member of [a, b, c]) await member.kill()
    for (const member of [a, b, c]) member.start().apply('run', { clusterId })
    for (const member of [a, b, c]) await member.untilHealthy()
    expect(a.facts.clusterId).toBe(clusterId)
    expect(await b.etcdctl('get', 'motto')).toBe('motto\none token')
    for (const member of [a, b, c]) run(member)
  })

  it('are evicted by muster if they are etcd learners that never finished joining, but not if they are voters', async () => {
    const api = await lab.api()
    await until('etcd accepts a learner', () => api.addLearner(a.clientUrl, d.peerUrl))
    run(a, { evict: ['node-3', 'node-4'] })
    await a.until('the learner is seen', (facts) => facts.members.length === 4)
    await a.until('the learner is gone', (facts) => facts.members.length === 3)
    expect(a.facts.members.map(({ name }) => name).sort()).toEqual(['node-1', 'node-2', 'node-3'])
    expect(a.events.filter((event) => event === 'datastore.evicted')).toHaveLength(1)
    run(a)
  })

  it('finish joining the etcd cluster as voters even if the muster daemon is killed during the join', async () => {
    const order = d.order('join', known([a, b, c]))
    await d.runUntilKilled(order, null, lab.writeKillerScript('nothing runs'))
    await until('nothing runs', () => d.etcdPid === null)
    await d.runUntilKilled(order, null, lab.writeKillerScript('etcd runs'))
    d.start().apply('join', order)
    await d.untilHealthy()
    expect(d.events).toContain('datastore.adopted')
    expect(d.facts.members).toHaveLength(4)
    expect(d.facts.members.every(({ voter }) => voter)).toBe(true)
  })

  it('cannot rejoin after losing their data until their old voter entry is removed from etcd', async () => {
    await d.stop()
    d.wipe()
    d.start().apply('join', known([a, b, c]))
    expect(await d.untilProblem('datastore.stale-member')).toContain('node-4')
    expect(d.etcdPid).toBeNull()
    expect(a.facts.healthy).toBe(true)
    const api = await lab.api()
    const { members } = await api.members(a.clientUrl)
    const stale = members.find(({ name }) => name === 'node-4')
    await until('the member is removed', async () => {
      await api.remove(a.clientUrl, stale?.id ?? '')
      return true
    })
    await d.untilHealthy()
    expect(d.facts.problems).toEqual([])
    const again = (await api.members(a.clientUrl)).members.find(({ name }) => name === 'node-4')
    expect(again?.id).not.toBe(stale?.id)
  })

  it('report datastore.member-removed and keep their data if they are removed from the etcd cluster', async () => {
    d.apply('run', known([a, b, c]))
    await d.untilHealthy()
    const api = await lab.api()
    const { members } = await api.members(a.clientUrl)
    const removed = members.find(({ name }) => name === 'node-4')?.id ?? ''
    await until('the member is removed', async () => {
      await api.remove(a.clientUrl, removed)
      return true
    })
    expect(await d.untilProblem('datastore.member-removed')).toContain(d.directory)
    expect(d.facts).toMatchObject({ running: false, healthy: false, dataPresent: true })
    d.apply('join', known([a, b, c]))
    await d.untilHealthy()
    expect(d.facts.problems.map(({ code }) => code)).toEqual(['datastore.moved-aside'])
    expect(existsSync(join(d.directory, 'data.aside-1-1/etcd/member/wal'))).toBe(true)
    await until('node-4 is removed for good', async () => {
      const now = (await api.members(a.clientUrl)).members.find(({ name }) => name === 'node-4')
      await api.remove(a.clientUrl, now?.id ?? '')
      return true
    })
    await d.stop()
  })

  it('report datastore.no-space while etcd has a NOSPACE alarm, and become healthy once the alarm is cleared', async () => {
    await lab.raiseSpaceAlarm(a)
    for (const member of [a, b]) {
      expect(await member.untilProblem('datastore.no-space')).toContain('NOSPACE')
      expect(member.facts).toMatchObject({ running: true, healthy: false, voter: true })
    }
    await a.etcdctl('alarm', 'disarm')
    for (const member of [a, b, c]) await member.untilHealthy()
    await a.until('no problem', ({ problems }) => problems.length === 0)
  })

  it('report which etcd members are missing if quorum is lost, and become healthy with their data intact once quorum returns', async () => {
    await Promise.all([b.stop(), c.stop()])
    const text = await a.untilProblem('datastore.no-quorum')
    expect(a.facts).toMatchObject({ healthy: false, voter: true, running: true })
    expect(text).toContain('node-2')
    expect(text).toContain('node-3')
    run(b.start(), { members: [] })
    await b.untilHealthy()
    await a.until('healthy without problems', (facts) => facts.healthy && facts.problems.length === 0)
    expect(await b.etcdctl('get', 'motto')).toBe('motto\none token')
  })

  it('do not expose etcd’s private keys in process arguments, environment variables, logs or the status', () => {
    run(c.start())
    const secrets = [Buffer.from(SECRET).toString('hex'), Buffer.from(SECRET).toString('base64')]
    for (const member of [a, b, c]) {
      const keys = join(member.runDirectory, 'etcd')
      expect(statSync(keys).mode & 0o777).toBe(0o700)
      for (const name of readdirSync(keys)) expect(statSync(join(keys, name)).mode & 0o777).toBe(0o600)
      for (const name of ['server.pem', 'peer.pem', 'client.pem']) {
        const [, key = ''] = readFileSync(join(keys, name), 'utf8').split('-----BEGIN PRIVATE KEY-----')
        secrets.push(...key.split('\n').filter((line) => line.length > 40))
      }
    }
    expect(secrets.length).toBeGreaterThanOrEqual(11)
    const logs = [a, b, c].map(({ directory }) => readFileSync(join(directory, 'etcd.log'), 'utf8'))
    const reported = JSON.stringify([a, b, c, d].map(({ reports }) => reports))
    const seen = ['cmdline', 'environ'].flatMap((file) =>
      processesMatching(lab.root).map((pid) => readFileSync(`/proc/${pid}/${file}`, 'utf8')),
    )
    const visible = [...logs, reported, ...seen].join('\n')
    for (const expected of ['--data-dir=', 'datastore.started', 'PATH=']) expect(visible).toContain(expected)
    for (const secret of [...secrets, 'PRIVATE KEY']) expect(visible).not.toContain(secret)
  })

  it('stop without losing their data if muster is told to stop etcd or the distribution is changed to `none`', async () => {
    a.apply('stop')
    b.distribution.apply({ kind: 'none' })
    for (const member of [a, b]) {
      await member.until('stopped', (facts) => !facts.running)
      expect(member.etcdPid).toBeNull()
      expect(member.facts).toMatchObject({ dataPresent: true, dataEpoch: 1, problems: [] })
    }
  })

  resetContract(a, b, c, run)
}

/** Defines the single-machine tests. `machine` returns a fresh machine in a lab that is closed after the test. */
export function machineContract(
  machine: () => { readonly lab: EtcdLab; readonly node: EtcdLabMember },
): void {
  describe('an etcd data directory', () => {
    const put = (node: EtcdLabMember, marker: object | string, log = '0.wal'): string => {
      const wal = join(node.directory, 'data/etcd/member/wal')
      putFile(join(wal, log), 'precious')
      const text = typeof marker === 'string' ? marker : JSON.stringify({ version: 1, ...marker })
      writeFileSync(join(node.directory, 'data/marker.json'), text)
      return join(wal, log)
    }

    it.each([
      ['of another cluster', { genesis: OTHER_GENESIS, epoch: 1 }],
      ['from a later datastore restore than this machine knows of', { genesis: GENESIS, epoch: 2 }],
      ['whose ownership marker file is unreadable', '{"version":1,"genesis":"a1'],
      ['whose ownership marker file has a newer format', { version: 2, genesis: GENESIS, epoch: 1 }],
    ])('%s is never modified, and etcd is not started', async (_what, marker) => {
      const { node } = machine()
      const file = put(node, marker)
      node.start()
      expect(node.facts).toMatchObject({ dataPresent: true, running: false })
      for (const action of ['initialise', 'join', 'run'] as const) {
        // Clear the problems first, so that the next problem is known to be new.
        node.distribution.apply({ kind: 'none' })
        await node.until('quiet', ({ problems }) => problems.length === 0)
        node.apply(action)
        expect(await node.untilProblem('datastore.foreign-data')).toContain(join(node.directory, 'data'))
      }
      expect(readFileSync(file, 'utf8')).toBe('precious')
      expect(node.events).toEqual([])
      expect(node.etcdPid).toBeNull()
    })

    it('must exist on a member: if it is missing, muster reports datastore.no-data instead of starting an empty etcd', async () => {
      const { node } = machine()
      node.start().apply('run')
      expect(await node.untilProblem('datastore.no-data')).toContain(node.directory)
      expect(node.facts).toMatchObject({ dataPresent: false, running: false })
      expect(node.events).toEqual([])
    })

    it('is renamed, not deleted, when the datastore is re-created', async () => {
      const { node } = machine()
      const first = put(node, { genesis: GENESIS, epoch: 1 })
      node.start().apply('initialise', { epoch: 2 })
      await node.untilHealthy()
      expect(node.facts).toMatchObject({ dataEpoch: 2, problems: [{ code: 'datastore.moved-aside' }] })
      const aside = first.replace('/data/', '/data.aside-1-1/')
      expect(readFileSync(aside, 'utf8')).toBe('precious')
      expect(node.facts.problems[0]?.message).toContain(join(node.directory, 'data.aside-1-1'))
      // The member must now join another member, which is not running yet.
      node.apply('join', { epoch: 3, members: [{ ...node.self, name: 'other', address: '127.0.0.9' }] })
      await node.untilProblem('datastore.no-member-reachable')
      expect(readFileSync(aside, 'utf8')).toBe('precious')
      expect(existsSync(join(node.directory, 'data.aside-2-1/etcd/member/wal'))).toBe(true)
      expect(node.facts).toMatchObject({ dataPresent: false, dataEpoch: 3, running: false })
      expect(node.etcdPid).toBeNull()
    })

    it('with an unexpected cluster ID causes the problem datastore.wrong-cluster, and makes the member unhealthy', async () => {
      const { node } = machine()
      node.start().apply('initialise')
      await node.untilHealthy()
      const { clusterId } = node.facts
      node.apply('run', { clusterId: 'abcdef' })
      expect(await node.untilProblem('datastore.wrong-cluster')).toContain(clusterId)
      expect(node.facts.healthy).toBe(false)
      node.apply('run', { clusterId })
      await node.untilHealthy()
    })
  })

  describe('a daemon that is killed while initialising etcd', () => {
    it.each(['nothing runs', 'etcd runs'] as const)(
      'completes the initialisation after a restart (state after the kill: %s)',
      async (then) => {
        const { lab, node } = machine()
        await node.runUntilKilled(node.order('initialise'), null, lab.writeKillerScript(then))
        await until(then, () => (node.etcdPid === null) === (then === 'nothing runs'))
        node.start()
        expect(node.facts.dataEpoch).toBe(1)
        node.apply('initialise')
        await node.untilHealthy()
        expect(node.events.includes('datastore.adopted')).toBe(then === 'etcd runs')
        expect(node.facts).toMatchObject({ dataEpoch: 1, problems: [] })
        expect(node.facts.members).toHaveLength(1)
      },
    )
  })

  describe('after a power cut during etcd initialisation, muster', () => {
    async function cutOff(leaves: (etcdDirectory: string) => void): Promise<EtcdLabMember> {
      const { node } = machine()
      node.start().apply('initialise')
      await node.untilHealthy()
      await node.leave()
      await node.kill()
      leaves(join(node.directory, 'data/etcd'))
      return node.start()
    }

    it('renames the data directory and initialises etcd again if etcd had not yet written its member list', async () => {
      const node = await cutOff(blankLog)
      node.apply('initialise')
      await node.untilHealthy()
      expect(node.facts).toMatchObject({ dataEpoch: 1, problems: [{ code: 'datastore.moved-aside' }] })
    })

    it('starts etcd with the existing data if etcd had already written its member list', async () => {
      const node = await cutOff(() => undefined)
      node.apply('initialise')
      await node.untilHealthy()
      expect(node.facts).toMatchObject({ dataEpoch: 1, problems: [] })
    })

    it('keeps the data directory in place if the plan already records the datastore as initialised', async () => {
      const node = await cutOff(blankLog)
      node.apply('run')
      await node.until('it runs', ({ running }) => running)
      expect(node.events).not.toContain('datastore.moved-aside')
    })
  })

  describe('when muster runs etcd, the machine’s status reports a problem for', () => {
    it('a missing etcd binary', async () => {
      const { lab, node } = machine()
      const path = join(lab.root, `${node.self.name}-later/etcd`)
      node.start({ etcdBinary: path }).apply('initialise')
      expect(await node.untilProblem('datastore.no-etcd')).toContain(`${path} is not installed`)
      lab.program(`${node.self.name}-later`, `exec ${ETCD} "$@"`)
      await node.untilHealthy()
    })

    it('an etcd binary that cannot run', async () => {
      const { lab, node } = machine()
      const binary = lab.program(
        `${node.self.name}-broken`,
        'echo "error while loading shared libraries" >&2; exit 127',
      )
      node.start({ etcdBinary: binary }).apply('initialise')
      expect(await node.untilProblem('datastore.no-etcd')).toContain('error while loading shared libraries')
      lab.program(`${node.self.name}-broken`, `exec ${ETCD} "$@"`)
      await node.untilHealthy()
    })

    it.each(['3.3.25', '4.0.0'])('the unsupported etcd version %s', async (version) => {
      const { lab, node } = machine()
      const binary = lab.program(`${node.self.name}-other`, `echo "etcd Version: ${version}"; touch "$0.ran"`)
      node.start({ etcdBinary: binary }).apply('initialise')
      expect(await node.untilProblem('datastore.etcd-version')).toContain(`is etcd ${version}`)
      expect(node.facts.dataPresent).toBe(false)
      lab.program(`${node.self.name}-other`, `exec ${ETCD} "$@"`)
      await node.untilHealthy()
      expect(node.facts.version).toMatch(/^3\.[45]\./)
    })

    it.each([CLIENT_PORT, PEER_PORT])('another program on port %i', async (port) => {
      const { node } = machine()
      const leave = await occupy(node.self.address, port)
      node.start().apply('initialise')
      const text = await node.untilProblem('datastore.port-taken')
      expect(text).toContain(`TCP port ${port} on ${node.self.address}`)
      expect(text).toContain(`ss -tlnp sport = :${port}`)
      expect(node.facts.dataPresent).toBe(false)
      await leave()
      await node.untilHealthy()
    })

    it('a listen address that no network interface has yet', async () => {
      const { node } = machine()
      const missing = { ...node.self, address: '203.0.113.9' }
      node.start().apply('initialise', { self: missing })
      expect(await node.untilProblem('datastore.address-missing')).toContain('203.0.113.9')
      node.apply('initialise')
      await node.untilHealthy()
    })

    it('a state directory that is a file', async () => {
      const { lab, node } = machine()
      const directory = putFile(join(lab.root, `${node.self.name}-file`), '')
      node.start({ directory }).apply('initialise')
      expect(await node.untilProblem('datastore.directory-unusable')).toContain(directory)
    })

    it('an etcd in a crash loop', async () => {
      const { lab, node } = machine()
      const name = `${node.self.name}-ill`
      const version = `[ "$1" = --version ] && exec ${ETCD} --version`
      const words = '{"level":"fatal","msg":"discovery failed","error":"the moon is full"}'
      const binary = lab.program(name, `${version}\necho '${words}' >&2; exit 1`)
      node.start({ etcdBinary: binary }).apply('initialise')
      const text = await node.untilProblem('datastore.keeps-failing')
      expect(text).toContain('discovery failed: the moon is full')
      expect(text).toContain('code 1')
      expect(node.facts.running).toBe(false)
      lab.program(name, `${version}\nexec ${ETCD} "$@"`)
      await node.untilHealthy()
      expect(node.facts.problems).toEqual([])
    })

    it('a full disk', async () => {
      const { lab, node } = machine()
      const make = lab.fill(node)
      node.start().apply('initialise')
      expect(await node.untilProblem('datastore.no-space')).toContain('no space left')
      expect(node.facts.healthy).toBe(false)
      make.freeSpace()
      await node.untilHealthy()
    })
  })

  it('muster does not restart a healthy etcd if the same desired state is applied a second time', async () => {
    const { node } = machine()
    node.start().apply('initialise')
    await node.untilHealthy()
    const { etcdPid, events } = node
    const before = [...events]
    // `maintain` is the last step of a reconcile pass, and comes after the decision to restart etcd.
    using maintain = vi.spyOn(EtcdBackend.prototype, 'maintain')
    node.apply('initialise')
    for (const time of ['first', 'second']) {
      maintain.mockClear()
      node.apply('run', { clusterId: node.facts.clusterId })
      await node.until(`the desired state is reconciled for the ${time} time`, () =>
        maintain.mock.calls.some(([{ self }]) => self.id === node.self.id),
      )
    }
    expect(node.etcdPid).toBe(etcdPid)
    expect(node.events).toEqual(before)
  })

  it('the distribution `none` creates no files and runs no program', async () => {
    const { node, lab } = machine()
    node.start({ etcdBinary: join(lab.root, 'nowhere/etcd') }).distribution.apply({ kind: 'none' })
    await node.stop()
    expect(node.facts).toEqual({
      version: null,
      dataPresent: false,
      dataBegun: false,
      dataEpoch: null,
      dataGenesis: null,
      logIndex: null,
      running: false,
      healthy: false,
      voter: false,
      ready: false,
      clusterId: null,
      members: [],
      nodes: [],
      revision: null,
      prepared: null,
      snapshot: null,
      problems: [],
    })
    expect(readdirSync(node.directory)).toEqual([])
    expect(existsSync(node.runDirectory)).toBe(false)
  })
}
