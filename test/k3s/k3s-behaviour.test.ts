/**
 * Tests the k3s behaviour that muster relies on. A run on the real k3s verifies muster's assumptions, and a run on the
 * fake verifies the fake.
 */
import { afterAll, beforeAll, describe, expect } from 'vitest'
import {
  createMachines,
  expectVoters,
  type K3sMachine,
  type K3sMachines,
  SHARED_SECRETS,
  serverAt,
} from './machines.ts'
import { expectOneByOne } from './shared-checks.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

/** Old k3s releases log the HTTP status, and newer releases log the server's error message. */
const REFUSED = /401 Unauthorized|: not authorized/

/** The tests build on each other. */
describe('k3s', () => {
  let machines: K3sMachines
  let a: K3sMachine
  let b: K3sMachine
  let c: K3sMachine
  let d: K3sMachine
  /** The server token (`K10…::server:…`), and the CA hash in it. */
  let token: string
  let caHash: string

  beforeAll(async () => {
    machines = await createMachines('k3s-facts', 4)
    ;[a, b, c, d] = [machines.at(1), machines.at(2), machines.at(3), machines.at(4)]
  })
  afterAll(() => machines?.lab.destroy())

  itNeeds([], 'rejects an unknown command-line flag', async () => {
    for (const role of ['server', 'agent']) {
      const { exitCode, stderr, stdout } = await a.run([role, '--no-such-flag'])
      expect(exitCode).toBe(1)
      expect(stdout + stderr).toContain('flag provided but not defined: -no-such-flag')
    }
  })

  itNeeds([], 'prints its version', async () => {
    expect((await a.run(['--version'])).stdout).toMatch(/^\S+ version v\d+\.\d+\.\d+\+k3s\d+ \(/)
  })

  itNeeds(
    [],
    'unpacks its binaries into DIR when run as `k3s ctr --data-dir DIR`, and then exits with code 1',
    async () => {
      const { exitCode } = await a.run(['ctr', '--data-dir', '/var/lib/elsewhere'])
      expect(exitCode).toBe(1)
      const { stdout } = await a.host.exec(['readlink', '/var/lib/elsewhere/data/current'])
      expect(stdout).toMatch(/^\/var\/lib\/elsewhere\/data\/[0-9a-f]{64}$/)
    },
  )

  itNeeds(
    [],
    'forms a single-server cluster with --cluster-init, and answers /ping before the API is ready',
    async () => {
      const start = (): void => a.start('server', ['--cluster-init', ...SHARED_SECRETS])
      // Make the fake hang during startup, because it would otherwise be ready at once.
      const isFake = testedK3s.has.includes('fake')
      if (isFake) await a.injectFailures({ stages: { 'etcd-started': { do: 'hang', times: 1 } } })
      start()
      const ping = ['curl', '-sk', 'https://127.0.0.1:6443/ping']
      await a.until('it answers /ping', async () => (await a.host.exec(ping)).stdout === 'pong')
      expect(await a.isReady()).toBe(false)
      if (isFake) {
        // If the fake were killed before that stage, it would hang at its next start.
        await a.until('k3s hangs', () => a.log().includes('told to hang at etcd-started'))
        await a.kill()
        start()
      }
      await a.untilReady()
      expect(await a.voters()).toEqual(['node-1'])
    },
  )

  itNeeds([], 'writes a server token that contains the SHA-256 hash of the CA certificate', async () => {
    token = await a.token()
    caHash = /^K10([0-9a-f]{64})::server:server-secret$/.exec(token)?.[1] ?? ''
    const { stdout } = await a.host.exec(['sh', '-c', 'curl -sk https://127.0.0.1:6443/cacerts | sha256sum'])
    expect(stdout.split(' ')[0]).toBe(caHash)
  })

  itNeeds([], 'rejects a joining server with the wrong CA hash or password', async () => {
    const bad = [
      [
        `K10${'0'.repeat(64)}::server:server-secret`,
        'token CA hash does not match the Cluster CA certificate hash',
      ],
      [`K10${caHash}::server:wrong`, REFUSED],
      // A server cannot join with the agent token.
      [`K10${caHash}::server:agent-secret`, REFUSED],
    ] as const
    for (const [given, message] of bad) {
      const { exitCode, stderr } = await b.run(['server', serverAt(a), `--token=${given}`])
      expect(exitCode).toBe(1)
      expect(stderr).toMatch(message)
      await b.wipe()
    }
    expect(await a.members()).toHaveLength(1)
  })

  itNeeds([], 'rejects a joining server with a different cluster CIDR', async () => {
    const { exitCode, stderr } = await b.run([
      'server',
      serverAt(a),
      `--token=${token}`,
      // Without this flag, newer releases may fail to read the other servers' settings, and skip the comparison.
      '--agent-token=agent-secret',
      '--cluster-cidr=10.99.0.0/16',
    ])
    expect(exitCode).toBe(1)
    expect(stderr).toContain('critical configuration value mismatch')
    // The real k3s names the mismatched flag only in releases since 2022.
    if (testedK3s.has.includes('fake'))
      expect(stderr).toContain('critical configuration mismatched: cluster-cidr')
    await b.wipe()
  })

  itNeeds(
    ['node'],
    'exits with 1 shortly after start-up if an existing Node’s pod CIDR is outside --cluster-cidr',
    async () => {
      // Flannel also rejects the Node's pod CIDR, and would shut k3s down before the controller manager does.
      const withoutFlannel = ['--flannel-backend=none', '--disable-network-policy']
      const start = ['server', '--cluster-init', ...SHARED_SECRETS, ...withoutFlannel]
      d.start('server', start.slice(1))
      await d.untilReady()
      if (testedK3s.has.includes('real'))
        await d.until('its Node has a pod CIDR', async () =>
          (await d.raw('/api/v1/nodes/node-4'))?.includes('"podCIDR"'),
        )
      await d.stop()
      const { exitCode, stderr } = await d.run([...start, '--cluster-cidr=10.99.0.0/16'])
      expect(exitCode).toBe(1)
      expect(stderr).toContain('k3s is up and running')
      expect(stderr).toContain('is out the range of cluster cidr 10.99.0.0/16')
      await d.wipe()
    },
  )

  itNeeds([], 'uses SQLite by default, and migrates to etcd with --cluster-init', async () => {
    const configMaps = '/api/v1/namespaces/default/configmaps'
    const exists = async (file: string): Promise<boolean> =>
      (await d.host.exec(['test', '-e', `/var/lib/rancher/k3s/server/db/${file}`])).exitCode === 0
    d.start('server', SHARED_SECRETS)
    await d.untilReady()
    expect((await d.call('POST', configMaps, { metadata: { name: 'kept' } })).status).toBe(201)
    expect([await exists('state.db'), await exists('etcd')]).toEqual([true, false])
    await d.stop()
    d.start('server', ['--cluster-init', ...SHARED_SECRETS])
    await d.untilReady()
    expect(await d.raw(`${configMaps}/kept`)).toContain('kept')
    expect([await exists('state.db'), await exists('state.db.migrated')]).toEqual([false, true])
    expect(await d.members()).toHaveLength(1)
    await d.stop()
    await d.wipe()
  })

  itNeeds([], 'adds servers to etcd one by one, as learners first, if two servers join at once', async () => {
    const join = [`--token=${token}`, '--agent-token=agent-secret']
    for (const machine of [b, c]) machine.start('server', [serverAt(a), ...join])
    await expectOneByOne(a, 3, () => a.log())
    for (const machine of [b, c]) await machine.untilReady()
    await expectVoters(a, ['node-1', 'node-2', 'node-3'])
    for (const machine of [b, c]) expect(await machine.token()).toBe(token)
  })

  itNeeds(['node'], 'sets the Ready and EtcdIsVoter conditions on every server’s Node', async () => {
    await a.until('three Nodes have EtcdIsVoter', async () => {
      const nodes = await a.nodes()
      return (
        nodes.length === 3 &&
        nodes.every(({ conditions: { Ready, EtcdIsVoter } }) => Ready === 'True' && EtcdIsVoter === 'True')
      )
    })
  })

  itNeeds([], 'lists the etcd members at /db/info only for clients with the server token', async () => {
    const info = (user: string) =>
      d.host.exec([
        'curl',
        '-sk',
        ...(user === '' ? [] : ['-u', user]),
        `https://${a.host.address}:6443/db/info`,
      ])
    expect(JSON.parse((await info('server:server-secret')).stdout).members).toHaveLength(3)
    for (const user of ['', 'node:agent-secret', 'server:agent-secret'])
      expect((await info(user)).stdout).not.toContain('peerURLs')
  })

  itNeeds([], 'rejects anonymous API requests', async () => {
    const { stdout } = await a.host.exec(['curl', '-sk', 'https://127.0.0.1:6443/api/v1/nodes'])
    expect(JSON.parse(stdout)).toMatchObject({ kind: 'Status', code: 401 })
  })

  itNeeds(['node'], 'lets an agent join through any server and discover the other servers', async () => {
    d.start('agent', [serverAt(b), `--token=K10${caHash}::node:agent-secret`])
    await a.until('node-4 ready', async () =>
      (await a.nodes()).some(({ name, conditions }) => name === 'node-4' && conditions.Ready === 'True'),
    )
    const known = '/var/lib/rancher/k3s/agent/etc/k3s-agent-load-balancer.json'
    await d.until('it knows three servers', async () => {
      const { stdout } = await d.host.exec(['cat', known])
      return [a, b, c].every(({ host }) => stdout.includes(`${host.address}:6443`))
    })
  })

  itNeeds(['node'], 'keeps an agent’s Node ready while the server given in --server is down', async () => {
    await b.stop()
    await a.until('node-2 not ready', async () =>
      (await a.nodes()).some(({ name, conditions }) => name === 'node-2' && conditions.Ready !== 'True'),
    )
    expect((await a.nodes()).find(({ name }) => name === 'node-4')?.conditions.Ready).toBe('True')
    // The agent must use its saved server list, because the server in its arguments is down.
    await d.kill()
    d.start('agent', [serverAt(b), `--token=K10${caHash}::node:agent-secret`])
    const before = d.log().length
    await d.until('registered again', () => d.log().slice(before).includes('Successfully registered node'))
  })

  itNeeds([], 'ignores --cluster-init and --server on a server that already has etcd data', async () => {
    const before = (await a.members()).map(({ name }) => name).sort()
    if (await b.isRunning()) await b.kill()
    b.start('server', [
      '--cluster-init',
      '--server=https://10.77.9.9:6443',
      `--token=${token}`,
      '--agent-token=agent-secret',
    ])
    await b.untilReady()
    expect((await b.members()).map(({ name }) => name).sort()).toEqual(before)
    expect(await b.token()).toBe(token)
  })

  itNeeds([], 'fails to start on existing data with a different server token', async () => {
    await b.kill()
    const { exitCode, stderr } = await b.run(['server', `--token=K10${caHash}::server:other`])
    expect(exitCode).toBe(1)
    expect(stderr).toContain('encrypted with different token')
    b.start('server', [serverAt(a), `--token=${token}`, '--agent-token=agent-secret'])
    await b.untilReady()
  })

  itNeeds([], 'lists a snapshot in `etcd-snapshot ls` after `etcd-snapshot save`', async () => {
    expect((await a.run(['etcd-snapshot', 'save', '--name=before'])).exitCode).toBe(0)
    expect((await a.run(['etcd-snapshot', 'ls'])).stdout).toMatch(/^before-node-1-\d+/m)
  })

  itNeeds(['node'], 'lets a wiped server reuse its name only after the old Node is deleted', async () => {
    await c.kill()
    await c.wipe()
    const join = [serverAt(a), `--token=${token}`, '--agent-token=agent-secret']
    const { stderr } = await c.run(['server', ...join])
    expect(stderr).toContain('duplicate node name found, please use a unique name for this node')
    await c.wipe()
    expect((await a.call('DELETE', '/api/v1/nodes/node-3')).status).toBe(200)
    await a.until('its member is gone, too', async () => (await a.members()).length === 2)
    c.start('server', join)
    await c.untilReady()
    await expectVoters(a, ['node-1', 'node-2', 'node-3'])
  })

  itNeeds(['node'], 'lets a wiped agent reuse its name only after the old Node is deleted', async () => {
    await d.kill()
    await d.wipe()
    d.start('agent', [serverAt(a), `--token=K10${caHash}::node:agent-secret`])
    await d.until('refused', () => d.log().includes('Node password rejected'))
    expect((await a.call('DELETE', '/api/v1/nodes/node-4')).status).toBe(200)
    await d.until('taken', () => d.log().includes('Successfully registered node'))
  })

  itNeeds(['node'], 'lets a server rejoin as a new etcd member after its Node was deleted', async () => {
    const before = (await a.members()).find(({ node }) => node === 'node-2')?.name
    expect((await a.call('DELETE', '/api/v1/nodes/node-2')).status).toBe(200)
    await b.until('it knows that it is removed', () =>
      /this node has been removed from the cluster.* please restart k3s/i.test(b.log()),
    )
    await b.kill()
    b.start('server', [serverAt(a), `--token=${token}`, '--agent-token=agent-secret'])
    await b.untilReady()
    const after = (await a.members()).find(({ node }) => node === 'node-2')?.name
    expect(after).toMatch(/^node-2-/)
    expect(after).not.toBe(before)
  })

  itNeeds(
    [],
    'exits with "leaderelection lost" if a partition breaks etcd’s quorum, and can be restarted once the partition heals',
    async () => {
      const all = [a, b, c]
      await machines.lab.cut(...all.map(({ host }) => [host]))
      for (const machine of all) await machine.until('not ready', async () => !(await machine.isReady()))
      const ended = async (): Promise<K3sMachine[]> => {
        const isRunning = await Promise.all(all.map((machine) => machine.isRunning()))
        return all.filter((_, index) => !isRunning[index])
      }
      await a.until('one of them has ended', async () => (await ended()).length > 0)
      for (const machine of await ended()) expect(machine.log()).toContain('leaderelection lost')
      await machines.lab.heal()
      for (const machine of await ended()) {
        const other = machine === a ? b : a
        machine.start('server', [serverAt(other), `--token=${token}`, '--agent-token=agent-secret'])
      }
      for (const machine of all) await machine.untilReady()
    },
  )

  itNeeds(
    [],
    'reduces etcd to one member and keeps the data when run with --cluster-reset, but refuses an immediate second reset',
    async () => {
      const { status } = await a.call('POST', '/api/v1/namespaces/default/configmaps', {
        kind: 'ConfigMap',
        apiVersion: 'v1',
        metadata: { name: 'kept' },
        data: { motto: 'one token' },
      })
      expect(status).toBe(201)
      // A cluster reset keeps only entries that this member knows are committed, so read the write back first.
      expect(await a.raw('/api/v1/namespaces/default/configmaps/kept')).toContain('one token')
      for (const machine of [a, b, c]) await machine.kill()
      const reset = ['server', '--cluster-reset', `--token=${token}`, '--agent-token=agent-secret']
      const { exitCode, stderr } = await a.run(reset)
      expect(exitCode).toBe(0)
      expect(stderr).toContain('Managed etcd cluster membership has been reset')
      expect((await a.run(reset)).stderr).toContain('was previously reset')
      a.start('server', [`--token=${token}`, '--agent-token=agent-secret'])
      await a.untilReady()
      expect(await a.voters()).toEqual(['node-1'])
      expect(await a.raw('/api/v1/namespaces/default/configmaps/kept')).toContain('one token')
    },
  )
})
