/**
 * Runs `muster image build` from this checkout, and boots the image with Secure Boot and Microsoft's keys. To save
 * time, the image is for virtual machines and has no Kubernetes. built-whole.test.ts builds the full image.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, describe, expect, it, onTestFailed } from 'vitest'
import {
  BUNDLED,
  type BuiltDisk,
  buildDisk,
  SOURCES,
  systemOf,
  textIn,
  writeCloudConfig,
} from '../../lab/boot/built-disk.ts'
import { Rack } from '../../lab/boot/rack.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { errorLine } from '../../src/config/config-error.ts'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { judge } from '../../src/config/machine/judges.ts'
import { hasName } from '../../src/host/os/images/debugfs.ts'
import { HEAD } from '../config/machine/examples.ts'
import { JUDGED } from './judged-files.ts'

const SLOW_MS = 3_600_000

let directory: string
let built: BuiltDisk
let rack: Rack

beforeAll(async () => {
  directory = mkdtempSync('/var/tmp/muster-built-')
  const person = new RemoteOperator(SOURCES, directory)
  built = await buildDisk(person, await writeCloudConfig(person, directory, { image: { virtual: true } }))
}, SLOW_MS)
afterAll(async () => {
  await rack?.[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true, force: true })
})

it('the image contains no settings of the build host and no machine identity', async () => {
  const system = await systemOf(built)
  const paths = [
    ...['hostname', 'resolv.conf', '.resolv.conf.systemd-resolved.bak'],
    ...['ssh/ssh_host_ed25519_key', 'iscsi/initiatorname.iscsi'],
  ]
  for (const path of paths) expect(await hasName(system, `/etc/${path}`), path).toBe(false)
  expect(await textIn(system, '/etc/machine-id')).toBe('')
})

describe('its netplan and cloud-init', () => {
  const root = () => join(directory, 'root')
  beforeAll(async () => {
    mkdirSync(root())
    await execa('mount', ['-o', 'loop,ro', await systemOf(built), root()])
    return () => execa('umount', ['--lazy', root()])
  }, SLOW_MS)

  it.each(JUDGED)('validate %j', async (text, fault) => {
    const file = join(directory, 'judged.yaml')
    writeFileSync(file, HEAD + text)
    const { review, machineErrors } = readDiskConfig(file, true, {})
    const { faults, warnings } = await judge(review, root())
    expect([...machineErrors, ...warnings]).toEqual([])
    expect(faults.map(errorLine)).toEqual(fault === null ? [] : [expect.stringMatching(fault)])
    expect(JSON.stringify(faults)).not.toContain('s3cret')
  })
})

it(
  'a machine boots with Secure Boot, forms a cluster, and accepts the generated operator key',
  async () => {
    const hardware = { memoryMiB: 1_024, diskGiB: 12, firmware: 'Secure Boot' } as const
    rack = await Rack.of(directory, built.file, new RemoteOperator(BUNDLED, directory), {
      ...hardware,
      machines: 1,
      registryPort: null,
    })
    onTestFailed(() => void process.stderr.write(rack.screens))
    await rack.powerOn()
    const { nodes } = await rack.ready()
    expect(built.system.version).toMatch(/^20\d\d\.\d\d\.\d\d-\d{4}$/)
    expect(nodes).toMatchObject([{ role: 'server', os: { slot: 'active', version: built.system.version } }])
    expect(rack.consoles[0]).toContain('Secure boot enabled')
    expect(rack.consoles[0]).not.toMatch(/FAILED|ordering cycle/)
  },
  SLOW_MS,
)
