/** Tests which arguments and drop-ins conflict with the k3s settings on which muster relies. */
import { expect, test } from 'vitest'
import { argumentConflicts, dropInConflicts } from '../../../src/core/kubernetes/k3s-conflicts.ts'
import { defaultKubernetesSettings, type K3sArguments } from '../../../src/core/kubernetes/settings.ts'
import { parseK3sConfigFile } from '../../../src/host/distribution/k3s/parse-config-file.ts'

function settingsWith(server: Partial<K3sArguments>) {
  const settings = defaultKubernetesSettings()
  return { ...settings, server: { ...settings.server, ...server } }
}

const kindsIn = (
  text: string,
  server: Partial<K3sArguments> = {},
  meshInterface: string | null = 'muster0',
) =>
  dropInConflicts([parseK3sConfigFile('site.yaml', text)], {
    settings: settingsWith(server),
    role: 'server',
    meshInterface,
  }).map(({ kind }) => kind)

test.each([
  ['cluster-init: true', 'reserved'],
  ['s: https://192.0.2.1:6443', 'reserved'],
  ['server: []', 'reserved'],
  ['flannel-iface: eth0', 'managed'],
  ['flannel-iface+: eth0', 'managed'],
  ['flannel-iface: []', 'managed'],
  ['flannel-iface:', 'managed'],
  ['flannel-backend: wireguard-native', 'managed'],
  ['embedded-registry: yes', 'managed'],
  ['bind-address: 192.0.2.1', 'managed'],
  ['vpn-auth: name=tailscale', 'managed'],
  ['kubelet-arg+: [--node-ip=192.0.2.1]', 'component'],
  ['etcd-arg: data-dir=/mnt/etcd', 'component'],
  ['cluster-cidr: 192.168.0.0/16', 'cluster-wide'],
  ['secrets-encryption: on', 'cluster-wide'],
  ['flannel-external-ip: true', 'cluster-wide'],
  ['selinux: maybe', 'misread'],
])('the drop-in `%s` is a conflict of the kind %s', (text, kind) => {
  expect(kindsIn(text)).toEqual([kind])
})

test.each([
  'flannel-iface: muster0\nflannel-backend: vxlan\nembedded-registry: no',
  'cluster-cidr: 10.42.0.0/16\nsecrets-encryption: false',
  'tls-san: [shop.example.org]\ndisable: traefik\netcd-s3-secret-key: secret\nkubelet-arg: max-pods=200',
])('the drop-in %j is no conflict', (text) => {
  expect(kindsIn(text)).toEqual([])
})

test('a drop-in may choose flannel’s interface if there is no mesh, or with `replace_args`', () => {
  expect(kindsIn('flannel-iface: eth0', {}, null)).toEqual([])
  expect(kindsIn('flannel-iface: eth0', { replaceArgs: true })).toEqual([])
})

test('a drop-in may repeat a switch of the cluster, but not a range, which k3s would then have twice', () => {
  expect(kindsIn('secrets-encryption: true', { args: ['--secrets-encryption'] })).toEqual([])
  expect(kindsIn('cluster-cidr: 10.52.0.0/16', { args: ['--cluster-cidr=10.52.0.0/16'] })).toEqual([
    'cluster-wide',
  ])
})

test('a switch with a separate value is refused with the form that works', () => {
  expect(
    argumentConflicts(settingsWith({ args: ['--etcd-expose-metrics', 'false'] }), 'server'),
  ).toMatchObject([
    { kind: 'misread', origin: { index: 1 }, hint: 'write --etcd-expose-metrics=false as one item' },
  ])
})

test('a variable conflicts like the flag that it sets', () => {
  expect(
    argumentConflicts(settingsWith({ env: { K3S_VPN_AUTH: 'name=tailscale' } }), 'server'),
  ).toMatchObject([{ flag: 'vpn-auth', origin: { name: 'K3S_VPN_AUTH' } }])
})
