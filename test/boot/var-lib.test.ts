/**
 * Boots a disk that 0.9.0 installed, and checks what /var/lib keeps through upgrades, a reboot and a rollback. The guest
 * replaces its active slot itself, because a rollout takes much longer. from-release.test.ts runs the rollouts.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, afterEach, expect } from 'vitest'
import { BUNDLED } from '../../lab/boot/built-disk.ts'
import { startLan } from '../../lab/boot/lan.ts'
import { addCurrentMuster, derive, INSTALL_LIBATOMIC, releasedBase } from '../../lab/boot/parity/images.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { addSerialShell, SerialShell } from '../../lab/boot/serial-shell.ts'
import { release } from '../../lab/machines/released.ts'
import { until } from '../../lab/machines/until.ts'
import { stepsOf } from './steps.ts'

/** 0.9.0, the last release that keeps most of /var/lib in RAM. */
const VOLATILE_RELEASE = 'd6812c60f'
const SLOW_MS = 3_600_000
const step = stepsOf(SLOW_MS)
const directory = mkdtempSync('/var/tmp/muster-var-lib-')
const at = (name: string): string => join(directory, name)
const shell = new SerialShell(at('shell'))
const cleanup = new AsyncDisposableStack()
cleanup.defer(() => rmSync(directory, { recursive: true }))

const VERSIONS = ['v1', 'v2', 'v3'] as const
type Version = (typeof VERSIONS)[number]

/** A service that appends the image's version to its database at each boot. */
const SERVICE = `[Service]
Type=oneshot
User=till
ExecStart=/bin/sh -c 'cat /var/lib/till/version >>/var/lib/till/db/sales && sync /var/lib/till/db/sales'
[Install]
WantedBy=multi-user.target`

/** Each image has its own ID for the service's account, its own empty database, and its own package database. */
const addService = (version: Version): string => `useradd --system --uid 80${version[1]} till
  printf '%s\\n' "${SERVICE}" >/etc/systemd/system/till.service; systemctl enable till
  mkdir -p /var/lib/till/db; cd /var/lib/till; echo ${version} >version; echo ${version} >db/id; : >db/sales
  chown -R till: db; echo ${version} >/var/lib/dpkg/version`

/** 0.9.0 always keeps the first directory. Only v1 lists the other two. */
const KEPT_FILES = '/var/lib/longhorn/replica /var/lib/ledger/rows /var/spool/till/receipts'
const SHOW_SERVICE =
  'cd /var/lib; echo $(cat till/version dpkg/version) / $(cat till/db/id) / $(cat till/db/sales)'

let machine: QemuMachine

afterEach(({ task }) => {
  if (task.result?.state === 'fail') process.stderr.write(machine?.console.slice(-4_000) ?? '')
})
afterAll(() => cleanup.disposeAsync())

async function buildImages(): Promise<void> {
  const base = await releasedBase(VOLATILE_RELEASE)
  for (const name of ['released', 'current']) {
    mkdirSync(at(name))
    addSerialShell(at(name))
  }
  await addCurrentMuster(at('current'))

  for (const version of VERSIONS) {
    const finish = `${addService(version)}; muster image finish --named ${version}`
    const [files, script] =
      version === 'v1'
        ? ['released', `${finish} --persistent /var/lib/ledger /var/spool/till`]
        : ['current', `${INSTALL_LIBATOMIC}; ${finish}`]
    await derive(base, at(`${version}.img`), at(files), script)
  }
}

async function boot(): Promise<void> {
  const start = machine.console.length
  await machine.powerOn()
  // On a busy host, systemd gives up on the serial port, so the login prompt may never appear.
  const hasBooted = () => machine.console.includes('boot stage final', start)
  await until('the end of cloud-init', hasBooted, { timeoutMs: SLOW_MS })
  await shell.run('systemctl is-system-running --wait || true')

  expect(await shell.run('cat /run/muster-cloud-config/faults; systemctl --failed --no-legend')).toBe('')
  await shell.run('test -e /run/cos/active_mode')
  await shell.run('test ! -e /etc/note && touch /etc/note')
}

