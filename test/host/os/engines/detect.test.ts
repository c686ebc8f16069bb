import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { detectSlotKind } from '../../../../src/host/os/engines/detect.ts'
import { bootedSlot } from '../../../../src/host/os/engines/kairos/booted-slot.ts'
import { parseSigningKey } from '../../../../src/host/os/images/minisign.ts'
import type { ProgramResult, Shell } from '../../../../src/host/os/shell.ts'
import type { SlotsSettings } from '../../../../src/host/os/slot-settings.ts'
import { fetchForUpdateTool } from '../../../../src/host/os/sources/fetch-image.ts'
import { useSharedDirectory } from '../../../directories.ts'

const directory = useSharedDirectory()

const AUTO: SlotsSettings = { slots: 'auto', exec: null, talosNode: null }

function shellOf(
  files: Readonly<Record<string, string>>,
  programs: readonly string[],
  ended: Partial<ProgramResult> = {},
): Shell {
  return {
    run: async () => ({ exitCode: 0, stdout: '', stderr: '', ...ended }),
    read: async (path) => files[path] ?? null,
    writeMarker: async () => undefined,
    readMarker: async () => null,
    has: async (program) => programs.includes(program),
  }
}
const machine = (shell: Shell) => ({ shell, stateDirectory: directory, root: directory })

it('the booted slot is detected from the kernel command line of every entry in muster’s GRUB menu', async () => {
  const config = readFileSync(join(import.meta.dirname, '../../../../config/grub.cfg'), 'utf8')
  const [installed = '', live = ''] = [...config.matchAll(/set place="([^"]+)"/g)].map(
    ([, line = '']) => line,
  )
  const commandLines = [...config.matchAll(/load_image "[^"]+" (\S+) (\w+)( live)?$/gm)].map(
    ([, file = '', label = '', isLive]) =>
      (isLive === undefined ? installed : live).replaceAll('$2', file).replaceAll('$3', label),
  )
  expect(commandLines.map(bootedSlot)).toEqual(['active', 'passive', 'recovery', 'recovery'])
  for (const line of commandLines)
    expect(await detectSlotKind(machine(shellOf({ '/proc/cmdline': line }, [])), AUTO)).toBe('kairos')
})

