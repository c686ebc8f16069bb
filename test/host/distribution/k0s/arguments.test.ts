import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { firstReservedFlag } from '../../../../src/core/kubernetes/reserved-flags.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import {
  hasNode,
  k0sArguments,
  k0sClusterConfig,
  k0sYaml,
  restartFingerprint,
} from '../../../../src/host/distribution/k0s/arguments.ts'
import { K0S } from '../../../../src/host/distribution/k0s/binary.ts'
import { k0sPaths } from '../../../../src/host/distribution/k0s/paths.ts'
import { bootstrapSecret, bootstrapToken, joinToken } from '../../../../src/host/distribution/k0s/tokens.ts'
import { k0sWarnings } from '../../../../src/host/distribution/k0s/warnings.ts'
import { parseBinaryVersion } from '../../../../src/host/distribution/kubernetes/binary/binary-info.ts'
import type { MachineNetwork } from '../../../../src/host/distribution/kubernetes/machine/machine-network.ts'
import { testDirectory } from '../../../directories.ts'
import { k3sOrder, MACHINE, member } from '../k3s/fixtures.ts'

const paths = k0sPaths({
  directory: '/var/lib/muster/k0s',
  runDirectory: '/run/muster.run',
  root: '/',
  dataDirectory: '/var/lib/k0s',
  binDirectory: null,
})

const orderOf = (more: Partial<KubernetesSpec<'k0s'>> = {}): KubernetesSpec<'k0s'> => ({
  ...k3sOrder(),
  kind: 'k0s',
  ...more,
})
const withArgs = (...args: string[]): KubernetesSpec<'k0s'> => {
  const plain = defaultKubernetesSettings()
  return orderOf({ settings: { ...plain, server: { ...plain.server, args } } })
}

describe('muster’s handling of k0s arguments', () => {
  it('adds --token-file unless k0s is started to initialise the cluster', () => {
    const order = orderOf({ action: 'initialise' })
    expect(k0sArguments(order, paths, true)).not.toContain('--token-file')
    expect(k0sArguments(order, paths, false)).toContain('--token-file')
    expect(k0sArguments(orderOf({ role: 'agent' }), paths, false).slice(0, 5)).toEqual([
      'worker',
      '--data-dir',
      '/var/lib/k0s',
      '--token-file',
      paths.joinToken,
    ])
  })

  it('merges the user’s and muster’s kubelet arguments into one flag', () => {
    for (const args of [['--kubelet-extra-args=--max-pods=64'], ['--kubelet-extra-args', '--max-pods=64']]) {
      const line = k0sArguments(withArgs(...args), paths, false)
      expect(line.filter((word) => word.startsWith('--kubelet-extra-args'))).toEqual([
        '--kubelet-extra-args=--hostname-override=ada --node-ip=10.86.0.1 --max-pods=64',
      ])
    }
  })

  it('does not trigger a k0s restart if only the join tokens or the list of servers change', () => {
    const text = (order: KubernetesSpec): string => restartFingerprint(order, paths, '/bin')
    const more = { secret: new Uint8Array(32).fill(8), servers: [member('bob', '10.86.0.2')] }
    expect(text(orderOf(more))).toBe(text(orderOf()))
    expect(text(withArgs('--enable-metrics-scraper'))).not.toBe(text(orderOf()))
  })

  it.each([
    ['rejects the user’s reserved flag', '--single', 'single'],
    ['rejects the user’s reserved flag', '--config=/etc/k0s.yaml', 'config'],
    ['rejects the user’s reserved flag', '-c', 'config'],
    ['rejects the reserved --node-ip in', '--kubelet-extra-args=--max-pods=64 --node-ip=10.0.0.1', 'node-ip'],
    ['accepts the user’s flag', '--kubelet-extra-args=--config=/etc/kubelet', null],
    ['accepts the user’s flag', '--disable-components=metrics-server', null],
    [
      'rejects disabling the required control-api component with',
      '--disable-components=metrics-server,control-api',
      'disable-components=control-api',
    ],
    // This flag must stay allowed, because existing clusters may use it.
    ['accepts the user’s flag', '--disable-components=system-rbac', null],
  ])('%s `%s`', (_, word, flag) => {
    expect(firstReservedFlag('k0s', [word])?.name ?? null).toBe(flag)
  })

  it('expects no Kubernetes Node for a server that runs with --enable-worker=false', () => {
    expect(hasNode(withArgs())).toBe(true)
    expect(hasNode(withArgs('--enable-worker=false'))).toBe(false)
    expect(hasNode({ ...withArgs('--enable-worker=false'), role: 'agent' })).toBe(true)
  })
})