async function bootInto(version: Version): Promise<void> {
  const state = '/run/initramfs/cos-state'
  const copy = `dd if=/dev/disk/by-id/virtio-${version} of=active.img bs=4M conv=sparse`
  await shell.run(`mount -o remount,rw ${state} && cd ${state}/cOS && mv active.img passive.img && ${copy}`)
  // GRUB does not read the journal.
  await shell.run(`sync && mount -o remount,ro ${state}`)
  await machine.cutPower()
  await boot()
}

step('0.9.0 installs a disk, and keeps only the directories that it lists', async () => {
  await buildImages()
  const settings = await new RemoteOperator(BUNDLED, directory).settings(1)
  writeFileSync(at('lab.yaml'), `#cloud-config\nmuster: ${settings}\n`, { mode: 0o600 })
  const released = await release(VOLATILE_RELEASE)
  cleanup.defer(() => rmSync(released.directory, { recursive: true }))
  const [node, ...muster] = released.program.argv
  const make = ['image', 'make', at('v1.img'), at('lab.yaml'), '--one-machine', '--output', at('disk.img')]
  await execa(node, [...muster, ...make], { env: { MUSTER_CONTEXTS: at('contexts.yaml') }, stdin: 'ignore' })

  const lan = cleanup.use(await startLan(1, null))
  // The high PCI addresses leave the machine's own disk first in the boot order.
  const images = VERSIONS.flatMap((version, index) => [
    ...['-drive', `if=none,id=${version},format=raw,readonly=on,file=${at(`${version}.img`)}`],
    ...['-device', `virtio-blk-pci,drive=${version},serial=${version},addr=${10 + index}`],
  ])
  const devices = [...lan.nicArguments(1), ...shell.port, ...images]
  const hardware = { memoryMiB: 1_536, diskGiB: 20, devices, hasBasicCpu: true }
  machine = cleanup.use(await QemuMachine.on(directory, at('disk.img'), hardware))
  await boot()

  await shell.run(`echo kept | tee ${KEPT_FILES}`)
  expect(await shell.run(SHOW_SERVICE)).toBe('v1 v1 / v1 / v1')
  expect(await shell.run('findmnt -no FSTYPE -T /var/lib/till')).toBe('overlay')
})

step(
  'an upgrade keeps the directories of 0.9.0, including those that the new image does not list',
  async () => {
    await bootInto('v2')
    expect(await shell.run(`cat ${KEPT_FILES} | xargs`)).toBe('kept kept kept')
    expect(await shell.run(SHOW_SERVICE)).toBe('v2 v2 / v2 / v2')
  },
)

step('a container engine can put an overlay’s upper directory into /var/lib', async () => {
  const mount = 'mount -t overlay -o lowerdir=/usr/share,upperdir=upper,workdir=work overlay root'
  await shell.run(`mkdir /var/lib/engine && cd /var/lib/engine && mkdir upper work root && ${mount}`)
  await shell.run('touch /var/lib/engine/root/layer && test -e /var/lib/engine/upper/layer')
})

step('the service’s data survives a power cut, but /etc and cloud-init’s state do not', async () => {
  await shell.run('touch /var/lib/cloud/note && sync')
  await machine.cutPower()
  await boot()
  expect(await shell.run(SHOW_SERVICE)).toBe('v2 v2 / v2 / v2 v2')
  await shell.run('test ! -e /var/lib/cloud/note')
})

step(
  'an upgrade brings the image’s files, and leaves the database to the service’s new user ID',
  async () => {
    await bootInto('v3')
    expect(await shell.run(SHOW_SERVICE)).toBe('v3 v3 / v2 / v2 v2 v3')
    expect(await shell.run(`cat ${KEPT_FILES} | xargs`)).toBe('kept kept kept')
  },
)

step(
  '0.9.0 still boots with its directories, and the service’s data returns with the next upgrade',
  async () => {
    await bootInto('v1')
    expect(await shell.run(`cat ${KEPT_FILES} | xargs`)).toBe('kept kept kept')
    await bootInto('v3')
    expect(await shell.run(SHOW_SERVICE)).toBe('v3 v3 / v2 / v2 v2 v3 v3')
  },
)
