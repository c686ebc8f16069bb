/** Removes, in turn, each file that the configuration can name. */
import { readFileSync, rmSync } from 'node:fs'
import { describe, expect, it, vi } from 'vitest'
import { stringify } from 'yaml'
import { buildOriginOptions, type NodeConfig } from '../../src/config.ts'
import { maintainCaBundle } from '../../src/host/base/outbound/ca-bundle.ts'
import { errorsOf, read, TOKEN, testFiles } from './config-files.ts'
import { FILE_KEYS, namingEveryFile, SIGNING_KEY } from './named-files.ts'

const PEM = '-----BEGIN CERTIFICATE-----\nc2hvcA==\n-----END CERTIFICATE-----\n'
const SUMS = `${'a'.repeat(64)}  file\n`

interface Case {
  /** What needs the file: every start, one feature, only a new cluster, or a component that reports its absence itself. */
  readonly neededBy: 'start' | 'feature' | 'bootstrap' | 'component'
  readonly text: string
  /** Returns what the daemon uses of the file. */
  readonly used?: (config: NodeConfig) => unknown
}

const CHECKSUMS: Case = { neededBy: 'bootstrap', text: SUMS }
const CASES: Readonly<Record<string, Case>> = {
  token_file: { neededBy: 'start', text: TOKEN },
  'distribution.bin': { neededBy: 'component', text: '' },
  'distribution.download.amd64.checksum': CHECKSUMS,
  'distribution.download.arm64.checksum': CHECKSUMS,
  'distribution.download.arm.checksum': CHECKSUMS,
  'distribution.images.0.checksum': CHECKSUMS,
  'distribution.manifests.0.checksum': CHECKSUMS,
  'distribution.manifests.0.file': {
    neededBy: 'bootstrap',
    text: 'apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n',
  },
  'distribution.external_db_file': {
    neededBy: 'feature',
    text: 'postgres://k3s@db/k3s',
    used: ({ k3s }) => k3s.externalDb?.current?.reveal(),
  },
  'origin.ca_file': { neededBy: 'feature', text: PEM, used: ({ origin }) => origin.caFile },
  'backups.s3_credentials_file': {
    neededBy: 'component',
    text: 'aws_access_key_id = a\naws_secret_access_key = b\n',
  },
  'events.key_file': {
    neededBy: 'feature',
    text: 'k'.repeat(32),
    used: ({ events }) => events?.key?.current?.reveal(),
  },
  'os.exec': { neededBy: 'component', text: '' },
  'os.registries.0.password_file': {
    neededBy: 'feature',
    text: 'secret',
    used: ({ os }) => os.registries.get('registry.test')?.passwords?.current,
  },
  'os.registries.0.ca_file': {
    neededBy: 'feature',
    text: PEM,
    used: ({ os }) => os.registries.get('registry.test')?.caFile,
  },
}

const keysNeededBy = (...users: Case['neededBy'][]): string[] =>
  FILE_KEYS.filter((key) => users.some((user) => CASES[key]?.neededBy === user))

/** Writes a configuration that names every file, each called like its key, and then removes one of them. */
function without(missing: string) {
  const files = testFiles()
  const write = (key: string): string => files.write(key, CASES[key]?.text ?? '', 0o700)
  const muster = { ...namingEveryFile(write, () => 'https://files.test/file'), state: files.directory }
  const file = files.write('muster.yaml', stringify({ muster }))
  const complete = read([file])
  rmSync(files.path(missing))
  return {
    files,
    file,
    complete,
    start: () => read([file], { mayBeMember: true }),
    restore: () => write(missing),
  }
}

it('has a case for every file that the configuration schema can name', () => {
  expect(Object.keys(CASES).sort()).toEqual(FILE_KEYS.toSorted())
})

it.each(keysNeededBy('start', 'feature', 'bootstrap'))('the strict check refuses a missing %s', (key) => {
  expect(errorsOf([without(key).file])).toMatchObject([
    { message: expect.stringContaining(`${key} does not exist`) },
  ])
})

