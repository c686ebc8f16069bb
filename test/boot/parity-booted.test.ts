/** Boots the case of parity.test.ts: a disk of 0.7.0 is upgraded, compared with a new machine, and rolled back. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, afterEach, expect } from 'vitest'
import { BUNDLED } from '../../lab/boot/built-disk.ts'
import { startLan } from '../../lab/boot/lan.ts'
import { buildCurrentImages, releasedImage, UNRECORDED_RELEASE } from '../../lab/boot/parity/images.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { SerialShell } from '../../lab/boot/serial-shell.ts'
import { release } from '../../lab/machines/released.ts'
import { CHECK_V1, CHECK_V2, CLOUD_CONFIG, DESCRIBE, differences, USE, USE_V1 } from './parity-case.ts'
import { stepsOf } from './steps.ts'

const step = stepsOf(3_600_000)
const directory = mkdtempSync('/var/tmp/muster-parity-')
const at = (name: string): string => join(directory, name)
const operator = new RemoteOperator(BUNDLED, directory)
const shell = new SerialShell(at('shell'))
const cleanup = new AsyncDisposableStack()
cleanup.defer(() => rmSync(directory, { recursive: true }))

let machine: QemuMachine
let upgraded: string

afterEach(({ task }) => {
  if (task.result?.state === 'fail') process.stderr.write(machine?.console.slice(-4_000) ?? '')
})
afterAll(() => cleanup.disposeAsync())

/** Makes a disk with a release of muster, and boots it. Returns the addresses of its remote API. */
async function install(
  [node = '', ...muster]: readonly string[],
  system: string,
  disk: string,
): Promise<readonly string[]> {
  const make = ['image', 'make', system, at('lab.yaml'), '--one-machine', '--output', disk]
  await execa(node, [...muster, ...make], { env: { MUSTER_CONTEXTS: at('contexts.yaml') }, stdin: 'ignore' })
  const lan = cleanup.use(await startLan(1, null))
  const devices = [...lan.nicArguments(1), ...shell.port]
  const hardware = { memoryMiB: 1_536, diskGiB: 20, devices, rebootsCold: true, hasBasicCpu: true }
  machine = cleanup.use(await QemuMachine.on(directory, disk, hardware))
  await machine.powerOn()
  await machine.waitForOutput(' login: ')
  return lan.forwards
}

const onceBooted = (command: string): Promise<string> =>
  shell.run(`systemctl is-system-running --wait >/dev/null; ${command}`)

async function rollOut(...command: readonly string[]): Promise<void> {
  await operator.until('the machine is ready', ({ nodes }) => nodes[0]?.stage === 'ready')
  expect(await operator.rollOut(...command, '--accept-downtime')).toMatchObject({ state: 'done' })
}

step('a disk of 0.7.0 boots v1', async () => {
  await buildCurrentImages(directory, ['v2'])
  writeFileSync(at('lab.yaml'), `${CLOUD_CONFIG}muster: ${await operator.settings(1)}\n`, { mode: 0o600 })
  const released = await release(UNRECORDED_RELEASE)
  cleanup.defer(() => rmSync(released.directory, { recursive: true }))
  await operator.useOlderCli(cleanup)
  await operator.addContext(await install(released.program.argv, await releasedImage('v1'), at('old.img')))
  expect(await onceBooted(`${USE_V1} && ${CHECK_V1}`)).toBe('works')
})

step('after the upgrade, the services of v2 run, and each account has its files', async () => {
  await rollOut('upgrade', at('v2.img'), '--health-deadline', '1h', '--yes')
  upgraded = await onceBooted(`${CHECK_V2} && ${DESCRIBE}`)
  expect(await shell.run('systemctl is-active nginx vnstat')).toBe('active\nactive')
})

step('after a rollback, the services of v1 run, and each account has its files', async () => {
  await rollOut('rollout', 'rollback')
  expect(await onceBooted(`${CHECK_V1} && systemctl is-active privoxy vnstat`)).toBe('works\nactive\nactive')
  await machine.cutPower()
})

step('a newly installed v2 equals the upgraded machine', async () => {
  await install(BUNDLED, at('v2.img'), at('new.img'))
  await shell.untilStatus('the machine is ready', ({ nodes }) => nodes[0]?.stage === 'ready', 3_600_000)
  expect(differences(upgraded, await onceBooted(`${USE} && ${CHECK_V2} && ${DESCRIBE}`))).toEqual([])
})
