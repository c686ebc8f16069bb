import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type ImageOrigin, parseImageOrigin } from '../../../../src/core/plan/os.ts'
import { osReleaseSchema } from '../../../../src/core/plan/os-schema.ts'
import { pinBranch } from '../../../../src/host/os/engines/ostree.ts'
import type { SlotKind } from '../../../../src/host/os/slot-settings.ts'
import { fetchForUpdateTool } from '../../../../src/host/os/sources/fetch-image.ts'
import { type OfferOptions, offerImage } from '../../../../src/host/os/sources/image-offer.ts'
import { checkNativeReference } from '../../../../src/host/os/sources/native-reference.ts'
import { BootcFake, OstreeFake, RpmOstreeFake } from '../engines/deployments.ts'
import type { FakeOs } from '../engines/fake.ts'
import { KairosAgentFake, RosFake, SnapFake, TalosFake } from '../engines/fakes.ts'
import { FlatcarFake } from '../engines/flatcar-fake.ts'
import { K3osFake } from '../engines/k3os-fake.ts'
import { SnapperFake } from '../engines/snapper-fake.ts'
import { newSigner } from '../images/signer.ts'
import { noConversions } from './no-peers.ts'

const offer = (source: string, kind: SlotKind, more: Partial<OfferOptions> = {}) =>
  offerImage(
    { source, architectures: [], signature: null },
    {
      ...{ kind, directory: '/nowhere', keys: [], registries: new Map(), env: {} },
      conversions: noConversions(),
      content: { adoptLocal: () => Promise.reject(new Error('no file was made')) },
      signal: new AbortController().signal,
      ...more,
    },
  )

const fetching = {
  ...{ directory: '/nowhere', env: {}, keys: [], signal: new AbortController().signal, arch: 'x64' },
  ensure: () => Promise.reject(new Error('no file is fetched')),
}

const SUM = 'a'.repeat(64)
const COMMIT = Buffer.from('v2').toString('hex').padEnd(64, '0')

describe('OS upgrade sources:', () => {
  it.each<[SlotKind, string, () => FakeOs, string]>([
    ['ostree', 'ref:debian:v2', () => new OstreeFake(), 'ostree pull debian v2'],
    ['rpm-ostree', 'ref:fedora:v2', () => new RpmOstreeFake(), 'rpm-ostree rebase --bypass-driver fedora:v2'],
    ['rpm-ostree', 'ref:41.2', () => new RpmOstreeFake(), 'rpm-ostree deploy --bypass-driver 41.2'],
    ['atomic', 'ref:v2', () => new RpmOstreeFake(['atomic', 'host']), 'atomic host deploy v2'],
    [
      'flatcar',
      'ref:4081.2.0',
      () => new FlatcarFake(),
      'flatcar-update --to-version 4081.2.0 --disable-afterwards',
    ],
    [
      'transactional-update',
      'ref:dup',
      () => new SnapperFake(),
      'transactional-update --non-interactive dup',
    ],
    ['snap', 'ref:pc-kernel=2', () => new SnapFake(true), 'snap refresh --revision=2 pc-kernel'],
    [
      'k3os',
      'ref:v0.21.5-k3s2r1',
      () => new K3osFake(),
      'k3s ctr images pull docker.io/rancher/k3os:v0.21.5-k3s2r1',
    ],
  ])(
    'the "%s" backend installs the source "%s" by running the OS’s own update command',
    async (kind, source, make, command) => {
      const machine = make()
      const target = osReleaseSchema.parse(await offer(source, kind))
      const engine = await machine.engine()
      await engine.stage(await fetchForUpdateTool(target, kind, fetching))
      await engine.arm({ attempt: 1, digest: target.images[0]?.digest ?? '' })
      expect(machine.called).toContain(command)
      await machine.boot()
      const { booted } = await (await machine.engine()).status()
      expect(booted.digest).toBe(target.images[0]?.digest)
      await machine.remove()
    },
  )

  const pinned = `r.test/os@sha256:${SUM}`
  it.each<[SlotKind, () => FakeOs, string]>([
    ['bootc', () => new BootcFake(), `bootc switch --retain ${pinned}`],
    [
      'rpm-ostree',
      () => new RpmOstreeFake(),
      `rpm-ostree rebase --bypass-driver ostree-unverified-registry:${pinned}`,
    ],
    [
      'transactional-update',
      () => new SnapperFake(),
      `transactional-update --non-interactive apply-oci --image ${pinned}`,
    ],
    ['kairos-agent', () => new KairosAgentFake(), `kairos-agent upgrade --source oci:${pinned}`],
    ['talos', () => new TalosFake(), `r.test/os:v2@sha256:${SUM} --no-reboot`],
    ['ros', () => new RosFake(), `ros os upgrade --image r.test/os:v2@sha256:${SUM}`],
  ])(
    'the "%s" backend gives the OS’s update tool a container image reference that is pinned to a digest',
    async (kind, make, command) => {
      const machine = make()
      const image = { digest: SUM, arch: 'amd64', size: null, signature: null }
      // offerImage pins docker://r.test/os:v2 to a digest in this form (see image-offer.extended.test.ts).
      const source = `docker://r.test/os:v2@sha256:${SUM}`
      const target = { version: 'v2', images: [{ ...image, source }] }
      await (await machine.engine()).stage(await fetchForUpdateTool(target, kind, fetching))
      expect(machine.called.join('\n')).toContain(command)
      await machine.remove()
    },
  )
})