describe('k0s.yaml', () => {
  it('lists all servers as SANs, and makes etcd listen on the mesh address', () => {
    const order = orderOf({ servers: [member('ada', '10.86.0.1'), member('bob', '10.86.0.2')] })
    expect(k0sClusterConfig(order, { machine: MACHINE, version: null })).toMatchObject({
      spec: {
        api: {
          address: '10.86.0.1',
          sans: ['10.86.0.1', 'ada', '10.86.0.2', 'bob', MACHINE.lanAddress],
        },
        storage: {
          etcd: {
            peerAddress: '10.86.0.1',
            extraArgs: {
              name: 'ada',
              'listen-client-urls': 'https://127.0.0.1:2379,https://10.86.0.1:2379',
            },
          },
        },
      },
    })
  })
})

describe('k0s servers with high latency between them', () => {
  it('are configured with longer etcd timeouts, and this change requires a k0s restart', () => {
    const k3s = { ...defaultKubernetesSettings(), etcdHeartbeatMs: 250 }
    const order = orderOf({ settings: k3s })
    expect(k0sClusterConfig(order, { machine: MACHINE, version: null })).toMatchObject({
      spec: {
        storage: { etcd: { extraArgs: { 'heartbeat-interval': '250', 'election-timeout': '2500' } } },
      },
    })
    expect(restartFingerprint(order, paths, '/bin')).not.toBe(restartFingerprint(orderOf(), paths, '/bin'))
  })
})

