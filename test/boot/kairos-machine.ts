/**
 * Sets up one QEMU machine with the real immucore, kairos-agent and stages of Kairos, on an isolated LAN. It starts with
 * the image `v1`. The image `v2` is a working upgrade, and the kernel of `v3` panics.
 */
import { mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, beforeEach } from 'vitest'
import { ConsoleListener } from '../../lab/boot/console-listener.ts'
import { makeRealKairosRoot, makeSlotImage, setVersion } from '../../lab/boot/kairos/real.ts'
import { type Lan, startLan } from '../../lab/boot/lan.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { addSerialShell, SerialShell } from '../../lab/boot/serial-shell.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { EDGEVPN } from '../config/config-files.ts'
import { useSharedDirectory } from '../directories.ts'

/** The disk is this much larger than its image, whose size depends on KAIROS_ROOT. */
export const SPARE_GIB = 8
export const SLOW_MS = 3 * 3_600_000
/** The guest's clock counts instructions, so that no timeout of systemd or immucore depends on this computer's load. */
const INSTRUCTION_CLOCK = ['-icount', 'shift=2']
/** The mount point of the second disk, which contains the images. */
const STICK = '/run/stick'

/** The token has the format of `kairosctl generate-token`. k3s is disabled, because it is too slow under emulation. */
const cloudConfig = (): string => `#cloud-config
hostname: shop-{{ trunc 4 .MachineID }}
users: [{name: kairos, groups: [admin]}]
p2p:
  network_id: lab
  minimum_nodes: 1
  network_token: ${EDGEVPN}
muster: {distribution: {kind: none}}
stages:
  boot:
    - commands: ["mkdir -p ${STICK} && mount -o ro LABEL=STICK ${STICK}"]
  before-upgrade:
    - commands: ["echo stage before-upgrade >/dev/ttyS0"]
  after-upgrade-chroot:
    - commands: [". /etc/kairos-release; echo stage after-upgrade-chroot in $KAIROS_VERSION >/dev/ttyS0"]
`

/** Registers the hooks of a test suite. `base` is a directory with the files of a Kairos core image that has systemd. */
export function useKairosMachine(base: string) {
  const directory = useSharedDirectory('/var/tmp')
  let shell: SerialShell
  let lan: Lan
  let machine: QemuMachine
  /** Reads the console output since the start of the current test. */
  let listener: ConsoleListener

  beforeAll(async () => {
    const at = (name: string): string => join(directory, name)
    const {
      muster: [program, ...first],
      tarball,
    } = await buildMuster()
    writeFileSync(at('cloud-config.yaml'), cloudConfig(), { mode: 0o600 })
    const root = at('root')
    await makeRealKairosRoot(base, tarball, root)
    addSerialShell(root)
    setVersion(root, 'v1')
    await execa(program, [
      ...first,
      'image',
      'make',
      root,
      at('cloud-config.yaml'),
      '--one-machine',
      '--output',
      at('disk'),
    ])

    mkdirSync(at('images'))
    setVersion(root, 'v2')
    await makeSlotImage(root, at('images/v2'))
    setVersion(root, 'v3')
    // The image passes validation because it contains muster, but its corrupt initrd makes the kernel panic.
    rmSync(join(root, 'boot/initrd'))
    writeFileSync(join(root, 'boot/initrd'), 'no archive')
    await makeSlotImage(root, at('images/v3'))
    await execa('mke2fs', ['-q', '-t', 'ext4', '-L', 'STICK', '-d', at('images'), at('stick'), '16G'])
    for (const name of ['root', 'images']) rmSync(at(name), { recursive: true })

    lan = await startLan(1)
    const stick = ['-drive', `file=${at('stick')},format=raw,if=virtio,readonly=on`]
    shell = new SerialShell(at('shell'))
    const devices = [...lan.nicArguments(1), ...stick, ...shell.port, ...INSTRUCTION_CLOCK]
    const diskGiB = Math.ceil(statSync(at('disk')).size / 2 ** 30) + SPARE_GIB
    machine = await QemuMachine.on(directory, at('disk'), { memoryMiB: 2_048, diskGiB, devices })
  }, SLOW_MS)
  beforeEach(({ onTestFailed }) => {
    listener = new ConsoleListener(machine, SLOW_MS)
    onTestFailed(() => void process.stderr.write(machine.console.slice(-8_000)))
  })
  afterAll(async () => {
    await machine?.[Symbol.asyncDispose]()
    await lan?.[Symbol.asyncDispose]()
  })

  const statusWhen = (what: string, holds: (status: StatusDocument) => boolean): Promise<StatusDocument> =>
    shell.untilStatus(what, holds, SLOW_MS)

  async function untilBooted(): Promise<StatusDocument> {
    await listener.waitForOutput(/daemon\.started/)
    return statusWhen('a ready cluster', ({ nodes }) => nodes[0]?.stage === 'ready')
  }

  async function upgradeTo(version: string): Promise<StatusDocument> {
    await shell.run(`muster upgrade file:${STICK}/${version} --accept-downtime --yes`)
    await listener.endOfRolloutStep()
    return statusWhen('the end of the rollout', ({ rollout }) => rollout?.state !== 'running')
  }

  return {
    powerOn: () => machine.powerOn(),
    run: (command: string) => shell.run(command),
    consoleOutput: () => listener.output,
    untilBooted,
    upgradeTo,
  }
}
