import { hash } from 'node:crypto'
import { chmodSync, cpSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { beforeEach, describe, expect, it } from 'vitest'
import { readContexts } from '../../../src/cli/sites/contexts-file.ts'
import { chartOfManifest } from '../../../src/config/manifest/chart-manifest.ts'
import { decode } from '../../../src/core/base/codec.ts'
import { digest, millis } from '../../../src/core/base/ids.ts'
import { parseToken } from '../../../src/core/base/token.ts'
import { start } from '../../../src/core/node.ts'
import { settingsOf } from '../../../src/core/old-formats/plan.ts'
import { genesisRoot, verifyCommittedPlan } from '../../../src/core/plan/plan.ts'
import { baselineSchema } from '../../../src/core/serving/verdict.ts'
import { openClusterEventOutbox } from '../../../src/features/alerts/outbox.ts'
import { readHistory, readVersionManifest } from '../../../src/features/apps/history/store.ts'
import { openBackup } from '../../../src/features/backups/backup-file.ts'
import { DefaultSchedule } from '../../../src/features/backups/default-schedule.ts'
import { imageName } from '../../../src/features/backups/image-copies.ts'
import { NotRecovered } from '../../../src/features/recovery/not-recovered.ts'
import { clusterKey, readRecords, recordName } from '../../../src/features/volumes/kubernetes/records.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'
import { readLastStartWithCa } from '../../../src/host/distribution/kubernetes/start/last-start.ts'
import { readMarker } from '../../../src/host/distribution/marker.ts'
import { readFormerKeys } from '../../../src/host/net/p2p/admission/former-keys.ts'
import { readRememberedPeers } from '../../../src/host/net/p2p/discovery/remembered-peers.ts'
import { readLastArmedSlot } from '../../../src/host/os/engines/tool-engine.ts'
import { trackFailedImages } from '../../../src/host/os/failed-images.ts'
import { readRolloutStep } from '../../../src/host/os/rollout-step/record-file.ts'
import { trackSlotLevels } from '../../../src/host/os/slot-levels.ts'
import { KeptImages } from '../../../src/host/os/sources/kept-images.ts'
import { HARDWARE_IDS_FILE } from '../../../src/host/state/auxiliary-files.ts'
import { openEnvelope } from '../../../src/host/state/envelope.ts'
import { createCrypto } from '../../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { STATE_FORMAT } from '../../../src/host/state/state-format.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { FIRST_START, NODE_SETTINGS } from '../../core/harness.ts'
import { useEmptyDirectory } from '../../directories.ts'

const FIXTURES = join(import.meta.dirname, '../../fixtures')
const SERVER = '12D3KooWE3vquLvgz8SecgSxMpgbHxoemw8QczxBBdBFZAr2AMrU'

/** Reads the stored document without applying a schema. */
function rawState(directory: string): unknown {
  const opened = openEnvelope('MUSTERST', STATE_FORMAT.version, readFileSync(join(directory, 'state')))
  if (opened.kind !== 'body') throw new Error(`${directory} holds no state`)
  return decode(opened.body)
}

/**
 * Lists all keys as paths. After a failed trial boot, the older muster rejects a state with an unknown key, and the
 * node could never vote again.
 */
function keysOf(value: unknown, path = ''): string[] {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return []
  if (Array.isArray(value)) return [...new Set(value.flatMap((one) => keysOf(one, `${path}[]`)))].sort()
  return Object.entries(value)
    .flatMap(([key, inner]) => [`${path}.${key}`, ...keysOf(inner, `${path}.${key}`)])
    .sort()
}

describe.each([
  {
    ...{ release: '0536c11', name: 'node-1', role: 'server', term: 2, index: 12, last: 'ran' },
    id: '12D3KooWMXdAP28BjXFyVsHJFjgwWjpHcp61dwpLeMDEUw5VFMDb',
  },
  {
    ...{ release: '0536c11', name: 'node-4', role: 'agent', term: 2, index: 12, last: 'ran' },
    id: '12D3KooWRvsTFVMfwH24Ah7Vb4RxuDQPq36Rr1URQ5duxKeh13jg',
  },
  {
    ...{ release: 'b34da5e0', name: 'node-1', role: 'server', term: 2, index: 40, last: 'rolled' },
    id: '12D3KooWRFGSo4tK2W6c5oTh86gxsreJu5uBD2xJNYmBPU6AGfah',
  },
  {
    ...{ release: 'b34da5e0', name: 'node-4', role: 'agent', term: 2, index: 40, last: 'rolled' },
    id: '12D3KooWS8avhiAjydEkVE9m4PeeuZvpDXQnyu51MkZyRGbDufDn',
  },
  {
    ...{ release: '3613af61', name: 'node-1', role: 'server', term: 1, index: 18, last: 'rolled' },
    id: '12D3KooWN3SKzbGLRKe4v9moZAqBssEygnTqAEqDjc5HG8nKEQaq',
  },
  {
    ...{ release: '3613af61', name: 'node-4', role: 'agent', term: 1, index: 18, last: 'rolled' },
    id: '12D3KooWFh5eW3LFh4agGvwSnFpKqQBpfsg931G8f51EfRPGYBti',
  },
  {
    ...{ release: '741021ba', name: 'node-1', role: 'server', term: 1, index: 4, last: 'configured' },
    id: '12D3KooWCHcps8DdqY61276y3BEHS1dct2iVQuDwoVuihUK5wn69',
  },
  {
    ...{ release: '741021ba', name: 'node-2', role: 'agent', term: 1, index: 4, last: 'configured' },
    id: '12D3KooWJV6aP3Y8pweoC8dR34XAmTUUwnGinqggZuFDM4XtpJFz',
  },
  {
    ...{ release: 'level-16', name: 'node-1', role: 'server', term: 2, index: 7, last: 'raised' },
    id: '12D3KooWCHcps8DdqY61276y3BEHS1dct2iVQuDwoVuihUK5wn69',
  },
  {
    ...{ release: 'level-16', name: 'node-2', role: 'agent', term: 2, index: 7, last: 'raised' },
    id: '12D3KooWJV6aP3Y8pweoC8dR34XAmTUUwnGinqggZuFDM4XtpJFz',
  },
  {
    ...{ release: 'ff7c959e', name: 'node-1', role: 'agent', term: 1, index: 4, last: 'configured' },
    id: '12D3KooWAD3ePBhMyQX4pv3hMF3jKwQwLrCKv7i5nsqLy531AcSN',
  },
  {
    ...{ release: 'ff7c959e', name: 'node-2', role: 'server', term: 1, index: 4, last: 'configured' },
    id: '12D3KooWKjGAZLSR33KLGonL1nLqQWEz8J97yNCZvJFAc5dAhktn',
  },
  { release: '067b2902', name: 'node-1', role: 'server', term: 1, index: 11, last: 'manifest', id: SERVER },
])('an older release’s state (fixture $release/$name)', ({ release, name, id, role, term, index, last }) => {
  const written = join(FIXTURES, release, name)
  const directory = useEmptyDirectory()
  beforeEach(() => {
    cpSync(written, directory, { recursive: true })
  })

  const open = async () => {
    const store = await openStateStore(directory, STATE_FORMAT)
    const loaded = store.load()
    if (loaded.kind !== 'state') throw new Error(`not read: ${JSON.stringify(loaded)}`)
    const identity = await loadOrCreateIdentity(store)
    return { store, durable: loaded.value, identity, crypto: createCrypto(identity) }
  }

  it('loads in the current release with the same node ID, the same election term and a validly signed plan', async () => {
    const { store, durable, identity, crypto } = await open()
    await store.close()
    expect(identity.id).toBe(id)
    expect(durable.voting.term).toBe(term)
    const { certified, genesis } = durable
    if (certified === null || genesis === null) throw new Error('it holds no plan')
    expect(certified.index).toBe(index)
    expect(certified.plan.members.find((member) => member.id === id)).toMatchObject({ name, role })
    expect(certified.plan.history.at(-1)?.cause).toBe(last)
    expect(
      verifyCommittedPlan(crypto, genesisRoot(crypto, genesis.genesis, certified.plan.era), certified),
    ).toBe(true)
  })

  it('gains no new fields when the current release starts from it and saves it', async () => {
    const { store, durable, identity, crypto } = await open()
    const { state, effects } = start(crypto, millis(0), {
      ...FIRST_START,
      id: identity.id,
      settings: {
        ...NODE_SETTINGS,
        network: 'lab',
        networkId: durable.genesis?.genesis.networkId ?? digest('0'.repeat(64)),
        expect: 3,
      },
      claim: {
        name,
        sealKey: identity.sealKey.publicKey,
        wireguardKey: identity.wireguard.publicKey,
        lanAddress: null,
        serverPreference: 'neutral',
        cpus: 2,
        memoryMiB: 1_024,
      },
      fingerprint: durable.fingerprint,
      durable,
    })
    expect(state.blocked).toBeNull()
    expect(effects).toContainEqual(expect.objectContaining({ kind: 'log', event: 'node.started' }))
    await store.save(state.durable)
    await store.close()
    const again = await open()
    await again.store.close()
    expect(again.durable).toEqual(state.durable)
    expect(again.durable.certified).toEqual(durable.certified)
    expect(keysOf(rawState(directory))).toEqual(keysOf(rawState(written)))
  })
})

describe('given files written by an older muster (commit b34da5e0), the current release', () => {
  const written = join(FIXTURES, 'b34da5e0')
  const [server, agent] = [join(written, 'node-1'), join(written, 'node-4')]
  const image = '69bda83b1c623632d9ea37a7cb51fadfd36585cf81db24a59181e21433ec9cb6'

  it('reads the keys of previous network tokens, the hardware IDs and the queued events', () => {
    expect(readFormerKeys(server)).toHaveLength(2)
    expect(HARDWARE_IDS_FILE.read(server)?.disks).toHaveLength(1)
    expect(openClusterEventOutbox(server).entries.map(({ notice }) => notice.event)).toEqual([
      'rollout.done',
      'rollout.done',
    ])
  })

  it('reads the progress of an OS rollout', async () => {
    expect(readRolloutStep(join(server, 'os'))).toMatchObject({
      image: { number: 1, digest: image },
      state: { kind: 'up', attempt: 9 },
    })
    expect(await readLastArmedSlot(join(server, 'os/slots.json'))).toBe('b')
    const kept: string[] = []
    new KeptImages(join(server, 'os/kept.json'), (sha256s) => kept.push(...sha256s))
    expect(kept).toEqual([image])
  })

  it('reads the parameters with which k3s was last started', () => {
    expect(readLastStartWithCa(join(server, 'k3s')).lastStart).toMatchObject({ role: 'server', revision: 2 })
    expect(readLastStartWithCa(join(agent, 'k3s'))).toMatchObject({
      lastStart: { role: 'agent', target: '10.86.0.1' },
      authority: expect.stringMatching(/^0ba42b00/),
    })
  })

  it('decrypts an etcd backup with the original network token', async () => {
    const token = parseToken('muster178jaqmxHaPEUdxhCpepDK1noZWh8gfDCizB3vynFs3kXNnsdjGxqXKE3DL')
    const directory = mkdtempSync(join(tmpdir(), 'muster-released-'))
    const opened = await openBackup(join(written, 'etcd.backup'), [token], join(directory, 'open'), 'it')
    expect(readFileSync(opened.path)).toHaveLength(20_512)
    rmSync(directory, { recursive: true })
  })
})

describe('given files written by an older muster (commit 3613af61), the current release', () => {
  const server = join(FIXTURES, '3613af61/node-1')
  const first = 'fe760fdfa31192bc8a7f2ffc96c0faa0fd8d01867ad5855fb72822972cd8fc93'

  it('reads the parameters with which k3s was last started', () => {
    expect(readLastStartWithCa(join(server, 'k3s')).lastStart).toMatchObject({
      role: 'server',
      artefacts: [first],
    })
  })
})

describe('given files written by an older muster (commit ff7c959e), the current release', () => {
  const directory = useEmptyDirectory()
  const at = (path: string): string => join(directory, path)
  const read = (path: string): string => readFileSync(at(path), 'utf8')
  beforeEach(() => {
    cpSync(join(FIXTURES, 'ff7c959e'), directory, { recursive: true })
  })

  it('reads the backup schedules and every field of the state file', () => {
    const durable = STATE_FORMAT.parse(rawState(at('node-2')))
    expect(durable).toEqual(rawState(at('node-2')))
    expect(durable.certified?.plan.settings.volumeBackupsMs).toBe(3_600_000)
    expect(new DefaultSchedule(at('node-2/backups'), false).isDaily).toBe(true)
  })

  it('reads the addresses of known peers and the parameters with which k3s was started', async () => {
    expect(readRememberedPeers(at('node-2'))).toMatchObject([{ addresses: ['/ip4/10.77.0.1/tcp/7946'] }])
    expect(readLastStartWithCa(at('node-2/k3s')).lastStart).toMatchObject({
      role: 'server',
      k3s: 'v1.33.10+k3s1',
    })
    expect(readLastStartWithCa(at('node-1/k3s')).lastStart).toMatchObject({ role: 'agent' })
  })

  it('reads the snapshot, server password, k3s flags and manifest from a datastore backup', async () => {
    const file = at('node-2/backups/lab-20261229-021726.backup')
    const { path, secrets, settings } = await openBackup(
      file,
      [parseToken(read('token').trim())],
      at('open'),
      file,
    )
    expect(hash('sha256', readFileSync(path))).toBe(
      'c5156330f39b2615ab1ff13ad855d3f21a1e73473faee2d79a955c341a127fa0',
    )
    expect(secrets).toEqual({ 'server-password': expect.stringMatching(/^cd8686c3.{56}$/) })
    expect(settings).toMatchObject({
      manifests: [{ name: 'shop' }],
      fixed: { 'cluster-cidr': '10.42.0.0/16' },
    })
    const { packed, sha256 } = settings?.manifests[0] ?? expect.fail('the backup has no manifest')
    expect(String(gunzipSync(Buffer.from(packed ?? '', 'base64')))).toBe(read(`node-2/content/${sha256}`))
  })

  it('reads which format level the fallback OS image supports', async () => {
    const slot = { slot: 'a', digest: 'a'.repeat(64), version: null, state: 'good' } as const
    const booted = { ...slot, slot: 'b', digest: 'b'.repeat(64) }
    const levelsOf = trackSlotLevels(at('os'), false)
    expect(await levelsOf({ booted, slots: [slot, booted], reversible: null })).toMatchObject({
      fallback: 16,
    })
  })
})

describe('the current muster release', () => {
  const directory = useEmptyDirectory()
  const at = (path: string): string => join(FIXTURES, path)
  const read = (path: string): string => readFileSync(at(path), 'utf8')
  const token = parseToken(read('067b2902/token').trim())
  const open = (path: string) => openBackup(at(path), [token], join(directory, basename(path)), path)
  const operators = ['12D3KooWN6v9zdMTfN1kpDehJX1VLfMzcadXrtkXUc143iseuacq']
  const cluster = 'b7f9d7d87783d29af31165f81676c8c43ecc92124ce5954a6047dfdc278fec16'
  const volumes = { key: read('067b2902/node-1/volumes/key'), claims: [{ claim: 'default/till', cluster }] }

  it.each(['ff7c959e', '067b2902', '0.5.0'])(
    'reads the ConfigMap in which the older release %s recorded a volume’s backups',
    async (release) => {
      const configMap = JSON.parse(read(`${release}/volume-record.json`))
      expect(recordName('pvc-till')).toBe(configMap.metadata.name)
      const records = await readRecords({ request: async () => JSON.stringify({ items: [configMap] }) })
      expect(records).toMatchObject([JSON.parse(configMap.data.record)])
    },
  )

  it.each(['ff7c959e/node-2', '067b2902/node-1'])(
    'reads the encryption key for volume backups from a Secret that an older release wrote (fixture %s)',
    async (node) => {
      const api = { request: async () => read(`${node}/../volume-secret.json`) }
      expect(await clusterKey(api, join(directory, 'key'))).toBe(read(`${node}/volumes/key`))
    },
  )

  it.each([
    ['067b2902/node-1/backups/shop.backup', /^624e263624ee93f5/, 'monday', undefined],
    ['0.5.0/node-1/backups/tuesday.backup', /^9be29c16c8b57240/, 'tuesday', volumes],
  ])(
    'reads the snapshot, secrets and settings from the backup file %s, which an older release wrote',
    async (file, checksum, day, volumeIndex) => {
      const { path, secrets, settings } = await open(file)
      expect(hash('sha256', readFileSync(path))).toMatch(checksum)
      expect(secrets['server-password']).toMatch(/^63fbd62f.{56}$/)
      expect(settings).toMatchObject({ args: ['--disable=traefik'], setup: { settings: { operators } } })
      expect(settings?.volumes).toEqual(volumeIndex)
      expect(String(gunzipSync(Buffer.from(settings?.manifests[0]?.packed ?? '', 'base64')))).toContain(day)
      const { sha256 } = settings?.setup?.archives[0] ?? expect.fail('the backup lists no image')
      const name = imageName(token, { name: 'shop', sha256 })
      const image = await open(`067b2902/offsite/images/${cluster.slice(0, 16)}/${name}.backup`)
      expect(hash('sha256', readFileSync(image.path))).toBe(sha256)
    },
  )

  it('reads the cluster state that the earlier release 067b2902 stored, including its app and operator key', () => {
    const durable = STATE_FORMAT.parse(rawState(at('067b2902/node-1')))
    expect(durable).toEqual(rawState(at('067b2902/node-1')))
    expect(durable.certified?.plan).toMatchObject({ settings: { operators }, archives: [{ app: 'shop' }] })
    expect(readMarker(at('067b2902/node-1/k3s/pods.json'))).toEqual({ genesis: cluster, epoch: 1 })
  })

  it.each(['067b2902/node-1', '0.5.0/node-1'])(
    'reads the files serving-baseline.json and k3s/started.json that an older release wrote (fixture %s)',
    (node) => {
      const baseline = JSON.parse(read(`${node}/serving-baseline.json`))
      expect(baselineSchema.parse(baseline)).toEqual(baseline)
      const { lastStart: started } = readLastStartWithCa(at(`${node}/k3s`))
      expect({ version: 1, ...started }).toEqual(JSON.parse(read(`${node}/k3s/started.json`)))
    },
  )

  it('reads the remote access contexts that the earlier release 067b2902 saved', () => {
    cpSync(at('067b2902/contexts.yaml'), join(directory, 'contexts'))
    chmodSync(join(directory, 'contexts'), 0o600)
    const { current, byName: all } = readContexts(join(directory, 'contexts'))
    expect(all.get(current ?? '')).toMatchObject({
      ...{ addresses: ['10.77.0.1:7948'], shared: '10.77.0.100:7948', key: '/run/me.pem', site: SERVER },
      ...{ rendezvous: ['rendezvous.example:4002'], members: { [SERVER]: { name: 'node-1', server: true } } },
    })
  })

  it('reads an app’s Helm chart and values from a manifest that the earlier release 067b2902 wrote', () => {
    const chart = { namespace: 'shop', source: { version: '1.5.0' }, values: ['replicas: 2\n'] }
    expect(chartOfManifest('till', read('067b2902/chart.yaml'))).toMatchObject(chart)
  })

  it('reads the list of failed OS images that release 0.5.0 stored', () => {
    cpSync(at('0.5.0/node-1'), directory, { recursive: true })
    const failed = trackFailedImages(directory, { plan: () => null, status: () => expect.fail() }, () => null)
    failed.stop()
    expect(failed.known()).toEqual([{ digest: 'a'.repeat(64), reason: 'the trial boot failed' }])
  })

  it('reads the list of what a recovery could not restore, which release 0.5.0 stored', () => {
    const missing = new NotRecovered(at('0.5.0/node-1')).read()
    expect(missing).toEqual([{ what: 'the image shop', why: 'it is not off site' }])
  })

  it('reads the app history that release 0.5.0 stored, including the manifest of each app version', async () => {
    const objects: { metadata: { name: string } }[] = JSON.parse(read('0.5.0/app-history.json'))
    const request = async (_method: string, path: string): Promise<string> =>
      JSON.stringify(objects.find(({ metadata }) => metadata.name === basename(path))) ??
      Promise.reject(new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'not found', 404))
    const history = await readHistory({ request })
    expect(history).toEqual(JSON.parse(JSON.parse(await request('GET', 'muster-app-history')).data.history))
    const texts =
      history.apps[0]?.versions.map((each) => readVersionManifest({ request }, 'shop', each)) ?? []
    expect((await Promise.all(texts)).join()).toMatch(/day: monday.*day: tuesday/s)
  })
})

it.each([
  ['741021ba', 1, 6_000],
  ['level-16', 16, 45_000],
  ['ff7c959e', 16, 6_000],
])(
  'the state file of an older release (fixture "%s") is read as format version %i, with the reader key and the failover delay intact',
  (release, version, failoverAfterMs) => {
    const durable = STATE_FORMAT.parse(rawState(join(FIXTURES, release, 'node-1')))
    expect(STATE_FORMAT.versionOf?.(durable)).toBe(version)
    const settings = durable.certified && settingsOf(durable.certified.plan)
    expect(settings).toMatchObject({
      failoverAfterMs,
      operators: [],
      readers: [expect.stringMatching(/^12D3/)],
    })
    expect(settings?.k3s?.server.env).toEqual({})
  },
)
