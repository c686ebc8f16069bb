import { describe, expect, test } from 'vitest'
import {
  defaultKubernetesSettings,
  k3sDifferences,
  kubernetesSettingsSchema,
  matchesRule,
  parseK3sVersion,
  sameKubernetesSettings,
} from '../../../src/core/kubernetes/settings.ts'

describe('parsing a k3s or k0s version', () => {
  test.each([
    ['v1.33.10+k3s1', { kind: 'k3s', major: 1, minor: 33, patch: 10, release: 1 }],
    ['v1.34.0-rc1+k3s2', { kind: 'k3s', major: 1, minor: 34, patch: 0, release: 2 }],
    ['v1.33.4+k0s.0', { kind: 'k0s', major: 1, minor: 33, patch: 4, release: 0 }],
    ['v1.34.0-rc.1+k0s.1', { kind: 'k0s', major: 1, minor: 34, patch: 0, release: 1 }],
  ])('accepts %s', (text, version) => {
    expect(parseK3sVersion(text)).toEqual(version)
  })

  test.each(['1.33.4+k3s1', 'v1.33.4', 'v1.33+k3s1', 'v1.33.4+k3s', 'stable', 'v1.33.4+rke2r1', ''])(
    'rejects %j, which is not a full k3s or k0s version such as v1.33.4+k3s1',
    (text) => {
      expect(parseK3sVersion(text)).toBeNull()
    },
  )
})

describe('k3s settings', () => {
  test('are valid with only defaults', () => {
    expect(kubernetesSettingsSchema.parse(defaultKubernetesSettings())).toEqual(defaultKubernetesSettings())
  })

  test('may assign labels and taints to the nodes that match a name pattern and a role', () => {
    const match = { names: ['till-*'], role: 'agent' as const }
    const rules = [{ match, labels: { 'shop.example/tier': 'shelf' }, taints: ['till=yes:NoSchedule'] }]
    expect(kubernetesSettingsSchema.parse({ ...defaultKubernetesSettings(), rules })).toMatchObject({ rules })
  })

  test.each([
    ['an unknown key', { ...defaultKubernetesSettings(), color: 'red' }],
    ['an invalid version', { ...defaultKubernetesSettings(), version: 'latest' }],
    [
      'an invalid checksum',
      { ...defaultKubernetesSettings(), images: [{ name: 'a', url: null, sha256: 'abc' }] },
    ],
    [
      'path traversal in an archive name',
      { ...defaultKubernetesSettings(), images: [{ name: '../a', url: null, sha256: '0'.repeat(64) }] },
    ],
    [
      'an invalid environment variable name',
      {
        ...defaultKubernetesSettings(),
        server: { ...defaultKubernetesSettings().server, env: { 'A B': '' } },
      },
    ],
    [
      'more data than the size limit',
      {
        ...defaultKubernetesSettings(),
        server: {
          ...defaultKubernetesSettings().server,
          args: Array.from({ length: 60 }, () => 'x'.repeat(500)),
        },
      },
    ],
  ])('are rejected if they contain %s', (_what, settings) => {
    expect(kubernetesSettingsSchema.safeParse(settings).success).toBe(false)
  })

  test('are reported field by field where a machine’s configuration differs from the cluster’s', () => {
    const other = { ...defaultKubernetesSettings(), version: 'v1.33.10+k3s1', registry: true }
    expect(sameKubernetesSettings(defaultKubernetesSettings(), defaultKubernetesSettings())).toBe(true)
    expect(sameKubernetesSettings(other, defaultKubernetesSettings())).toBe(false)
    expect(k3sDifferences(other, defaultKubernetesSettings())).toEqual([
      'version is v1.33.10+k3s1 here, not set in the cluster',
      'different registry',
    ])
    expect(k3sDifferences(null, defaultKubernetesSettings())).toEqual([])
  })

  test('are reported as differing if the configuration file lists manifests and the cluster has none, or vice versa', () => {
    const withApp = {
      ...defaultKubernetesSettings(),
      manifests: [{ name: 'shop', url: null, sha256: 'a'.repeat(64) }],
    }
    expect(k3sDifferences(defaultKubernetesSettings(), withApp)).toEqual(['different manifests'])
    expect(k3sDifferences(withApp, defaultKubernetesSettings())).toEqual(['different manifests'])
  })
})

describe('a node label rule', () => {
  const rule = (names: string[] | null, role: 'server' | 'agent' | null) => ({
    match: { names, role },
    labels: {},
    taints: [],
  })

  test.each([
    ['without a name or role filter applies to an agent', null, null, 'rack-1', true],
    ['with the name pattern "rack-*" matches the node rack-1', ['rack-*'], null, 'rack-1', true],
    ['with the name pattern "rack-?" does not match the node rack-12', ['rack-?'], null, 'rack-12', false],
    ['with the name pattern "rack" does not match the node rack-1', ['rack'], null, 'rack-1', false],
    ['for all servers does not apply to an agent', ['*'], 'server', 'rack-1', false],
    [
      'with several name patterns applies to an agent whose name matches just one pattern',
      ['shelf', 'rack-1'],
      'agent',
      'rack-1',
      true,
    ],
    ['with the name pattern "rack.1" does not match the node rack-1', ['rack.1'], null, 'rack-1', false],
  ] as const)('%s', (_, names, role, name, isFor) => {
    expect(matchesRule(rule(names === null ? null : [...names], role), name, 'agent')).toBe(isFor)
  })
})
