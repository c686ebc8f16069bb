/** Tests upgrades, recovery, shutdown and factory reset of one QEMU machine whose disk a Tang server unlocks. */

import { randomUUID } from 'node:crypto'
import { appendFileSync } from 'node:fs'
import { rootCertificates } from 'node:tls'
import { afterAll, beforeAll, expect } from 'vitest'
import { type Box, EncryptedSite, TANG } from '../../lab/boot/encrypted-site.ts'
import { trailerOf } from '../../src/config/machine/carried.ts'
import { stepsOf } from './steps.ts'

const SLOW_MS = 3_600_000
const step = stepsOf(SLOW_MS)
const KEYS = { disk_encryption: { tang: [TANG] }, ca_certs: { trusted: rootCertificates.slice(0, 1) } }
const OFFLINE = { ethernets: { lan: { match: { name: 'e*' }, 'link-local': [], 'accept-ra': false } } }
const PRIVATE = { path: '/etc/till', content: randomUUID(), permissions: '0600' }
const VOLUME = '/var/lib/rancher/till'

let site: EncryptedSite
let a: Box
let endTang: () => Promise<void>

const untilProblems = (...codes: string[]) =>
  site.person.until(
    `the problems [${codes}]`,
    ({ self, problems }) =>
      self.stage === 'ready' &&
      problems.flatMap(({ code }) => (/^disk\..*\.a$/.test(code) ? code : [])).join() === codes.join(),
  )

const upgrade = (...more: string[]) =>
  site.person.rollOut('upgrade', site.path('next.img'), '--accept-downtime', '--yes', ...more)

/** Selects a boot menu entry for the next boot only. */
const bootOnce = (entry: string) =>
  a.run(`grub-editenv /run/muster-disk/clear/grubenv set next_entry=${entry} && sync`)

beforeAll(async () => {
  site = await EncryptedSite.start()
  await site.build('shop', 1, KEYS)
  a = await site.install('a', 'shop')
  await a.powerOn()
  await site.build('next', 1, { ...KEYS, network: OFFLINE })
}, SLOW_MS)
afterAll(() => site[Symbol.asyncDispose]())

step('the status reports the disk as unprotected until the Tang server responds', async () => {
  await site.person.meet([site.addressOf('a')])
  await untilProblems('disk.unprotected.a')
  endTang = site.startTang()
  await untilProblems()
  expect(await a.run(`echo sold >${VOLUME}; sync; muster disk check`)).toContain(`${TANG} unlocks it`)
  await a.run('test -e /etc/ssl/certs/cloud-init-ca-cert-1.pem')
})

step('an image with a private file is rejected, even if it does not configure encryption', async () => {
  const system = site.path('private.img')
  await site.person.muster('image', 'extract', site.path('shop.img'), system)
  appendFileSync(system, trailerOf({ write_files: [PRIVATE] }))
  await site.person.order('upgrade', system, '--accept-downtime', '--yes')
  await site.person.until('the refusal', (status) => JSON.stringify(status).includes('is private'))
  await site.person.order('rollout', 'abort', '--yes')
  await a.run('sync')
  expect(await a.qemu.readableOf([PRIVATE.content])).toEqual([])
})

step('an upgrade does not reboot the machine while the Tang server is down', async () => {
  await endTang()
  await untilProblems('disk.locked-out.a')
  expect(await upgrade('--with-config')).toMatchObject({
    state: 'halted',
    reason: expect.stringContaining('no unlock server could unlock'),
  })
  endTang = site.startTang()
})

step('a new image that reaches no unlock server falls back to the previous image', async () => {
  await site.person.order('rollout', 'resume', '--yes')
  await a.shows('disk: no unlock server has unlocked the disk')
  await a.shows('disk: unlocked')
  await site.person.until('the fallback', ({ rollout }) => rollout?.state === 'halted')
  await site.person.order('rollout', 'abort', '--yes')
})

step('an upgrade and its rollback keep the data', async () => {
  expect(await upgrade()).toMatchObject({ state: 'done' })
  expect(await site.person.rollOut('rollout', 'rollback', '--accept-downtime')).toMatchObject({
    state: 'done',
  })
  expect(await a.run(`cat ${VOLUME}`)).toBe('sold')
})

step(
  'after a shutdown it comes back, also if netplan refuses a network that was written meanwhile',
  async () => {
    await a.run(
      `echo 'network: {ethernets: {lan: {match: {name: "e*"}, dhcp4: true, mtu: large}}}' >>/oem/90_custom.yaml`,
    )
    await site.person.order('shutdown', '--yes')
    await a.shows('Power down')
    await a.powerOn()
    await untilProblems()
    expect(await a.run('cat /run/muster-cloud-config/faults')).toContain('stays as in the last boot')
    await a.run("sed -i '/^network/d' /oem/90_custom.yaml")
  },
)

step('recovery unlocks the disk, and repairs a lost superblock', async () => {
  await bootOnce('recovery')
  await a.run(
    'fsfreeze --freeze /usr/local; dd if=/dev/zero of=/dev/mapper/muster-data bs=4k count=1 oflag=direct,sync',
  )
  await a.powerOn()
  await a.shows('recovery: COS_PERSISTENT is repaired')
  await site.person.until('recovery', ({ problems }) => problems.some(({ code }) => code === 'boot.recovery'))
  expect(await site.ssh('anna', 'a', 'id')).toContain('(anna)')
  await a.powerOn()
  await a.shows('login:')
  expect(await a.run(`cat ${VOLUME}`)).toBe('sold')
})

step('recovery accepts the recovery key if no unlock server is reachable', async () => {
  await endTang()
  await bootOnce('recovery')
  await a.powerOn()
  await a.shows('COS_PERSISTENT is locked')
  await a.run(`echo ${site.read('recovery-key')} | muster disk open && e2fsck -p /dev/mapper/muster-data`)
  await a.run('mount LABEL=COS_OEM /run/muster-disk/clear')
  endTang = site.startTang()
})

step('the reset in the boot menu erases the data, and leaves no token in the clear', async () => {
  await bootOnce('reset')
  await a.powerOn()
  await a.shows('Type one of these words')
  await a.qemu.type('forget\n')
  await a.shows('disk: erasing and encrypting')
  await a.shows('login:')
  await a.until('sleep 20; muster disk check')
  await a.run(`test ! -e ${VOLUME}`)
  await a.qemu.cutPower()
  const [token = ''] = site.read('machines.yaml').match(/muster1[^"]+/) ?? []
  expect(await a.qemu.readableOf([token, TANG.slice(7)])).toEqual([TANG.slice(7)])
})