it.each(keysNeededBy('feature', 'bootstrap'))('a new machine does not start without %s', (key) => {
  expect(without(key).start().newMachineErrors).toMatchObject([{ kind: 'missing-file' }])
})

describe('a cluster member', () => {
  it.each(keysNeededBy('feature', 'bootstrap', 'component'))(
    'starts without %s, and keeps its signing keys and its external datastore',
    (key) => {
      const { os, events, settings } = without(key).start()
      expect(os.keys).toEqual([SIGNING_KEY])
      expect(events?.key).toHaveProperty('current')
      expect(settings.cluster.k3s?.external).toBe(true)
    },
  )

  it.each(keysNeededBy('feature'))(
    'reports a missing or empty %s, and uses the file once it is back',
    (key) => {
      const { files, start, restore, complete } = without(key)
      const config = start()
      const reported = [{ code: 'config.file-unusable', message: expect.stringContaining(files.path(key)) }]
      expect(config.optionalFiles.problems()).toMatchObject(reported)
      files.write(key, '')
      expect(start().optionalFiles.problems()).toMatchObject(reported)
      restore()
      config.optionalFiles.reread()
      expect(config.optionalFiles.problems()).toEqual([])
      expect(CASES[key]?.used?.(config)).toEqual(CASES[key]?.used?.(complete))
    },
  )

  it.each(keysNeededBy('bootstrap'))('does not compare a list that lacks %s with the cluster’s', (key) => {
    const { start, complete } = without(key)
    expect(start().omittedKeys).toHaveLength(complete.omittedKeys.length + 1)
  })

  it('stops warning about os.exec once the program is back', () => {
    const { start, restore } = without('os.exec')
    const { optionalFiles, warnings } = start()
    expect(optionalFiles.problems()).toMatchObject([{ code: 'config.no-program' }])
    restore()
    optionalFiles.reread()
    expect([...warnings, ...optionalFiles.problems()]).toEqual([])
  })

  it('keeps the CA in containerd’s bundle while origin.ca_file is missing', () => {
    const { files, start, restore } = without('origin.ca_file')
    const { env } = buildOriginOptions(start())
    restore()
    maintainCaBundle(env, vi.fn())()
    rmSync(files.path('origin.ca_file'))
    maintainCaBundle(env, vi.fn())()
    expect(readFileSync(env.ORIGIN_CA_BUNDLE, 'utf8')).toContain(PEM)
  })

  it.each(['SSL_CERT_FILE', 'CURL_CA_BUNDLE'])(
    'keeps the CA in containerd’s bundle while the file of %s is missing',
    (variable) => {
      const files = testFiles()
      const env = { [variable]: files.write('ca.pem', PEM), ORIGIN_CA_BUNDLE: files.path('bundle.pem') }
      maintainCaBundle(env, vi.fn())()
      rmSync(files.path('ca.pem'))
      maintainCaBundle(env, vi.fn())()
      expect(readFileSync(env.ORIGIN_CA_BUNDLE, 'utf8')).toContain(PEM)
    },
  )

  it.each(keysNeededBy('start'))('does not start without %s', (key) => {
    expect(without(key).start).toThrow('does not exist')
  })

  it('does not start without one of its configuration files, which may hold os.keys', () => {
    const { files, file } = without('os.exec')
    expect(() => read([file, files.path('keys.yaml')], { mayBeMember: true })).toThrow('does not exist')
  })

  it('does not start without the checksums of its standalone etcd, so that it runs no other etcd', () => {
    const distribution = { kind: 'etcd', download: { amd64: { checksum: 'sums' } } }
    const file = testFiles().write('muster.yaml', stringify({ muster: { token: TOKEN, distribution } }))
    expect(() => read([file], { mayBeMember: true })).toThrow('sums does not exist')
  })
})