describe('the k0s network configuration', () => {
  const network = (
    machine: Partial<MachineNetwork>,
    version: string | null,
    arch: 'amd64' | 'arm' = 'amd64',
  ) => {
    const artefacts = [{ arch, url: null, sha256: 'a'.repeat(64) }]
    const order = orderOf({ settings: { ...defaultKubernetesSettings(), artefacts } })
    return parse(k0sYaml(k0sClusterConfig(order, { machine: { ...MACHINE, ...machine }, version }))).spec
      .network
  }

  it('enables kube-router’s full overlay when pod traffic crosses a VPN tunnel, because the tunnel drops packets from pod addresses', () => {
    expect(network({ isTunnel: true }, null).kuberouter).toMatchObject({
      extraArgs: { 'overlay-type': 'full' },
    })
    expect(network({ isTunnel: false }, null)).not.toHaveProperty('kuberouter')
  })

  it('lowers the pod MTU by the encapsulation overhead', () => {
    expect(network({ mtu: 1_420 }, null).kuberouter).toMatchObject({ autoMTU: false, mtu: 1_400 })
    expect(network({ mtu: null }, null).kuberouter).toMatchObject({ autoMTU: true })
  })

  it('omits the kube-router settings if k0s is too old to accept them, and muster warns about the old release', async () => {
    const version = 'v1.28.15+k0s.0'
    expect(network({ isTunnel: true }, version)).not.toHaveProperty('kuberouter')
    const warnings = await k0sWarnings(orderOf(), paths, { machine: MACHINE, version })
    expect(warnings).toMatchObject([{ code: 'k0s.old-release', severity: 'warning' }])
    expect(await k0sWarnings(orderOf(), paths, { machine: MACHINE, version: 'v1.36.1+k0s.0' })).toEqual([])
  })

  it('enables the node-local load balancer with Envoy on amd64, and with Traefik on 32-bit ARM if k0s is new enough', () => {
    const balancerOn = (arch: 'amd64' | 'arm', version: string) =>
      network({}, version, arch).nodeLocalLoadBalancing
    expect(balancerOn('amd64', 'v1.35.1+k0s.0')).toEqual({ enabled: true, type: 'EnvoyProxy' })
    expect(balancerOn('arm', 'v1.36.1+k0s.0')).toEqual({ enabled: true, type: 'Traefik' })
    expect(balancerOn('arm', 'v1.35.1+k0s.0')).toEqual({ enabled: false })
  })

  it('causes a warning on a 32-bit ARM agent that the node-local load balancer of k0s may not run there', async () => {
    const agent = orderOf({ role: 'agent' })
    const context = { machine: MACHINE, version: 'v1.36.1+k0s.0' }
    expect(await k0sWarnings(agent, paths, context, 'arm')).toMatchObject([{ code: 'k0s.no-balancer' }])
    expect(await k0sWarnings(agent, paths, context, 'x64')).toEqual([])
  })

  it('triggers the warning k0s.old-network if k0s.yaml still has the outdated setting `overlay-type: subnet`', async () => {
    const root = testDirectory()
    const config = join(root, 'k0s.yaml')
    const context = { machine: MACHINE, version: 'v1.36.1+k0s.0' }
    const warningsNow = () => k0sWarnings(orderOf(), { ...paths, config }, context)
    const text = k0sYaml(k0sClusterConfig(orderOf(), { ...context, machine: { ...MACHINE, mtu: 1_280 } }))
    writeFileSync(config, text)
    expect(await warningsNow()).toEqual([])
    writeFileSync(config, text.replace('overlay-type: full', 'overlay-type: subnet'))
    expect(await warningsNow()).toMatchObject([
      { code: 'k0s.old-network', hint: expect.stringContaining('systemctl restart k0scontroller') },
    ])
  })
})

describe('k0s join tokens', () => {
  const secret = new Uint8Array(32).fill(7)

  it('differ between servers and agents, between clusters, and after the datastore is re-created', () => {
    const all = [
      bootstrapToken('server', secret, 1),
      bootstrapToken('agent', secret, 1),
      bootstrapToken('server', secret, 2),
      bootstrapToken('server', new Uint8Array(32).fill(8), 1),
    ]
    for (const token of all) {
      expect(token.id).toMatch(/^[a-z0-9]{6}$/)
      expect(token.secret).toMatch(/^[a-z0-9]{16}$/)
    }
    expect(new Set(all.map(({ id }) => id)).size).toBe(all.length)
    expect(new Set(all.map((token) => token.secret)).size).toBe(all.length)
    expect(bootstrapToken('server', secret, 1)).toEqual(all[0])
  })

  it('are gzipped, base64-encoded kubeconfigs whose user and port depend on the node role', () => {
    const token = bootstrapToken('server', secret, 1)
    const unpack = (text: string): unknown => parse(gunzipSync(Buffer.from(text, 'base64')).toString('utf8'))
    expect(unpack(joinToken('server', '10.86.0.1', 'the authority', token))).toMatchObject({
      clusters: [
        {
          cluster: {
            server: 'https://10.86.0.1:9443',
            'certificate-authority-data': Buffer.from('the authority').toString('base64'),
          },
        },
      ],
      users: [{ name: 'controller-bootstrap', user: { token: `${token.id}.${token.secret}` } }],
    })
    expect(unpack(joinToken('agent', '10.86.0.1', 'the authority', token))).toMatchObject({
      clusters: [{ cluster: { server: 'https://10.86.0.1:6443' } }],
      contexts: [{ context: { user: 'kubelet-bootstrap' } }],
    })
  })

  it('are limited to one role: an agent’s token cannot add a k0s controller, and a server’s token cannot authenticate a kubelet', () => {
    const token = bootstrapToken('agent', secret, 1)
    expect(Object.keys(bootstrapSecret('agent', token).data)).toContain('usage-bootstrap-authentication')
    expect(Object.keys(bootstrapSecret('agent', token).data).join()).not.toContain('controller')
    expect(Object.keys(bootstrapSecret('server', token).data)).not.toContain('usage-bootstrap-authentication')
  })
})