it('an OS upgrade to an OSTree branch installs the commit that was current when the upgrade was requested, even if the branch moves later', async () => {
  const machine = new OstreeFake()
  const pin = (reference: string) => pinBranch(machine.shell, reference)
  const target = osReleaseSchema.parse(await offer('ref:debian:v2', 'ostree', { pin }))
  expect(target.images).toMatchObject([{ digest: COMMIT, source: `ref:debian:v2@${COMMIT}` }])
  machine.moved = 'v3'
  const engine = await machine.engine()
  await engine.stage(await fetchForUpdateTool(target, 'ostree', fetching))
  await engine.arm({ attempt: 1, digest: COMMIT })
  expect(await machine.boot()).toBe('v2')
  expect(await pin(`debian:v2@${COMMIT}`)).toBe(`debian:v2@${COMMIT}`)
  await machine.remove()
})

it.each([
  ['another rpm-ostree branch', 'fedora:next', 'rebase --bypass-driver fedora:next'],
  ['the rpm-ostree branch that the machine follows', 'fedora:stable', 'deploy --bypass-driver'],
])('an OS upgrade to %s installs the pinned commit', async (_, branch, command) => {
  const machine = new RpmOstreeFake()
  const pin = async (reference: string) => `${reference}@${COMMIT}`
  const target = osReleaseSchema.parse(await offer(`ref:${branch}`, 'rpm-ostree', { pin }))
  expect(target.images).toMatchObject([{ digest: COMMIT, source: `ref:${branch}` }])
  const engine = await machine.engine()
  await engine.stage(await fetchForUpdateTool(target, 'rpm-ostree', fetching))
  expect(machine.called).toContain(`rpm-ostree ${command} ${COMMIT}`)
  await engine.arm({ attempt: 1, digest: COMMIT })
  expect(await machine.boot()).toBe('v2')
  await machine.remove()
})

it('two MicroOS machines report different package index hashes if the repositories changed between the two machines’ upgrades', async () => {
  const target = osReleaseSchema.parse(await offer('ref:dup', 'transactional-update'))
  const originOn = async (index: string, changes: Partial<SnapperFake> = {}): Promise<ImageOrigin | null> => {
    const machine = Object.assign(new SnapperFake(), changes)
    machine.offer(index)
    const engine = await machine.engine()
    await engine.stage(await fetchForUpdateTool(target, 'transactional-update', fetching))
    await engine.arm({ attempt: 1, digest: target.images[0]?.digest ?? '' })
    await machine.boot()
    const { booted } = await (await machine.engine()).status()
    await machine.remove()
    return parseImageOrigin(target, booted.version)
  }
  const first = await originOn('monday')
  expect(first).toMatchObject({ contentFingerprint: expect.stringMatching(/^[0-9a-f]{12}$/) })
  expect(await originOn('monday')).toEqual(first)
  expect(await originOn('monday', { own: 'dir:///srv/own' })).toEqual(first)
  const later = await originOn('tuesday')
  expect(later?.repositories).toBe(first?.repositories)
  expect(later?.contentFingerprint).not.toBe(first?.contentFingerprint)
  for (const other of [{ arch: 'arm64' }, { own: 'https://r.test/more' }])
    expect((await originOn('monday', other))?.repositories).not.toBe(first?.repositories)
})

describe('a `ref:` upgrade source, which names a version for the OS’s own update tool,', () => {
  it('gets a timestamped image ID for a moving target such as a branch, but not for a fixed version', async () => {
    const imageIdOf = async (source: string, kind: SlotKind) => (await offer(source, kind)).images[0]?.digest
    expect(await imageIdOf('ref:pc-kernel=2', 'snap')).toBe('pc-kernel=2')
    expect(await imageIdOf(`ref:debian:stable@${COMMIT}`, 'ostree')).toBe(COMMIT)
    expect(await imageIdOf('ref:dup', 'transactional-update')).toMatch(/^dup \d{4}-\d\d-\d\dT/)
    expect(await imageIdOf('ref:debian:stable', 'ostree')).toMatch(/^debian:stable \d{4}/)
  })

  it.each<[SlotKind, string, string, RegExp]>([
    ['rauc', 'ref:dup', 'MUSTER_E_SLOT_SOURCE', /\(rauc\) does not support ref:/],
    ['none', 'ref:dup', 'MUSTER_E_SLOT_SOURCE', /\(none\) does not support ref:/],
    ['snap', 'ref:dup', 'MUSTER_E_SLOT_SOURCE', /snap does not support ref:dup/],
    ['ostree', `ref:a:${'b'.repeat(200)}`, 'MUSTER_E_SLOT_SOURCE', /ostree does not support ref:/],
  ])(
    'is rejected with a "does not support" error if the configured backend, "%s", cannot install that source',
    async (kind, source, code, message) => {
      await expect(offer(source, kind)).rejects.toMatchObject({
        code,
        message: expect.stringMatching(message),
      })
    },
  )

  it('is rejected if the configuration requires signed OS images', async () => {
    const offering = offer('ref:dup', 'transactional-update', { keys: [newSigner().key] })
    await expect(offering).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_SIGNATURE' })
  })

  it('is rejected if it could inject an option or an extra argument into the tool’s command line', async () => {
    const kinds: SlotKind[] = [
      'ostree',
      'rpm-ostree',
      'flatcar',
      'transactional-update',
      'snap',
      'k3os',
      'exec',
    ]
    const characters = fc.constantFrom('-', ' ', '\n', 'a', 'v', '1', '.', '=', ':', '/', '@')
    await fc.assert(
      fc.property(
        fc.constantFrom(...kinds),
        fc.string({ unit: characters, maxLength: 12 }),
        (kind, reference) => {
          let accepted: string
          try {
            accepted = checkNativeReference(kind, reference)
          } catch {
            return
          }
          expect(accepted).toMatch(/^[^-\s]\S*$/)
          expect(accepted).not.toMatch(/:-/)
        },
      ),
    )
  })
})
