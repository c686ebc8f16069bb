import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { encodeToken, makeToken, pinToken, type Token } from '../../../src/core/base/token.ts'
import { RESET_ID_UNKNOWN } from '../../../src/core/membership/factory-reset.ts'
import {
  type FactoryReset,
  type FactoryResetOptions,
  startFactoryReset,
} from '../../../src/features/factory-reset/factory-reset.ts'
import { systemShell } from '../../../src/host/os/shell.ts'
import { rejoinToken } from '../../../src/host/state/rejoin.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { readyStatus } from '../../host/api/fixtures.ts'

const MARK = '0badcafe'
const CLUSTER = 'c'.repeat(64)
const newToken = (): Token => makeToken(randomBytes(32), 1, 'shop', null)
const [CONFIGURED, ROTATED] = [newToken(), newToken()]
const MUSTER_IMAGE = [
  'run/cos/active_mode',
  'etc/initramfs-tools/scripts/reset',
  'dev/disk/by-partlabel/persistent',
]
const KAIROS = ['run/cos/active_mode', 'etc/kairos-release']

let root: string
let removedWith: string | null
let done: string[]
let part: FactoryReset | null

const stateDirectory = (): string => join(root, 'usr/local/muster')
const inOem = (): string[] => readdirSync(join(root, 'oem')).sort()

beforeEach(() => {
  root = testDirectory()
  for (const path of [stateDirectory(), join(root, 'oem')]) mkdirSync(path, { recursive: true })
  removedWith = null
  done = []
  part = null
})
afterEach(() => part?.stop())

async function start(
  files: readonly string[],
  bootId = 'first boot',
  changes: Partial<FactoryResetOptions> = {},
): Promise<FactoryReset> {
  await part?.stop()
  for (const file of files) {
    putFile(join(root, file), '')
  }
  part = startFactoryReset({
    root,
    stateDirectory: stateDirectory(),
    shell: {
      ...systemShell({ env: {}, markerDirectory: root }),
      run: async (program, args) => {
        done.push([program, ...args].join(' '))
        return { exitCode: 0, stdout: '', stderr: '' }
      },
    },
    bootId,
    status: () => ({ ...readyStatus(), act: null, turns: [] }),
    resetMark: () => removedWith,
    configuredToken: CONFIGURED,
    // A removed server no longer knows the cluster's secrets.
    cluster: () => (removedWith === null ? { id: CLUSTER, token: ROTATED } : null),
    reboot: async () => void done.push('reboot'),
    log: () => undefined,
    ...changes,
  })
  return part
}

async function runReset(files: readonly string[]): Promise<void> {
  const reset = await start(files)
  await reset.prepare(MARK)
  removedWith = MARK
  await reset.reconcileOnce()
  await reset.reconcileOnce()
}

async function tokenOfNewMachine(configured = CONFIGURED): Promise<string | null> {
  const token = await rejoinToken(configured, { root, stateDirectory: stateDirectory(), isNew: true })
  return token && encodeToken(token)
}

