/** The tests build on each other. */
import { afterAll, beforeAll, describe, expect } from 'vitest'
import type { Lab } from '../../lab/machines/lab.ts'
import { until } from '../../lab/machines/until.ts'
import type { KubernetesSpec } from '../../src/core/plan/specs.ts'
import { bootstrapToken } from '../../src/host/distribution/k0s/tokens.ts'
import { AGENT_SECRET, planOf, SECRET, STATE } from '../k3s/distribution-node.ts'
import { expectVoters, TIMEOUT_MS } from '../k3s/machines.ts'
import { expectOneByOne, expectTakenOver } from '../k3s/shared-checks.ts'
import { createMachines, type K0sNode } from './machines.ts'
import { itNeeds, testedK0s } from './tested-program.ts'

const TOKENS = {
  server: bootstrapToken('server', SECRET, 1),
  agent: bootstrapToken('agent', AGENT_SECRET, 1),
}
const SECRETS = '/api/v1/namespaces/kube-system/secrets'

describe('k0s servers managed by muster', () => {
  let lab: Lab
  let a: K0sNode
  let b: K0sNode
  let c: K0sNode
  let d: K0sNode

  const planFor = (
    node: K0sNode,
    members: readonly K0sNode[],
    more: Partial<KubernetesSpec> = {},
  ): Partial<KubernetesSpec> => planOf(a, node, members, more)
  const runAll = async (servers: readonly K0sNode[], more: Partial<KubernetesSpec> = {}): Promise<void> => {
    for (const server of servers) server.apply('run', planFor(server, servers, more))
    for (const server of servers) await server.untilReady()
  }
  const waitFor = <T>(what: string, poll: () => Promise<T>): Promise<T> =>
    until(what, poll, { timeoutMs: TIMEOUT_MS, describe: () => a.programLog() })

  beforeAll(async () => {
    const machines = await createMachines('k0s-node', 4)
    lab = machines.lab
    ;[a, b, c, d] = machines.all as [K0sNode, K0sNode, K0sNode, K0sNode]
  })
  afterAll(() => lab?.destroy())

  itNeeds(
    [],
    'initialise the datastore only on the first start, and restart with --token-file so that no second cluster can form',
    async () => {
      a.start().apply('initialise')
      const facts = await a.untilHealthy()
      expect(facts.clusterId).toMatch(/^[0-9a-f]{64}$/)
      expect(facts).toMatchObject({ voter: true, running: true, dataEpoch: 1, dataPresent: true })
      await runAll([a])
      expect(a.facts?.version).toMatch(/^v\d+\.\d+\.\d+\+k0s\.\d+$/)
      expect(await a.machine.voters()).toEqual(['node-1'])
      const status = await a.machine.run('status', '-o', 'json')
      expect(JSON.parse(status.stdout)).toMatchObject({ Role: 'controller', Version: facts.version })
      const sum = await a.machine.host.exec(['sha256sum', '/var/lib/k0s/pki/ca.crt'])
      expect(sum.stdout).toContain(facts.clusterId)
      // After a restart, the controller has a join token. If it lost its data, it would try to join through its own
      // address instead of forming a second cluster.
      await a.machine.kill()
      await a.until('down', ({ ready }) => !ready)
      await a.untilReady()
      const { stdout } = await a.machine.host.exec(['sh', '-c', 'cat /proc/[0-9]*/cmdline | tr "\\0" "\\n"'])
      expect(stdout).toContain(`--token-file\n${STATE}/join-token`)
    },
  )

  itNeeds([], 'store muster’s join tokens in Kubernetes as bootstrap token Secrets', async () => {
    const names = await a.machine.names(SECRETS)
    for (const { id } of Object.values(TOKENS)) expect(names).toContain(`bootstrap-token-${id}`)
  })

  itNeeds([], 'join concurrently, with at most one etcd learner at a time', async () => {
    // Imitate the real k0s, whose API server starts some time after its etcd member becomes a voter.
    const later = { stages: { voter: { do: 'wait', ms: 5_000, times: 1 } } }
    if (testedK0s.binary === null) await b.machine.injectFailures(later)
    for (const joiner of [b, c]) joiner.start().apply('join', planFor(joiner, [a]))
    await expectOneByOne(a.machine, 3, () => a.programLog())
    await runAll([a, b, c])
    for (const joiner of [b, c]) expect(joiner.facts?.clusterId).toBe(a.facts?.clusterId)
    expect(b.output).not.toContain('k0s.not-invited')
    await a.until(
      'three healthy members',
      ({ members }) => members.filter((m) => m.voter && m.healthy).length === 3,
    )
    await expectVoters(b.machine, ['node-1', 'node-2', 'node-3'])
  })

  itNeeds(
    ['node'],
    'admit an agent, which stays ready even if the server that it joined through stops',
    async () => {
      const order = { ...planFor(d, [b, a, c]), role: 'agent' as const, secret: null }
      d.start().apply('run', order)
      await d.untilReady()
      expect(d.facts).toMatchObject({ running: true, healthy: false, voter: false })
      expect(await a.machine.names('/api/v1/nodes')).toEqual(['node-1', 'node-2', 'node-3', 'node-4'])
      const before = await d.machine.pids()
      await b.stop()
      await a.until('node-2 is down', ({ nodes }) =>
        nodes.some(({ name, ready }) => name === 'node-2' && !ready),
      )
      expect(a.facts?.nodes.find(({ name }) => name === 'node-4')?.ready).toBe(true)
      expect(await d.machine.pids()).toEqual(before)
      b.start().apply('run', planFor(b, [a, b, c]))
      await b.untilReady()
    },
  )

  itNeeds(['node'], 'reject a server that tries to join with an agent’s join token', async () => {
    const token = `${STATE}/join-token`
    const { stderr, exitCode } = await d.machine.run(
      'controller',
      '--data-dir=/tmp/k0s',
      '--token-file',
      token,
    )
    expect(exitCode).toBe(1)
    expect(stderr).toContain('wrong token type kubelet-bootstrap, expected type: controller-bootstrap')
    // A worker token that k0s itself created is rejected in the same way.
    const { stdout } = await a.machine.run('token', 'create', '--role', 'worker')
    await d.machine.host.exec(['sh', '-c', 'cat > /run/token'], { input: stdout.trim() })
    const again = await d.machine.run('controller', '--data-dir=/tmp/k0s', '--token-file', '/run/token')
    expect(again.stderr).toContain('wrong token type kubelet-bootstrap')
    const statusWithToken = async ({ id, secret }: (typeof TOKENS)['agent']): Promise<string> => {
      const url = `https://${a.self.address}:9443/v1beta1/ca`
      const header = `Authorization: Bearer ${id}.${secret}`
      const curl = ['curl', '-sk', '-o', '/dev/null', '-w', '%{http_code}', '-H', header, url]
      return (await d.machine.host.exec(curl)).stdout
    }
    expect([await statusWithToken(TOKENS.agent), await statusWithToken(TOKENS.server)]).toEqual([
      '401',
      '200',
    ])
  })

  itNeeds([], 'keep secrets in private files, and out of logs, arguments and the environment', async () => {
    const workers = testedK0s.has.includes('node') ? [d] : []
    for (const { machine, output } of [a, b, c, ...workers]) {
      const { stdout } = await machine.host.exec([
        'sh',
        '-c',
        `cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null | tr "\\0" "\\n"; cat ${STATE}/k0s.log`,
      ])
      const hidden = [
        ...[SECRET, AGENT_SECRET].map((bytes) => Buffer.from(bytes).toString('hex')),
        ...Object.values(TOKENS).map(({ secret }) => secret),
        machine.read('disk/muster/join-token'),
      ]
      for (const secret of hidden) {
        expect(secret).not.toBe('')
        expect(stdout + output).not.toContain(secret)
      }
      const modes = await machine.host.exec(['stat', '-c', '%a', `${STATE}/join-token`])
      expect(modes.stdout.trim()).toBe('600')
    }
  })

  itNeeds([], 'keep running while the muster daemon is killed and started again', async () => {
    await expectTakenOver(b, planFor(b, [a, b, c]))
  })

  itNeeds([], 'give an administrator a kubeconfig that points to a mesh address', async () => {
    const text = await a.kubeconfig('mesh')
    expect(text).toContain(`server: https://${a.self.address}:6443`)
    await a.machine.host.exec(['sh', '-c', 'cat > /tmp/kubeconfig'], { input: text })
    const { stdout } = await a.machine.run(
      'kubectl',
      '--kubeconfig=/tmp/kubeconfig',
      'get',
      '--raw',
      '/readyz',
    )
    expect(stdout).toBe('ok')
  })

  itNeeds(
    ['node'],
    'are the only machines that issue a kubeconfig: an agent refuses the request',
    async () => {
      expect(await d.kubeconfig('mesh')).toContain('only a server that runs k0s')
    },
  )

  itNeeds([], 'replace their join tokens after a token rotation without restarting k0s', async () => {
    const servers = [a, b, c]
    const before = await Promise.all(servers.map(({ machine }) => machine.pids()))
    const [secret, agentSecret] = [new Uint8Array(32).fill(17), new Uint8Array(32).fill(19)]
    const rotated = { secret, agentSecret, otherSecret: SECRET, otherAgentSecret: AGENT_SECRET }
    const prepare = { revision: 2, settings: a.order('run').settings }
    await runAll(servers, { ...rotated, revision: 2, prepare })
    const wanted = [bootstrapToken('server', secret, 1), bootstrapToken('agent', agentSecret, 1)]
    await waitFor('only the new tokens remain', async () => {
      const names = await a.machine.names(SECRETS)
      const has = ({ id }: { readonly id: string }): boolean => names.includes(`bootstrap-token-${id}`)
      return wanted.every(has) && !Object.values(TOKENS).some(has)
    })
    for (const server of servers)
      await server.until('changed', ({ revision, ready }) => revision === 2 && ready)
    expect(await Promise.all(servers.map(({ machine }) => machine.pids()))).toEqual(before)
    // Restore the original tokens for the following tests.
    const back = { revision: 3, prepare: { ...prepare, revision: 3 } }
    await runAll(servers, { ...back, otherSecret: secret, otherAgentSecret: agentSecret })
  })

  itNeeds(['node'], 'delete a removed server’s Node and etcd member, which frees the node name', async () => {
    await c.stop()
    const two = { revision: 3, prepare: { revision: 3, settings: a.order('run').settings } }
    for (const server of [a, b]) server.apply('run', planFor(server, [a, b], { ...two, gone: ['node-3'] }))
    await waitFor('its node and its member are gone', async () => {
      const [nodes, members] = await Promise.all([
        a.machine.names('/api/v1/nodes'),
        a.machine.run('etcd', 'member-list'),
      ])
      return !nodes.includes('node-3') && !members.stdout.includes('node-3')
    })
    await c.machine.wipe()
    for (const server of [a, b]) server.apply('run', planFor(server, [a, b], two))
    c.start().apply('join', planFor(c, [a, b], two))
    await c.untilHealthy()
    await runAll([a, b, c], two)
    await expectVoters(a.machine, ['node-1', 'node-2', 'node-3'])
  })

  itNeeds(
    ['fake', 'night'],
    'admit a joining server that crashed just after its etcd member was added',
    async () => {
      await d.stop()
      await d.machine.wipe()
      await d.machine.injectFailures({ stages: { 'member-added': { do: 'crash', times: 1 } } })
      d.start().apply('join', planFor(d, [a, b, c]))
      await d.untilHealthy()
      await expectVoters(a.machine, ['node-1', 'node-2', 'node-3', 'node-4'])
    },
  )
})
