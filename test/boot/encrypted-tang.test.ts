/** Tests shutdown, recovery and factory reset of one QEMU machine whose disk a Tang server unlocks. */

import { rootCertificates } from 'node:tls'
import { afterAll, beforeAll, expect } from 'vitest'
import { type EncryptedMachine, EncryptedSite, TANG } from '../../lab/boot/encrypted-site.ts'
import { stepsOf } from './steps.ts'

const SLOW_MS = 3_600_000
const step = stepsOf(SLOW_MS)
const KEYS = { disk_encryption: { tang: [TANG] }, ca_certs: { trusted: rootCertificates.slice(0, 1) } }
const VOLUME = '/var/lib/rancher/till'

let site: EncryptedSite
let a: EncryptedMachine
let stopTang: () => Promise<void>

/** Selects a boot menu entry for the next boot only. */
const bootOnce = (entry: string) =>
  a.run(`grub-editenv /run/muster-disk/clear/grubenv set next_entry=${entry} && sync`)

beforeAll(async () => {
  site = await EncryptedSite.start()
  await site.build('shop', 1, KEYS)
  a = await site.install('a', 'shop')
  await a.powerOn()
}, SLOW_MS)
afterAll(() => site?.[Symbol.asyncDispose]())

step(
  '`muster status` reports the problem disk.unprotected for an encrypted disk until the configured Tang server first responds',
  async () => {
    await site.operator.addContext([site.addressOf('a')])
    await site.untilDiskProblems('a', ['disk.unprotected.a'])
    stopTang = site.startTang()
    await site.untilDiskProblems('a', [])
    expect(await a.run(`echo sold >${VOLUME}; sync; muster disk check`)).toContain(`${TANG} unlocks it`)
    await a.run('test -e /etc/ssl/certs/cloud-init-ca-cert-1.pem')
  },
)

step(
  'a machine with an encrypted disk boots with its previous network settings if netplan rejects the new settings',
  async () => {
    await a.run(
      `echo 'network: {ethernets: {lan: {match: {name: "e*"}, dhcp4: true, mtu: large}}}' >>/oem/90_custom.yaml`,
    )
    await site.operator.runCommand('shutdown', '--yes')
    await a.waitForOutput('Power down')
    await a.powerOn()
    await site.untilDiskProblems('a', [])
    expect(await a.run('cat /run/muster-cloud-config/faults')).toContain('stays as in the last boot')
    await a.run("sed -i '/^network/d' /oem/90_custom.yaml")
  },
)

step(
  'the recovery system unlocks an encrypted data partition and repairs its erased superblock, keeping the volume data',
  async () => {
    await bootOnce('recovery')
    await a.run(
      'fsfreeze --freeze /usr/local; dd if=/dev/zero of=/dev/mapper/muster-data bs=4k count=1 oflag=direct,sync',
    )
    await a.powerOn()
    await a.waitForOutput('recovery: COS_PERSISTENT is repaired')
    await site.operator.until('recovery', ({ problems }) =>
      problems.some(({ code }) => code === 'boot.recovery'),
    )
    expect(await site.ssh('anna', 'a', 'id')).toContain('(anna)')
    await a.powerOn()
    await a.waitForOutput('login:')
    expect(await a.run(`cat ${VOLUME}`)).toBe('sold')
  },
)

step('the recovery key unlocks the disk in the recovery system if the Tang server is down', async () => {
  await stopTang()
  await bootOnce('recovery')
  await a.powerOn()
  await a.waitForOutput('COS_PERSISTENT is locked')
  await a.run(`echo ${site.read('recovery-key')} | muster disk open && e2fsck -p /dev/mapper/muster-data`)
  await a.run('mount LABEL=COS_OEM /run/muster-disk/clear')
  stopTang = site.startTang()
})

step(
  'a factory reset from the boot menu erases an encrypted machine’s volume data, and leaves no readable network token on the disk',
  async () => {
    await bootOnce('reset')
    await a.powerOn()
    await a.waitForOutput('Type one of these words')
    await a.qemu.type('forget\n')
    await a.waitForOutput('disk: erasing and encrypting')
    await a.waitForOutput('login:')
    await a.until('sleep 20; muster disk check')
    await a.run(`test ! -e ${VOLUME}`)
    await a.qemu.cutPower()
    const [token = ''] = site.read('machines.yaml').match(/muster1[^"]+/) ?? []
    expect(await a.qemu.findPlaintext([token, TANG.slice(7)])).toEqual([TANG.slice(7)])
  },
)
