import { afterAll, describe, expect, it } from 'vitest'
import { appPorts } from '../../src/config/manifest/app-ports.ts'
import { musterPorts } from '../../src/config.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import { portWarnings } from '../../src/features/apps/cli/port-conflicts.ts'
import { errorsOf, makeFiles, read, short, TOKEN } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const write = (keys: string): string => files.write('ports.yaml', `muster: {token: ${TOKEN}, ${keys}}\n`)

const daemonSet = (podSpec: string, port: string): string => `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: speaker}
spec: {template: {spec: {${podSpec} containers: [{name: a, image: a, ports: [{${port}}]}]}}}
`
const service = (spec: string): string =>
  `apiVersion: v1\nkind: Service\nmetadata: {name: shop}\nspec: {${spec}}\n`
const SPEAKER = daemonSet('hostNetwork: true,', 'containerPort: 7946, protocol: UDP')

describe('the ports in a machine’s configuration', () => {
  it.each([
    ['remote: {port: 6443}', 'the Kubernetes API needs the port 6443/tcp'],
    ['page: {port: 10250}', 'the kubelet needs the port 10250/tcp'],
    ['listen: ["0.0.0.0:2380"]', 'etcd needs the port 2380/tcp'],
    ['vpn: {port: 8472}', 'flannel needs the port 8472/udp'],
    ['vpn: {port: 7946}', 'muster needs the port 7946/udp'],
    ['remote: {port: 7947}', 'muster’s dashboard needs the port 7947/tcp'],
  ])('are refused with %s', (keys, message) => {
    expect(errorsOf([write(keys)]).map(short)).toEqual([expect.stringContaining(message)])
  })

  it.each([
    'remote: {port: 6443}, distribution: {kind: etcd}',
    'vpn: {port: 8472}, distribution: {flannel: host-gw}',
    'remote: {port: 7947}, page: {port: 0}',
  ])('are accepted with %s', (keys) => {
    expect(read([write(keys)]).newMachineErrors).toEqual([])
  })

  it('cause a warning if the ingress takes the dashboard’s port', () => {
    expect(read([write('page: {port: 80}')]).warnings).toContainEqual(
      expect.objectContaining({
        code: 'listen.ingress',
        message: expect.stringContaining('muster.page.port'),
      }),
    )
  })

  it('cause a warning if a manifest of the configuration takes one', () => {
    const manifests = JSON.stringify([{ name: 'metallb', content: SPEAKER }])
    expect(read([write(`distribution: {manifests: ${manifests}}`)]).advice).toMatchObject([
      { message: expect.stringContaining('the DaemonSet speaker takes the machine’s port 7946/udp') },
    ])
  })
})

it.each([
  [SPEAKER, true, ['7946/udp']],
  [daemonSet('', 'containerPort: 80, hostPort: 8080'), true, ['8080/tcp']],
  [daemonSet('hostNetwork: false,', 'containerPort: 7946'), true, []],
  [service('type: LoadBalancer, ports: [{port: 80, nodePort: 30080}]'), true, ['80/tcp', '30080/tcp']],
  [service('type: LoadBalancer, ports: [{port: 80}]'), false, []],
  [service('type: LoadBalancer, loadBalancerClass: other, ports: [{port: 80}]'), true, []],
  [`${service('ports: [{port: 6443}]')}---\n${SPEAKER}---\n${service('')}`, true, ['7946/udp']],
])('an app takes only the machine’s ports that it declares (case %#)', (text, hasServiceLb, ports) => {
  expect(appPorts(text, hasServiceLb).map(({ port }) => port)).toEqual(ports)
})

describe('before an app is applied,', () => {
  async function check(text: string, keys = 'remote: {}') {
    const config = read([write(keys)])
    const settings: ClusterSettings = config.settings.cluster
    const client = {
      settings: async () => ({ settings }),
      routes: () => ({ musterPorts: async () => ({ ports: musterPorts(config, settings) }) }),
    }
    const notes: string[] = []
    const context = { printNote: (note: string) => notes.push(note) }
    return { warnings: await portWarnings(text, client as never, context as never), notes }
  }

  it('the user must confirm that it takes a port of muster or Kubernetes', async () => {
    const { warnings } = await check(`${SPEAKER}---\n${service('type: LoadBalancer, ports: [{port: 6443}]')}`)
    expect(warnings).toEqual([
      expect.stringMatching(/speaker .* 7946\/udp, which muster needs: .*muster\.listen/),
      expect.stringMatching(/shop .* 6443\/tcp, which the Kubernetes API needs/),
    ])
  })

  it('a port that muster has left is free', async () => {
    expect(await check(SPEAKER, 'listen: ["0.0.0.0:7900"]')).toEqual({ warnings: [], notes: [] })
  })

  it('a port of the ingress is named, unless Traefik is disabled', async () => {
    const text = service('type: LoadBalancer, ports: [{port: 443}]')
    expect(await check(text)).toEqual({ warnings: [], notes: [expect.stringContaining('ingress of k3s')] })
    expect((await check(text, 'distribution: {args: [--disable, traefik]}')).notes).toEqual([])
  })
})
