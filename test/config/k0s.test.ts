import { afterAll, describe, expect, it } from 'vitest'
import { type NodeConfig, printableConfig } from '../../src/config.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { errorAt, errorsOf, makeFiles, read, short, TOKEN } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const HASH = 'a'.repeat(64)

const write = (...lines: readonly string[]): string =>
  files.write(
    'muster.yaml',
    [
      'muster:',
      `  token: ${TOKEN}`,
      '  distribution:',
      '    kind: k0s',
      ...lines.map((line) => `    ${line}`),
      '',
    ].join('\n'),
  )
const withKeys = (...lines: readonly string[]): NodeConfig => read([write(...lines)])
const errorsIn = (...lines: readonly string[]): readonly string[] => errorsOf([write(...lines)]).map(short)

describe('the k0s configuration', () => {
  it('defaults to the preinstalled binary and k0s’ own data directory', () => {
    const { settings, k3s } = withKeys()
    expect(settings.cluster).toMatchObject({ distribution: 'k0s', k3s: defaultKubernetesSettings() })
    expect(k3s.dataDirectory).toBeNull()
  })

  it('keeps the same values after muster prints the configuration as YAML and parses the output', () => {
    const original = withKeys(
      'version: v1.36.1+k0s.0',
      `download: {amd64: {checksum: ${HASH}}}`,
      'args: ["--disable-components=metrics-server", "--kubelet-extra-args=--max-pods=64"]',
      'agent: {env: {A: b}}',
      'rules: [{role: agent, labels: {tier: shelf}}]',
      'data_dir: /data/k0s',
    )
    expect(original.settings.cluster.k3s).toMatchObject({
      version: 'v1.36.1+k0s.0',
      artefacts: [{ arch: 'amd64', url: null, sha256: HASH }],
      server: { args: ['--disable-components=metrics-server', '--kubelet-extra-args=--max-pods=64'] },
      agent: { env: { A: 'b' } },
      rules: [{ labels: { tier: 'shelf' } }],
    })
    const printed = printableConfig(original).replace(/token: .*/, `token: ${TOKEN}`)
    const again = read([files.write('printed.yaml', printed)])
    expect(again.settings).toEqual(original.settings)
    expect(again.k3s).toEqual(original.k3s)
  })

  it('takes the k0s binary’s checksum from the line of sha256sums.txt that matches the version and architecture', () => {
    files.write(
      'sha256sums.txt',
      `${HASH} *k0s-v1.36.1+k0s.0-amd64\n${'b'.repeat(64)} *k0s-v1.36.1+k0s.0-arm64\n`,
    )
    const { settings } = withKeys('version: v1.36.1+k0s.0', 'download: {amd64: {checksum: sha256sums.txt}}')
    expect(settings.cluster.k3s?.artefacts).toMatchObject([{ sha256: HASH }])
  })

  it.each([
    [
      'the k3s-only key `flannel` is set',
      'flannel: vxlan',
      'flannel: this key cannot be used when distribution.kind is k0s: k0s comes with kube-router',
    ],
    ['the k3s-only key `registry` is set', 'registry: true', 'registry: this key cannot be used when'],
    [
      'the k3s-only key `external_db` is set',
      'external_db: mysql://root@db/k0s',
      'external_db: this key cannot be used when',
    ],
    [
      'the k3s-only key `kubevip` is set',
      'kubevip: {eip: 192.0.2.9}',
      'kubevip: this key cannot be used when',
    ],
    [
      'the k3s-only key `replace_args` is set',
      'replace_args: true',
      'replace_args: this key cannot be used when',
    ],
    [
      'the k3s-only key `agent.replace_env` is set',
      'agent: {replace_env: true}',
      'agent.replace_env: this key cannot be used when',
    ],
    [
      '`version` names a k3s release',
      'version: v1.33.10+k3s1',
      'version: the version must be a release of k0s',
    ],
    [
      '`version` is older than v1.26.0',
      'version: v1.25.16+k0s.0',
      'version: this version is too old: muster needs v1.26.0 and later',
    ],
    ['`args` has the reserved flag --single', 'args: ["--single"]', 'args.0: --single cannot be set here'],
    [
      '`args` contains the reserved flag --token-file',
      'args: ["--token-file=x"]',
      'args.0: --token-file cannot be set here',
    ],
    [
      '`args` passes the reserved flag --node-ip to the kubelet',
      'args: ["--kubelet-extra-args=--node-ip=1.2.3.4"]',
      'args.0: --node-ip cannot be set here',
    ],
    [
      '`agent.args` contains the reserved flag --labels',
      'agent: {args: ["--labels=a=b"]}',
      'agent.args.0: --labels cannot be set here',
    ],
    [
      '`env` sets the reserved variable K0S_TOKEN',
      'env: {K0S_TOKEN: x}',
      'env.K0S_TOKEN: cannot be set here',
    ],
  ])('is rejected if %s', (_label, line, error) => {
    const found = errorsIn(line)
    expect(found).toHaveLength(1)
    expect(found[0]).toContain(`muster.distribution.${error}`)
  })

  it('is rejected if distribution.version names a k0s release but distribution.kind is left at its default, k3s', () => {
    const text = ['muster:', `  token: ${TOKEN}`, '  distribution:', '    version: v1.36.1+k0s.0', ''].join(
      '\n',
    )
    expect(errorsOf([files.write('k3s.yaml', text)]).map(short)).toEqual([
      errorAt('4 muster.distribution.version', 'release of k3s', '"v1.36.1+k0s.0"'),
    ])
  })

  it('rejects a mesh CIDR that overlaps k0s’ service range', () => {
    const path = write()
    const more = files.write('vpn.yaml', 'muster: {vpn: {cidr: 10.96.0.0/16}}\n')
    expect(errorsOf([path, more]).map(short)).toEqual([
      errorAt('1 muster.vpn.cidr', 'overlaps', '10.96.0.0/12', 'k0s', 'services'),
    ])
  })
})