describe('detecting the OS update mechanism', () => {
  const ostree = { '/run/ostree-booted': '' }
  it.each([
    [
      'Kairos',
      { '/etc/kairos-release': 'KAIROS_VERSION=v3', '/proc/cmdline': 'cos-img/filename=/cOS/active.img' },
      [],
      'kairos',
    ],
    [
      'Kairos with unified kernel images',
      { '/etc/kairos-release': '', '/proc/cmdline': 'rd.immucore.uki' },
      [],
      'kairos-agent',
    ],
    [
      'a non-Kairos OS that boots with muster’s GRUB configuration',
      { '/proc/cmdline': 'root=LABEL=COS_ACTIVE cos-img/filename=/cOS/active.img' },
      [],
      'kairos',
    ],
    ['a RAUC system', { '/etc/rauc/system.conf': '[system]' }, ['rauc'], 'rauc'],
    ['a machine that has the rauc program but no RAUC system configuration', {}, ['rauc'], 'none'],
    ['an rpm-ostree system', ostree, ['rpm-ostree', 'ostree'], 'rpm-ostree'],
    ['Atomic Host', ostree, ['atomic', 'ostree'], 'atomic'],
    ['a plain OSTree system', ostree, ['ostree'], 'ostree'],
    ['a machine that has ostree installed but did not boot from it', {}, ['ostree', 'rpm-ostree'], 'none'],
    ['Flatcar', {}, ['flatcar-update', 'cgpt'], 'flatcar'],
    ['MicroOS', {}, ['transactional-update', 'snapper'], 'transactional-update'],
    ['Ubuntu Core', { '/proc/cmdline': 'snapd_recovery_mode=run console=ttyS0' }, ['snap'], 'snap'],
    ['a classic Ubuntu with snaps', { '/proc/cmdline': 'root=UUID=1' }, ['snap'], 'none'],
    ['k3OS', { '/etc/os-release': 'ID=k3os' }, ['k3os'], 'k3os'],
    ['RancherOS', {}, ['ros'], 'ros'],
    ['Debian', { '/proc/cmdline': 'root=UUID=1' }, ['apt-get'], 'none'],
  ] as const)('returns "$3" for %s', async (_, files, programs, kind) => {
    expect(await detectSlotKind(machine(shellOf(files, programs)), AUTO)).toBe(kind)
  })

  it('prefers bootc to rpm-ostree if both are installed, unless the OS has layered packages or was not booted from a bootc image', async () => {
    const programs = ['bootc', 'rpm-ostree']
    const by = (stdout: string) => detectSlotKind(machine(shellOf(ostree, programs, { stdout })), AUTO)
    const booted = (entry: unknown) => by(JSON.stringify({ status: { staged: null, booted: entry } }))
    const image = { image: { image: 'quay.io/os', transport: 'registry' }, imageDigest: 'sha256:a' }
    expect(await booted({ image, incompatible: false })).toBe('bootc')
    expect(await booted({ image, incompatible: true })).toBe('rpm-ostree')
    expect(await booted({ image: null, cachedUpdate: null, incompatible: false })).toBe('rpm-ostree')
    expect(await booted(null)).toBe('rpm-ostree')
    expect(await by('no JSON')).toBe('rpm-ostree')
    // A bootc machine with composefs storage has no /run/ostree-booted.
    const stdout = JSON.stringify({ status: { booted: { image, incompatible: false } } })
    expect(await detectSlotKind(machine(shellOf({}, programs, { stdout })), AUTO)).toBe('bootc')
  })

  it('keeps the tool that installed the new image (bootc or rpm-ostree) while a trial boot is in progress', async () => {
    const [commit, image] = ['c'.repeat(64), 'd'.repeat(64)]
    const entry = { image: { image: {}, imageDigest: `sha256:${image}` } }
    const stdout = JSON.stringify({
      status: { staged: null, booted: entry, rollback: null },
      deployments: [{ checksum: commit, booted: true }],
    })
    const shell = shellOf(ostree, ['bootc', 'rpm-ostree'], { stdout })
    const armed = (slot: string) => {
      const trial = { attempt: 1, digest: 'v2', slot, own: slot, from: null, bootId: 'b', isSet: true }
      const record = { version: 1, known: [], staged: null, armed: trial, ended: null, leaving: null }
      writeFileSync(join(directory, 'slots.json'), JSON.stringify(record))
      return detectSlotKind(machine(shell), AUTO)
    }
    try {
      expect(await armed(commit)).toBe('rpm-ostree')
      expect(await armed(image)).toBe('bootc')
    } finally {
      rmSync(join(directory, 'slots.json'))
    }
  })

  it('returns the mechanism that the configuration names, even if the machine has a different one', async () => {
    const shell = shellOf({ '/etc/kairos-release': '' }, ['rauc'])
    expect(await detectSlotKind(machine(shell), { ...AUTO, slots: 'rauc' })).toBe('rauc')
    expect(await detectSlotKind(machine(shell), { ...AUTO, slots: 'none' })).toBe('none')
    expect(await detectSlotKind(machine(shell), { ...AUTO, exec: '/opt/slots' })).toBe('exec')
  })

  it('determines the form in which the update tool gets an OS image: bootc gets a container reference, and RAUC gets a downloaded file', async () => {
    const digest = 'a'.repeat(64)
    const target = (source: string | null) => ({
      version: 'v2',
      images: [{ arch: null, digest, size: 5, source, signature: null }],
    })
    const options = {
      directory,
      env: {},
      keys: [],
      signal: new AbortController().signal,
      ensure: async () => '/images/file',
    }
    const common = { digest, version: 'v2', size: 5 }
    const ref = `quay.io/os@sha256:${digest}`
    const container = target(`docker://${ref}`)
    expect(await fetchForUpdateTool(container, 'bootc', options)).toEqual({ ...common, path: null, ref })
    const file = { ...common, path: '/images/file', ref: null }
    expect(await fetchForUpdateTool(target('https://images.test/v2.raucb'), 'rauc', options)).toEqual(file)
    expect(await fetchForUpdateTool(target(null), 'rauc', options)).toEqual(file)
    const key = parseSigningKey('RWSNFKFKgT/3O9B9V+lUJ4VJAG/kGw5rZkVBrYBdsLrYiae12B8v+qHl')
    const signed = { ...options, keys: key === null ? [] : [key] }
    for (const source of [`docker://${ref}`, null]) {
      await expect(fetchForUpdateTool(target(source), 'rauc', signed)).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_SIGNATURE',
      })
    }
  })
})