describe('a machine with a pending factory reset', () => {
  it.each([
    ['mentions no factory reset', null],
    ['no longer includes the reason', RESET_ID_UNKNOWN],
    ['refers to a different factory reset', '12345678'],
  ] as const)('erases nothing if the cluster’s record of the machine’s removal %s', async (_, why) => {
    const reset = await start(MUSTER_IMAGE)
    await reset.prepare(MARK)
    removedWith = why
    await reset.reconcileOnce()
    expect([done, inOem()]).toEqual([[], ['muster-cluster']])
  })

  it('reports reset.failed if the machine has been removed but the cluster no longer records why', async () => {
    const reset = await start(MUSTER_IMAGE)
    await reset.prepare(MARK)
    removedWith = RESET_ID_UNKNOWN
    await reset.reconcileOnce()
    expect(reset.problems()).toMatchObject([{ code: 'reset.failed' }])
  })

  it('schedules its erasure and reboots once it is removed from the cluster, even after a daemon restart', async () => {
    await (await start(MUSTER_IMAGE)).prepare(MARK)
    removedWith = MARK
    await (await start([], 'second boot')).reconcileOnce()
    expect([done, inOem()]).toEqual([['reboot'], ['factory-reset', 'muster-cluster', 'muster-rejoin']])
  })

  it('reports reset.failed, and does not reboot again, if its data is still there after the reboot for the reset', async () => {
    await runReset(MUSTER_IMAGE)
    const reset = await start([], 'second boot')
    await reset.reconcileOnce()
    expect([done, inOem()]).toEqual([['reboot'], ['muster-cluster']])
    expect(reset.problems()).toMatchObject([{ code: 'reset.failed' }])
  })

  it('reports reset.failed while its reboot fails, and tries again', async () => {
    const reboot = vi.fn(() => Promise.reject<void>(new Error('systemd is busy')))
    const reset = await start(MUSTER_IMAGE, 'first boot', { reboot })
    await reset.prepare(MARK)
    removedWith = MARK
    await reset.reconcileOnce()
    expect(reset.problems()).toMatchObject([{ message: expect.stringContaining('systemd is busy') }])

    reboot.mockImplementation(async () => void done.push('reboot'))
    await reset.reconcileOnce()
    expect([done, reset.problems()]).toEqual([['reboot'], []])
    expect(inOem()).toContain('factory-reset')
  })

  it('does not reboot if Kairos cannot select its reset entry', async () => {
    const run = async () => ({ exitCode: 1, stdout: '', stderr: 'no such entry' })
    const reset = await start(KAIROS, 'first boot', {
      shell: { ...systemShell({ env: {}, markerDirectory: root }), run },
    })
    await reset.prepare(MARK)
    removedWith = MARK
    await reset.reconcileOnce()
    expect([done, reset.problems()]).toMatchObject([
      [],
      [{ message: expect.stringContaining('no such entry') }],
    ])
  })

  it('reboots into the `statereset` boot entry if its OS is Kairos', async () => {
    await runReset(KAIROS)
    expect(done).toEqual(['kairos-agent bootentry --select statereset', 'reboot'])
    expect(inOem()).toEqual(['95_muster_reset.yaml', 'muster-cluster', 'muster-rejoin'])
    rmSync(join(stateDirectory(), 'factory-reset'))
    expect(await tokenOfNewMachine()).not.toBeNull()
    await (await start([], 'second boot')).reconcileOnce()
    expect(inOem()).toEqual(['muster-cluster'])
  })

  it('saves the current network token as a pinned token, so that the machine can rejoin the same cluster', async () => {
    await runReset(MUSTER_IMAGE)
    expect(await rejoinToken(CONFIGURED, { root, stateDirectory: stateDirectory(), isNew: false })).toBeNull()
    for (const _ of ['first start', 'second start'])
      expect(await tokenOfNewMachine()).toBe(encodeToken(pinToken(ROTATED, CLUSTER)))
    expect(await tokenOfNewMachine(newToken())).toBeNull()
  })
})

it.each([
  ['a package-based Linux distribution', [], /no factory reset.*deletes nothing/],
  ['an OS image from muster 0.1', ['run/cos/active_mode'], /upgrade the machine/],
  ['an image without a "persistent" partition', MUSTER_IMAGE.slice(0, 2), /no partition named/],
  ['the recovery system', [...MUSTER_IMAGE, 'run/cos/recovery_mode'], /boot menu/],
  [
    'Kairos on a disk built by muster 0.1',
    [...KAIROS, 'run/initramfs/cos-state/grub.cfg'],
    /reinstall the machine/,
  ],
])(
  'muster refuses a factory reset, and suggests an alternative, if the machine runs %s',
  async (_, files, expected) => {
    const refusal = await (await start(files))
      .prepare(MARK)
      .catch(({ message, hint }) => `${message}: ${hint}`)
    expect(refusal).toMatch(expected)
    expect(existsSync(join(stateDirectory(), 'factory-reset'))).toBe(false)
  },
)

describe('a machine stores no request for a factory reset', () => {
  const isStored = (): boolean => existsSync(join(stateDirectory(), 'factory-reset'))

  it('in a dry run', async () => {
    expect(await (await start(MUSTER_IMAGE)).prepare(null)).toBe('muster')
    expect(isStored()).toBe(false)
  })

  it('if the reset would erase its cloud-config', async () => {
    rmSync(join(root, 'oem'), { recursive: true })
    await expect((await start(MUSTER_IMAGE)).prepare(MARK)).rejects.toThrow('no /oem partition')
    expect(isStored()).toBe(false)
  })

  it('if its identity is on a file system that the reset does not erase', async () => {
    rmSync(stateDirectory(), { recursive: true })
    symlinkSync('/proc', stateDirectory())
    await expect((await start(MUSTER_IMAGE)).prepare(MARK)).rejects.toThrow('which a reset does not erase')
  })

  it('while it holds a disruption lock', async () => {
    const { self } = readyStatus()
    const status = () => ({ self, act: { node: self.name } as never, turns: [] })
    await expect((await start(MUSTER_IMAGE, 'first boot', { status })).prepare(MARK)).rejects.toThrow(
      'disruption lock',
    )
    expect(isStored()).toBe(false)
  })
})

it('a machine without a pending factory reset cancels an erase that is scheduled for its next boot', async () => {
  await (await start([...MUSTER_IMAGE, 'oem/factory-reset', 'oem/muster-rejoin'])).reconcileOnce()
  expect([done, inOem()]).toEqual([[], ['muster-cluster']])
})
