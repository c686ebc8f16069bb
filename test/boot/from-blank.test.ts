/**
 * Three blank machines, one with UEFI, install a Kairos-like system over the network and form an etcd cluster. A client
 * polls a web server at the shared address while its holder loses power, and while all machines are upgraded.
 * With k3s, test/k3s/address.test.ts covers the same events in namespaces, and three-servers.test.ts the upgrade.
 */
import { createHash } from 'node:crypto'
import { createReadStream, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it, onTestFailed } from 'vitest'
import { gatherParts } from '../../lab/boot/disk.ts'
import { growDisk } from '../../lab/boot/grow-disk.ts'
import { InstallLan } from '../../lab/boot/install-lan.ts'
import { makeBootableRoot } from '../../lab/boot/kairos/disk.ts'
import { addServices } from '../../lab/boot/kairos/services.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { SlowTime } from '../../lab/boot/slow-time.ts'
import { PollingClient, SLOW } from '../../lab/machines/polling-client.ts'
import { until } from '../../lab/machines/until.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { makeFileSystem } from '../../src/host/os/images/file-system.ts'
import { useSharedDirectory } from '../directories.ts'

const FIRMWARE = ['BIOS', 'BIOS', 'UEFI'] as const
const ADDRESS = '192.0.2.9'
const DISK_GIB = 5
const SLOW_MS = 8 * 3_600_000
/** The shared address counts as available after this many consecutive responses. */
const STEADY = 5
/** The longest allowed outage in guest time. The namespace tests use the same limit. */
const GAP_MAX_MS = 30_000
const time = new SlowTime(3)

const directory = useSharedDirectory('/var/tmp')
let lan: InstallLan
let operator: RemoteOperator
let image: string
/** The URL of the upgrade image. */
let next: string

const inLan = (argv: readonly string[]): readonly [string, ...string[]] => [
  ...(['nsenter', '--target', String(lan.pid), '--net', '--'] as const),
  ...argv,
]

beforeAll(async () => {
  const { muster, tarball } = await buildMuster()
  lan = await InstallLan.of(directory, FIRMWARE.length)
  operator = new RemoteOperator(inLan(time.inside(muster)), directory)
  const config = join(directory, 'shop.yaml')
  const distribution = { kind: 'etcd' }
  const settings = await operator.settings(FIRMWARE.length, {}, { address: ADDRESS, distribution })
  writeFileSync(config, `#cloud-config\nmuster: ${settings}\n`, { mode: 0o600 })
  const root = await makeBootableRoot(await gatherParts(directory), tarball)
  await addServices(root)
  image = join(directory, 'shop.img')
  await operator.muster('image', 'make', root, config, '--output', image)
  await growDisk(image, DISK_GIB)
  await execa('truncate', ['-s', `${DISK_GIB}G`, join(directory, 'blank.img')])
  next = await publish(root)
}, SLOW_MS)
afterAll(() => lan?.[Symbol.asyncDispose]())

/** Serves the next OS version from the laptop. @returns the argument for `muster upgrade` */
async function publish(root: string): Promise<string> {
  writeFileSync(join(root, 'etc/issue'), 'shop v2\n')
  const path = join(directory, 'v2.img')
  await makeFileSystem(root, path)
  const hash = createHash('sha256')
  await pipeline(createReadStream(path), hash)
  const [program, ...args] = inLan(['setpriv', '--pdeathsig', 'KILL', '--', 'busybox', 'httpd', '-f', '-p'])
  void execa(program, [...args, '192.0.2.1:8080', '-h', directory], { reject: false })
  return `http://192.0.2.1:8080/v2.img@sha256:${hash.digest('hex')}`
}

it(
  'machines installed over the network form a cluster whose shared address still responds after a power cut and an OS upgrade',
  async () => {
    await using laptop = await lan.serve(image, '--allow-any-blank')
    await using running = new AsyncDisposableStack()
    const machines = new Map<string, QemuMachine>()
    onTestFailed(() => {
      const screens = [...machines.values()].map(({ console: output }) => output.slice(-2_000))
      process.stderr.write(`${laptop.text}\n${screens.join('\n\n')}\n`)
    })
    for (const [i, firmware] of FIRMWARE.entries()) {
      const hardware = { memoryMiB: 1_024, diskGiB: null, networkOf: lan.pid, time }
      const devices = lan.machine(i + 1, firmware)
      const machine = await QemuMachine.on(directory, join(directory, 'blank.img'), { ...hardware, devices })
      running.use(machine)
      machines.set(`node-${11 + i}`, machine)
      await machine.powerOn()
    }
    const begun = performance.now()
    const poller = running.use(new PollingClient(`http://${ADDRESS}/`, inLan, SLOW))
    const waitOptions = { timeoutMs: SLOW_MS, everyMs: 1_000, describe: () => laptop.text }
    const answered = () =>
      until('the address answers', () => poller.consecutiveSuccesses >= STEADY, waitOptions)
    const expectShortGaps = (what: string): void => {
      const { asked, failed, longestGapMs } = poller.answers
      const gapMs = time.of(longestGapMs)
      console.log(`${what}: ${failed} of ${asked} requests failed, ${gapMs} ms without an answer`)
      expect.soft(gapMs, `${what}\n${poller.failures.join('\n')}`).toBeLessThan(GAP_MAX_MS)
    }

    await answered()
    console.log(`${time.of(performance.now() - begun)} ms from power-on to the address`)
    for (const name of machines.keys()) await laptop.until(`is in the cluster: ${name}, server`)
    await operator.addContext(FIRMWARE.map((_, i) => `192.0.2.${11 + i}`))
    const areAllReady = ({ nodes }: StatusDocument): boolean =>
      nodes.length === FIRMWARE.length && nodes.every(({ alive, stage }) => alive && stage === 'ready')
    const holderIn = ({ cluster }: StatusDocument) => machines.get(cluster.address?.holder ?? '')
    const formed = await operator.until(
      'one cluster of all machines, one of which has the address',
      (status) => areAllReady(status) && holderIn(status) !== undefined,
    )

    const holder = holderIn(formed)
    poller.resetStats()
    await holder?.cutPower()
    await until('a request fails', () => poller.answers.failed > 0, waitOptions)
    await answered()
    expectShortGaps('power cut of its holder')
    await operator.until(
      'the shared address moves',
      (status) => ![holder, undefined].includes(holderIn(status)),
    )
    await holder?.powerOn()
    await operator.until('all are back', areAllReady)
    await answered()

    poller.resetStats()
    await operator.runCommand('upgrade', next, '--named', 'v2', '--yes')
    const { rollout } = await operator.until('the end of the rollout', ({ rollout }) =>
      ['done', 'halted'].includes(rollout?.state ?? ''),
    )
    expect(rollout).toMatchObject({ state: 'done', reason: null })
    const { nodes } = await operator.until('all are ready', areAllReady)
    await answered()
    expectShortGaps('upgrade of all three')
    expect(poller.answers.failed / poller.answers.asked).toBeLessThan(0.1)
    expect(nodes.map(({ os }) => os?.version)).toEqual(FIRMWARE.map(() => 'v2'))
  },
  SLOW_MS,
)
