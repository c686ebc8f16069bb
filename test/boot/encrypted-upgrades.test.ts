/** Tests refused and failed OS upgrades of one QEMU machine whose disk a Tang server unlocks. */
import { randomUUID } from 'node:crypto'
import { appendFileSync } from 'node:fs'
import { afterAll, beforeAll, expect } from 'vitest'
import { type EncryptedMachine, EncryptedSite, TANG } from '../../lab/boot/encrypted-site.ts'
import { buildSettingsTrailer } from '../../src/config/machine/embedded-settings.ts'
import { stepsOf } from './steps.ts'

const SLOW_MS = 3_600_000
const step = stepsOf(SLOW_MS)
const KEYS = { disk_encryption: { tang: [TANG] } }
const OFFLINE = { ethernets: { lan: { match: { name: 'e*' }, 'link-local': [], 'accept-ra': false } } }
const PRIVATE = { path: '/etc/till', content: randomUUID(), permissions: '0600' }
const VOLUME = '/var/lib/rancher/till'

let site: EncryptedSite
let a: EncryptedMachine
let stopTang: () => Promise<void>

const upgrade = (...more: string[]) =>
  site.operator.rollOut('upgrade', site.path('next.img'), '--accept-downtime', '--yes', ...more)

beforeAll(async () => {
  site = await EncryptedSite.start()
  stopTang = site.startTang()
  await site.build('shop', 1, KEYS)
  a = await site.install('a', 'shop')
  await a.powerOn()
  await site.build('next', 1, { ...KEYS, network: OFFLINE })
  await site.operator.addContext([site.addressOf('a')])
  await a.until(`sleep 20; muster disk check | grep -qF '${TANG} unlocks it'`)
  await site.untilDiskProblems('a', [])
  await a.run(`echo sold >${VOLUME}; sync`)
}, SLOW_MS)
afterAll(() => site?.[Symbol.asyncDispose]())

step(
  'a machine with an encrypted disk refuses an OS upgrade that would store a private `write_files` entry unencrypted',
  async () => {
    const system = site.path('private.img')
    await site.operator.muster('image', 'extract', site.path('shop.img'), system)
    appendFileSync(system, buildSettingsTrailer({ write_files: [PRIVATE] }))
    await site.operator.runCommand('upgrade', system, '--accept-downtime', '--yes')
    await site.operator.until('the refusal', (status) => JSON.stringify(status).includes('is private'))
    await site.operator.runCommand('rollout', 'abort', '--yes')
    await a.run('sync')
    expect(await a.qemu.findPlaintext([PRIVATE.content])).toEqual([])
  },
)

step(
  'an OS upgrade does not reboot a machine while the Tang server for the machine’s encrypted disk is down',
  async () => {
    await stopTang()
    await site.untilDiskProblems('a', ['disk.locked-out.a'])
    expect(await upgrade('--with-config')).toMatchObject({
      state: 'halted',
      reason: expect.stringContaining('no unlock server could unlock'),
    })
    stopTang = site.startTang()
  },
)

step(
  'an encrypted machine falls back to its previous OS image if the new image cannot reach any unlock server',
  async () => {
    await site.operator.runCommand('rollout', 'resume', '--yes')
    await a.waitForOutput('disk: no unlock server has unlocked the disk')
    await a.waitForOutput('disk: unlocked')
    await site.operator.until('the fallback', ({ rollout }) => rollout?.state === 'halted')
    await site.operator.runCommand('rollout', 'abort', '--yes')
    expect(await a.run(`cat ${VOLUME}`)).toBe('sold')
  },
)
