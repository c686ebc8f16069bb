/** Tests a successful OS upgrade and its rollback, on one QEMU machine whose disk a Tang server unlocks. */
import { expect, it } from 'vitest'
import { EncryptedSite, TANG } from '../../lab/boot/encrypted-site.ts'

const KEYS = { disk_encryption: { tang: [TANG] } }
const OFFLINE = { ethernets: { lan: { match: { name: 'e*' }, 'link-local': [], 'accept-ra': false } } }
const VOLUME = '/var/lib/rancher/till'

it('an upgrade and its rollback keep the data on an encrypted disk', { timeout: 5_000_000 }, async () => {
  await using site = await EncryptedSite.start()
  const { operator } = site
  site.startTang()
  await site.build('shop', 1, KEYS)
  const machine = await site.install('a', 'shop')
  await machine.powerOn()
  // Without --with-config, the machine keeps its own network settings and still reaches the Tang server.
  await site.build('next', 1, { ...KEYS, network: OFFLINE })
  await operator.addContext([site.addressOf('a')])
  await machine.until(`sleep 20; muster disk check | grep -qF '${TANG} unlocks it'`)
  await site.untilDiskProblems('a', [])
  await machine.run(`echo sold >${VOLUME}; sync`)

  const upgrade = await operator.rollOut('upgrade', site.path('next.img'), '--accept-downtime', '--yes')
  expect(upgrade).toMatchObject({ state: 'done' })
  expect(await operator.rollOut('rollout', 'rollback', '--accept-downtime')).toMatchObject({ state: 'done' })
  expect(await machine.run(`cat ${VOLUME}`)).toBe('sold')
})
