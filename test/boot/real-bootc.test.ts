/**
 * Tests upgrades, a rollback and a rejected image with the real bootc and OSTree. BOOTC_ROOT is a directory with the
 * files of a bootc image that uses DHCP and has GRUB 2.14 or later for BIOS. The machine can reach only the test's
 * registry.
 */
import { constants, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { makeBootcDisk } from '../../lab/boot/bootc-disk.ts'
import { ConsoleListener } from '../../lab/boot/console-listener.ts'
import { type Lan, REGISTRY, startLan } from '../../lab/boot/lan.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { membersIn } from '../../lab/boot/rack.ts'
import { addSerialShell, SerialShell } from '../../lab/boot/serial-shell.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { tokenFor } from '../config/config-files.ts'
import { putFile, useSharedDirectory } from '../directories.ts'
import {
  type BuiltContainer,
  containerOf,
  digestOf,
  indexOf,
  publish,
  type Registry,
  startRegistry,
  tarOf,
  writeLayout,
} from '../host/os/images/containers.ts'
import { leaveOut } from '../left-out.ts'

const EXAMPLE = join(import.meta.dirname, '../../config/one-machine.yaml')
const SLOW_MS = 3_600_000
/** The path at which skopeo expects the registry's CA certificate. */
const CA_FILE = `/etc/containers/certs.d/${REGISTRY}/ca.crt`
const SERVICE_LINK = 'usr/lib/systemd/system/multi-user.target.wants/muster.service'
/** The guest's clock counts instructions, so that none of its timeouts depends on this computer's load. */
const INSTRUCTION_CLOCK = ['-icount', 'shift=1']
const FLAGS = '--accept-downtime --yes'

const base = fileIn(process.env, 'BOOTC_ROOT', constants.R_OK)
if (base === null) leaveOut('a machine with the real bootc', 'BOOTC_ROOT')
else describe('muster on a bootc machine', { timeout: SLOW_MS }, () => runScenario(base))

const put = (tree: string, path: string, text: string, mode = 0o644): string =>
  putFile(join(tree, path), text, mode)

/** Builds the container layer that installs and configures muster, and sends the journal to the serial console. */
async function musterLayer(tree: string, { caFile }: Registry): Promise<Buffer> {
  const { tarball } = await buildMuster()
  put(tree, CA_FILE, readFileSync(caFile, 'utf8'))
  const own = `  distribution: {kind: none}\n  os: {registries: [{host: ${REGISTRY}, ca_file: ${CA_FILE}}]}\n`
  put(
    tree,
    'etc/muster/muster.yaml',
    readFileSync(EXAMPLE, 'utf8').replaceAll('muster1…', tokenFor(1)) + own,
    0o600,
  )
  put(tree, 'usr/lib/systemd/journald.conf.d/serial.conf', '[Journal]\nForwardToConsole=yes\n')
  await execa('tar', ['-xzf', tarball, '-C', join(tree, 'usr'), '--strip-components=1'])
  addSerialShell(tree)
  return tarOf(tree)
}

function ownLayer(tree: string, version: string): Buffer {
  put(tree, 'usr/share/shop/version', version)
  if (version !== 'idle') {
    mkdirSync(dirname(join(tree, SERVICE_LINK)), { recursive: true })
    symlinkSync('../muster.service', join(tree, SERVICE_LINK))
  }
  return tarOf(tree)
}

function runScenario(base: string): void {
  const directory = useSharedDirectory('/var/tmp')
  let registry: Registry
  let shell: SerialShell
  let lan: Lan
  let machine: QemuMachine
  let formed: StatusDocument
  /** Reads the console output since the start of the current test. */
  let listener: ConsoleListener

  beforeAll(async () => {
    const at = (name: string): string => join(directory, name)
    registry = await startRegistry(directory, 'registry', [REGISTRY])
    const common = [tarOf(base), await musterLayer(at('muster'), registry)]
    const image = (version: string): BuiltContainer =>
      containerOf([...common, ownLayer(at(version), version)], {
        packing: 'plain',
        layerType: 'application/vnd.oci.image.layer.v1.tar',
        labels: { 'containers.bootc': '1', 'org.opencontainers.image.version': version },
      })
    const layOut = (path: string, built: BuiltContainer): string =>
      writeLayout(path, built, indexOf([{ built, architecture: 'amd64' }]))

    layOut(at('layout'), image('v1'))
    publish(registry, image('v2'), 'v2')
    publish(registry, image('idle'), 'idle')
    // Omit the layers that bootc already has from the OCI layout, because copying them under emulation takes minutes.
    const thin = layOut(at('thin'), image('v3'))
    for (const layer of common) rmSync(join(thin, 'blobs/sha256', digestOf(layer)))
    putFile(at('data/v3.tar'), tarOf(thin))
    const { disk, bootLoader } = await makeBootcDisk(base, directory)

    lan = await startLan(1, Number(registry.host.split(':')[1]))
    shell = new SerialShell(at('shell'))
    const devices = [...lan.nicArguments(1), ...shell.port, ...bootLoader, ...INSTRUCTION_CLOCK]
    machine = await QemuMachine.on(directory, disk, { memoryMiB: 2_048, diskGiB: null, devices })
  }, SLOW_MS)
  beforeEach(({ onTestFailed }) => {
    listener = new ConsoleListener(machine, SLOW_MS)
    onTestFailed(() => void process.stderr.write(machine.console.slice(-8_000)))
  })
  afterAll(async () => {
    await machine?.[Symbol.asyncDispose]()
    await lan?.[Symbol.asyncDispose]()
    await registry?.[Symbol.asyncDispose]()
  })

  const statusWhen = (what: string, holds: (status: StatusDocument) => boolean): Promise<StatusDocument> =>
    shell.untilStatus(what, holds, SLOW_MS)
  const ended = (): Promise<StatusDocument> =>
    statusWhen('the end of the rollout', ({ rollout }) => ['done', 'halted'].includes(rollout?.state ?? ''))

  async function expectToRun(version: string): Promise<void> {
    const status = await ended()
    expect(status.rollout).toMatchObject({ state: 'done', reason: null })
    expect(status.nodes).toMatchObject([{ os: { version } }])
    expect(membersIn(status)).toEqual(membersIn(formed))
    expect(await shell.run('cat /usr/share/shop/version')).toBe(version)
  }

  it('the first boot of a bootc image forms a single-node cluster whose status shows the OS version', async () => {
    await machine.powerOn()
    await listener.waitForOutput(/slots\.found/)
    formed = await statusWhen(
      'a ready cluster',
      ({ nodes }) => nodes[0]?.stage === 'ready' && nodes[0].os.slot !== null,
    )
    expect(formed.nodes).toMatchObject([{ role: 'server', os: { version: 'v1' } }])
  })

  it('`muster upgrade` boots a bootc machine into a new OS image from a container registry', async () => {
    await shell.run(`muster upgrade docker://${REGISTRY}/os/test:v2 ${FLAGS}`)
    await listener.endOfRolloutStep()
    await expectToRun('v2')
  })

  it('`muster rollout rollback` returns a bootc machine to its previous OS image', async () => {
    await shell.run(`muster rollout rollback ${FLAGS}`)
    await listener.endOfRolloutStep()
    await expectToRun('v1')
  })

  it('an OS upgrade halts, and leaves no image staged in bootc, if the new OS image would not start muster', async () => {
    await shell.run(`muster upgrade docker://${REGISTRY}/os/test:idle ${FLAGS}`)
    await listener.endOfRolloutStep()
    const { rollout } = await ended()
    expect(rollout).toMatchObject({
      state: 'halted',
      reason: expect.stringContaining('nothing in it starts'),
    })
    expect(JSON.parse(await shell.run('bootc status --json 2>/dev/null')).status).toMatchObject({
      staged: null,
      booted: { image: { version: 'v1' } },
      rollback: { image: { version: 'v2' } },
      rollbackQueued: false,
    })
    await shell.run('muster rollout abort')
  })

  // OSTree boots a staged image in preference to a queued rollback, although `bootc status` still shows both.
  it('`muster upgrade` installs an OS image archive even if the user has queued a rollback with `bootc rollback`', async () => {
    await shell.run('bootc rollback')
    await shell.run(`muster upgrade /var/data/v3.tar --named v3 ${FLAGS}`)
    await listener.endOfRolloutStep()
    await expectToRun('v3')
  })
}
