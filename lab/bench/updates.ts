/** Measures the bytes that `muster upgrade` uploads for a real OS image, at the laptop's network interface. */
import { cp, mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { buildDisk, SOURCES, systemOf, writeCloudConfig } from '../boot/built-disk.ts'
import { makeOlderSystem } from '../boot/older-system.ts'
import { RemoteOperator } from '../boot/remote-operator.ts'
import type { LabHost } from '../machines/host.ts'
import { DISK_PATH } from '../machines/lab-machine.ts'
import { installMissing } from '../machines/packages.ts'
import { fileIn } from '../machines/real-program.ts'
import { until } from '../machines/until.ts'
import { SLOTS_SETTINGS, slotMachines } from '../slots/slot-machines.ts'
import { makeSystem } from '../slots/system-image.ts'
import { type Figure, figureOf } from './figure.ts'
import { type Bench, type Setting, withLab } from './setting.ts'

const INTO_SLOT =
  'mkdir -p /run/initramfs/cos-state/cOS && ln -s "$0" /run/initramfs/cos-state/cOS/active.img'

/** The targets assume an OS image that contains k3s. Set K3S_BIN to include it. */
export async function updates(bench: Bench): Promise<Figure[]> {
  await installMissing('boot', bench.say)
  const directory = await mkdtemp('/var/tmp/muster-bench-updates-')
  try {
    const person = new RemoteOperator(SOURCES, directory)
    const k3s = fileIn(process.env, 'K3S_BIN')
    if (k3s !== null) await cp(k3s, join(directory, 'files/usr/bin/k3s'), { dereference: true })
    const file = await writeCloudConfig(person, directory, k3s === null ? {} : { image: { files: 'files' } })
    bench.say('updates: building the system twice')
    const [today, older] = [await systemOf(await buildDisk(person, file)), join(directory, 'older.img')]
    const [{ file: disk }, packages] = await Promise.all([
      buildDisk(person, file),
      makeOlderSystem(today, older),
    ])
    bench.say(`the older system has ${packages}`)
    const sent = (slot: string | null) =>
      withLab(bench, 1, 'none', (setting) => send(setting, disk, slot), {
        more: { os: SLOTS_SETTINGS, remote: {} },
      })
    // The labs run in parallel, because a single machine waits for peers before it forms a cluster.
    const [whole, sameDay, otherKernel] = await Promise.all([sent(null), sent(today), sent(older)])
    return [
      figureOf('upload of the whole system', 'MiB', [whole]),
      figureOf('upload of a rebuild of the same day', 'MiB', [sameDay], 0.05 * whole),
      figureOf('upload of another kernel and ten packages', 'MiB', [otherKernel], 0.35 * whole),
    ]
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

const ON_LAPTOP: Readonly<Record<string, string>> = { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml` }

async function type(host: LabHost, line: string, env = ON_LAPTOP): Promise<string> {
  const { exitCode, stdout, stderr } = await host.muster(line.split(' '), { env, timeoutMs: 1_800_000 })
  if (exitCode !== 0) throw new Error(stderr)
  return stdout.trim() || 'done'
}

/** Returns the transferred MiB. `slot` is the machine's installed OS image, or null to upload the whole file. */
async function send({ lab }: Setting, disk: string, slot: string | null): Promise<number> {
  const [member] = lab.hosts
  if (member === undefined) throw new Error('the lab has no machine')
  const laptop = await lab.addHost()
  if (slot !== null) await member.exec(['sh', '-c', INTO_SLOT, slot])
  const machines = slotMachines({
    lab,
    system: makeSystem(join(lab.directory, 'v1.img'), { version: 'v1', diesOn: [] }),
  })
  await machines.start(member)
  await machines.stop()
  const key = await type(laptop, `operator new ${DISK_PATH}/key.pem`)
  await until('the key is authorized', () => type(member, `operator add ${key} --yes`, {}), {
    timeoutMs: 300_000,
    everyMs: 1_000,
  })
  await type(laptop, `context add shop ${member.address} --key ${DISK_PATH}/key.pem --yes`)
  await type(laptop, `--cluster shop upgrade ${disk} --dry-run --accept-downtime`)
  const { sent = 0, received = 0 } = laptop.bytes() ?? {}
  return (sent + received) / 2 ** 20
}