describe('parsing k0s output', () => {
  it.each([
    ['the k0s version', 'v1.36.1+k0s.0\n', 'v1.36.1+k0s.0'],
    ['the k0s pre-release version', 'v1.36.0-rc.1+k0s.0', 'v1.36.0-rc.1+k0s.0'],
    ['no k0s version', 'k3s version v1.33.10+k3s1 (0123)', null],
    ['no k0s version', 'v1.33.10+k3s1', null],
    ['no k0s version', '', null],
  ])('finds %s in the version output %j', (_, output, version) => {
    expect(parseBinaryVersion(K0S, output)).toBe(version)
  })

  it.each([
    ['identifies an unknown flag as the exit reason', 'Error: unknown flag: --no-such-flag', 'unknown-flag'],
    [
      'identifies a join token of the wrong type as the exit reason',
      'Error: failed to join controller: failed to create join client: wrong token type kubelet-bootstrap, expected type: controller-bootstrap',
      'token-refused',
    ],
    [
      'identifies a certificate from an unknown CA as the exit reason',
      'Error: failed to join controller: failed to join existing cluster via https://10.86.0.1:9443: tls: failed to verify certificate: x509: certificate signed by unknown authority',
      'ca-mismatch',
    ],
    [
      'identifies an etcd peer URL that is already registered as the exit reason',
      'Error: failed to start node components: failed to sync etcd config: failed to synchronize etcd config with existing cluster via https://10.86.0.1:9443: etcdserver: Peer URLs already exists',
      'learner-waits',
    ],
    [
      'identifies an unreachable controller as the exit reason',
      'Error: failed to join controller: failed to join existing cluster via https://10.86.0.1:9443: dial tcp 10.86.0.1:9443: connect: connection refused',
      'unreachable',
    ],
    [
      'identifies the removal of the etcd member as the exit reason',
      '{"level":"fatal","msg":"discovery failed","error":"the member has been permanently removed from the cluster"}',
      'removed',
    ],
    [
      'identifies a conflict on the API server port as the exit reason',
      'time="2026-11-25T21:36:14Z" level=error msg="listen tcp :6443: bind: address already in use"',
      'port-taken',
    ],
    [
      'identifies a conflict on the etcd peer port as the exit reason',
      'time="x" level=error msg="Failed to start" component=Etcd error="listen tcp :2380: bind: address already in use"',
      'port-taken',
    ],
    // k0s keeps restarting its etcd, and logs other errors last.
    [
      'finds the removal of the etcd member even if 30 warnings follow it in the log',
      [
        'time="x" level=info msg="the member has been permanently removed from the cluster" component=etcd',
        ...Array.from({ length: 30 }, () => 'time="x" level=warning msg="prober detected unhealthy status"'),
        'Error: Etcd health-check timed out',
      ].join('\n'),
      'removed',
    ],
    [
      'identifies an invalid node config as the exit reason',
      'Error: invalid node config: spec: api: address: Invalid value',
      'bad-argument',
    ],
    [
      'does not mistake a harmless cgroup message for the exit reason',
      'time="x" level=info msg="Error getting perf_event cgroup path: open /proc/7/cgroup" component=kubelet',
      'other',
    ],
    [
      'identifies cgroup v1 as the exit reason',
      'time="x" level=error msg="Rejected: cgroup v1 is not supported"',
      'no-cgroups',
    ],
  ])('%s', (_, output, cause) => {
    expect(K0S.exitReason(output).cause).toBe(cause)
  })
})
