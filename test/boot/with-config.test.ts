/** Tests `muster upgrade --with-config` on QEMU machines. Within a suite, each test depends on the previous one. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { BUNDLED, SOURCES } from '../../lab/boot/built-disk.ts'
import { Rack } from '../../lab/boot/rack.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { LEVEL_15_RELEASE, release } from '../../lab/machines/released.ts'
import { SSH_KEY } from '../config/machine/examples.ts'

const SLOW_MS = 2 * 3_600_000
const ARCHIVE = 'var/lib/rancher/k3s/agent/images/till.tar'
const account = (name: string) => ({ name, ssh_authorized_keys: [SSH_KEY] })
const NEXT = {
  users: [account('anna')],
  timezone: 'Asia/Tokyo',
  write_files: [{ path: '/etc/till', content: 'open' }],
  network: {
    ethernets: { lan: { match: { name: 'e*' }, dhcp4: true, nameservers: { search: ['shop.test'] } } },
  },
}
const IS_NEXT = `test -s /etc/authorized-keys/anna && ! id bob && ! grep -w bob /oem/90_custom.yaml && date | grep JST &&
  grep open /etc/till && grep shop.test /run/systemd/resolve/resolv.conf && grep -x next /${ARCHIVE}`
const UPGRADE = ['--with-config', '--accept-downtime', '--yes']

const cleanup = new AsyncDisposableStack()
let directory: string
let operator: RemoteOperator
let rack: Rack
let pair: Site

interface Site {
  readonly folder: string
  readonly machines: number
  readonly settings: string
}

async function siteOf(machines: number): Promise<Site> {
  const folder = mkdtempSync(join(directory, 'site-'))
  return { folder, machines, settings: await new RemoteOperator(SOURCES, folder).settings(machines) }
}

const disk = (name: string): string => join(directory, `${name}.img`)

async function build(
  { folder, machines, settings }: Site,
  name: string,
  keys: object,
  muster: readonly [string, ...string[]] = SOURCES,
): Promise<void> {
  const [file, archive] = [join(folder, 'machines.yaml'), join(folder, 'files', ARCHIVE)]
  mkdirSync(dirname(archive), { recursive: true })
  writeFileSync(archive, name)
  const text = stringify({ ...keys, image: { virtual: true, files: 'files' } })
  writeFileSync(file, `#cloud-config\nmuster: ${settings}\n${text}`, { mode: 0o600 })
  const options = ['--output', disk(name), ...(machines === 1 ? ['--one-machine'] : [])]
  await new RemoteOperator(muster, folder).muster('image', 'build', file, ...options)
}

/** @returns a function that stops the machines */
async function start({ folder, machines }: Site, name: string): Promise<() => Promise<void>> {
  operator = new RemoteOperator(BUNDLED, folder)
  const hardware = { firmware: 'UEFI', memoryMiB: 1_024, diskGiB: 16, hasBasicCpu: true } as const
  rack = await Rack.of(folder, disk(name), operator, { ...hardware, machines, registryPort: null })
  await rack.powerOn()
  return () => rack[Symbol.asyncDispose]()
}

async function done(...command: readonly string[]): Promise<void> {
  await rack.ready()
  expect(await operator.rollOut(...command)).toMatchObject({ state: 'done', reason: null })
}
const ON_ALL = ['run', '--all', '--accept-downtime', '--', 'sh', '-xc']
const holdsOnAll = (script: string) => done(...ON_ALL, script)

beforeAll(async () => {
  directory = mkdtempSync('/var/tmp/muster-with-config-')
  cleanup.defer(() => rmSync(directory, { recursive: true, force: true }))
  pair = await siteOf(2)
  await build(pair, 'next', NEXT)
}, SLOW_MS)
beforeEach(({ onTestFailed }) => onTestFailed(() => void process.stderr.write(rack.screens)))
afterAll(() => cleanup.disposeAsync())

describe('a machine upgraded from muster 0.2.0 with `upgrade --with-config`', { timeout: SLOW_MS }, () => {
  beforeAll(async () => {
    const [site, released] = [await siteOf(1), await release(LEVEL_15_RELEASE)]
    cleanup.defer(() => rmSync(released.directory, { recursive: true }))
    await build(site, 'installed', { users: [account('anna'), account('bob')] }, [
      released.program.argv[0],
      join(released.directory, 'source/src/main.ts'),
    ])
    const stop = await start(site, 'installed')
    await operator.useOlderCli(cleanup)
    return stop
  }, SLOW_MS)

  it('applies the new cloud-config’s accounts, time zone, files and network settings, and removes an account that is no longer listed', async () => {
    await done('upgrade', disk('next'), ...UPGRADE, '--health-deadline', '2h')
    await holdsOnAll(
      `${IS_NEXT} && muster config check >/tmp/said && cat /tmp/said && ! grep 'not checked' /tmp/said`,
    )
  })

  it('returns to muster 0.2.0 and the previous cloud-config after `muster rollout rollback`', async () => {
    await done('rollout', 'rollback', '--accept-downtime')
    await holdsOnAll(
      'muster --version | grep 0.2.0 && test -s /etc/authorized-keys/bob && test ! -e /etc/till',
    )
  })
})

describe('`muster upgrade --with-config` on a two-machine cluster', { timeout: SLOW_MS }, () => {
  beforeAll(async () => {
    const network = { ethernets: { lan: { match: { name: 'e*' }, 'link-local': [], 'accept-ra': false } } }
    await build(pair, 'offline', { ...NEXT, network })
    return await start(pair, 'next')
  }, SLOW_MS)

  it('lists the cloud-config changes and uploads only the changed parts of the OS image if run with --dry-run', async () => {
    await rack.ready()
    const { stdout, stderr } = await operator.run([
      '--cluster',
      'lab',
      'upgrade',
      disk('offline'),
      ...UPGRADE,
      '--dry-run',
      '--json',
    ])
    process.stderr.write(`${stderr}\n`)
    expect(JSON.parse(stdout).config).toMatchObject([
      { isKnown: true, changes: ['changes network.ethernets.lan'] },
    ])
    expect(Number(/sent (\d+) MiB of changes .*\(100 %\)/.exec(stderr)?.[1])).toBeLessThan(50)
  })

  it('halts the rollout and keeps the previous configuration if the new network settings disconnect a machine', async () => {
    const rollout = await operator.rollOut('upgrade', disk('offline'), ...UPGRADE, '--health-deadline', '5m')
    expect(rollout).toMatchObject({
      state: 'halted',
      reason: expect.stringContaining('reaches no other machine'),
    })
    await operator.runCommand('rollout', 'abort')
    await operator.runCommand(...ON_ALL, IS_NEXT)
    // Poll the history for the command's result, because the status still shows the aborted OS rollout.
    await expect
      .poll(() => operator.runCommand('history'), { timeout: 600_000, interval: 20_000 })
      .toContain('has run the command on every machine')
  })
})
