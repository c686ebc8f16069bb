import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { makeFiles, read, tokenFor } from './config-files.ts'

const DIRECTORY = join(dirname(fileURLToPath(import.meta.url)), '../../config')
/** This example is user data for cloud-init, so test/e2e/cloud-init.slow.test.ts covers it instead. */
const USER_DATA = 'cloud-config.yaml'
const EXAMPLES = ['', 'kairos/']
  .flatMap((folder) =>
    readdirSync(join(DIRECTORY, folder))
      .filter((name) => /\.ya?ml$/.test(name))
      .map((name) => `${folder}${name}`),
  )
  .filter((name) => name !== USER_DATA)
const path = (name: string): string => join(DIRECTORY, name)

const files = makeFiles()
afterAll(() => files.remove())

/** Reads a copy of an example, with the token that the example's comment tells the user to create. */
function readWithToken(name: string): ReturnType<typeof read> {
  const text = readFileSync(path(name), 'utf8')
  const [, machines, network] =
    /token new --expect (\d+) --network ([\w-]+)/.exec(text.slice(text.lastIndexOf('muster token new'))) ?? []
  return read([files.write(name, text.replaceAll('muster1…', tokenFor(Number(machines), network)))])
}

const EXPECTED: Readonly<Record<string, unknown>> = {
  'etcd.yaml': { settings: { cluster: { distribution: 'etcd', k3s: null } } },
  'external-db.yaml': { settings: { cluster: { k3s: { external: true } } } },
  'k0s.yaml': {
    settings: {
      cluster: {
        distribution: 'k0s',
        k3s: {
          version: 'v1.36.1+k0s.0',
          artefacts: [{ arch: 'amd64' }, { arch: 'arm64' }],
          server: { args: ['--enable-metrics-scraper', '--kubelet-extra-args=--max-pods=64'] },
        },
      },
    },
  },
  'k3s.yaml': {
    settings: {
      cluster: {
        admission: 'approve',
        promote: 'any',
        k3s: {
          version: 'v1.36.6+k3s1',
          artefacts: [{ arch: 'amd64' }, { arch: 'arm64' }],
          images: [{ name: 'k3s-airgap-images-amd64.tar.zst' }],
          registry: true,
          kubevip: { eip: '192.0.2.10', interface: 'eth0', mode: 'manifest' },
        },
      },
    },
  },
  'kairos.yaml': {
    settings: {
      network: 'shop-12',
      expect: 3,
      cluster: {
        servers: 3,
        k3s: { registry: true, server: { args: ['--disable=traefik'] }, kubevip: null },
        address: '192.0.2.10',
      },
    },
  },
  'kairos/cloud-config.yaml': { settings: { expect: 3 } },
  'mesh-only.yaml': { settings: { cluster: { distribution: 'none' } } },
  'minimal.yaml': { settings: { cluster: { distribution: 'k3s', k3s: defaultKubernetesSettings() } } },
  'offline.yaml': {
    settings: {
      cluster: { k3s: { artefacts: [{ arch: 'amd64' }], images: [{}, { name: 'shop.tar', url: null }] } },
    },
  },
  'one-machine.yaml': { settings: { expect: 1 } },
  'reference.yaml': {},
  'rendezvous.yaml': {
    discovery: {
      rendezvous: ['/ip4/192.0.2.7/tcp/4001/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8'],
    },
  },
  'static-peers.yaml': {
    discovery: { mdns: false, peers: ['192.0.2.11', '198.51.100.12:7946', 'node3.shop-12.example'] },
  },
  'trusted-lan.yaml': { settings: { cluster: { vpnMode: 'none' } } },
}

describe('the example configurations', () => {
  it('are all covered by a test of the settings that they produce', () => {
    expect(EXAMPLES.sort()).toEqual(Object.keys(EXPECTED).sort())
  })

  it.each(EXAMPLES)('include %s, which is valid once it has a token', (name) => {
    expect(readWithToken(name)).toMatchObject(EXPECTED[name] ?? {})
  })

  it.each(EXAMPLES)(
    'include %s, whose placeholder is refused with the command that makes a token',
    (name) => {
      const placeholderError = {
        message: expect.stringContaining('placeholder'),
        hint: expect.stringContaining('muster token new --expect N --network NAME'),
      }
      expect(() => read([path(name)])).toThrow(
        expect.objectContaining({ faults: [expect.objectContaining(placeholderError)] }),
      )
    },
  )
})

describe('the example configuration reference.yaml', () => {
  const settingsOf = (name: string): unknown => {
    const { warnings: _warnings, sources: _sources, omittedKeys: _omitted, ...config } = readWithToken(name)
    return config
  }

  it('parses to the same settings as the example minimal.yaml, because it sets only default values', () => {
    expect(settingsOf('reference.yaml')).toEqual(settingsOf('minimal.yaml'))
  })

  it('lists every configuration key, either set or commented out', () => {
    const text = readFileSync(path('reference.yaml'), 'utf8')
    const names = musterKeys().flatMap((key) => key.split('.'))
    const uncommented = text.replace(/^( *)# (([a-z0-9_]+): .*)$/gm, (line, indent, rest, key) =>
      names.includes(key) ? `${indent}${rest}` : line,
    )
    const keys = (value: unknown, under: string): string[] =>
      typeof value === 'object' && value !== null && !Array.isArray(value) && Object.keys(value).length > 0
        ? Object.entries(value).flatMap(([key, inner]) => keys(inner, under === '' ? key : `${under}.${key}`))
        : [under]
    const written: unknown = parse(uncommented)
    expect(keys(written, '').sort()).toEqual(
      musterKeys()
        .map((key) => `muster.${key}`)
        .sort(),
    )
  })
})
