/** Three QEMU machines unlock each other's disks. One uses Secure Boot. encrypted-tang.test.ts covers cloud-init. */
import { randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { afterAll, beforeAll, expect } from 'vitest'
import { type EncryptedMachine, EncryptedSite } from '../../lab/boot/encrypted-site.ts'
import { SlowTime } from '../../lab/boot/slow-time.ts'
import { until } from '../../lab/machines/until.ts'
import { newRecoveryKey } from '../../src/host/os/encrypted-layout/recovery-key.ts'
import { stepsOf } from './steps.ts'

const SLOW_MS = 3_600_000
const step = stepsOf(SLOW_MS)
const SECRETS = { bucket: randomUUID(), written: randomUUID(), volume: randomUUID(), log: randomUUID() }
const HEADER = 'dd if=/run/muster-disk/device bs=32k count=1 iflag=direct status=none'
const time = new SlowTime(3)
const VOLUME = '/var/lib/rancher/till'

let site: EncryptedSite
let a: EncryptedMachine
let b: EncryptedMachine
let c: EncryptedMachine
const all = (action: (box: EncryptedMachine) => Promise<unknown>) => Promise.all([a, b, c].map(action))
const cutAll = () => all((box) => box.qemu.cutPower())

const boundTo = (count: number, box: EncryptedMachine) =>
  box.until(
    `sleep 2; [ "$(${HEADER} | grep -aoE 'muster-(binding|clear)' | tr -d '\\n')" = ${'muster-binding'.repeat(count)} ]`,
  )

async function ready(...names: string[]) {
  await site.operator.addContext([site.addressOf('a')])
  return site.operator.until(
    `${names} are ready`,
    ({ nodes, cluster, problems }) =>
      cluster.leader !== null &&
      !problems.some(({ code }) => /^disk\.(unpro|locked|ke)/.test(code)) &&
      names.every((name) => nodes.some((node) => node.name === name && node.alive && node.stage === 'ready')),
  )
}

/** The status lists a new machine before the leader knows it, so only that refusal is retried. */
async function approve(id: string) {
  const attempt = () =>
    site.operator.runCommand('node', 'approve', id, '--yes').then(
      () => '',
      ({ message }) => !message.includes('no node is called') && message,
    )
  const failure = await until(`the leader knows ${id}`, attempt, { timeoutMs: 600_000, everyMs: 20_000 })
  expect(failure).toBe('')
}

beforeAll(async () => {
  site = await EncryptedSite.start()
  writeFileSync(
    site.path('s3-keys'),
    `aws_access_key_id = shop\naws_secret_access_key = ${SECRETS.bucket}\n`,
    { mode: 0o600 },
  )
  const backups = { s3: 'https://192.0.2.1/backups/shop', s3_region: 'shop', s3_credentials_file: 's3-keys' }
  const files = [{ path: '/srv/written', content: SECRETS.written }]
  site.mask('cloud-init.target', 'muster-screen.service', 'systemd-timesyncd.service')
  await site.build('shop', 3, { disk_encryption: true, write_files: files }, { backups })
  a = await site.install('a', 'shop', { time })
  b = await site.install('b', 'shop', { time })
  c = await site.install('c', 'shop', { time, firmware: 'Secure Boot' })
}, SLOW_MS)
afterAll(() => site?.[Symbol.asyncDispose]())

step(
  'machines still form a cluster after power cuts while their disks are being encrypted or bound to unlock servers',
  async () => {
    const powerCutConditions = new Map([
      [a, '[ -e /dev/mapper/muster-data ]'],
      [b, '[ ! -e /oem/encrypted/new ]'],
    ])
    await all(async (box) => {
      await box.powerOn()
      await box.waitForOutput('disk: erasing and encrypting')
      if (powerCutConditions.has(box))
        await box.until(powerCutConditions.get(box) ?? '').then(() => box.powerOn())
      await box.waitForOutput('login:')
    })
    await a.until(`${HEADER} | grep -aq '"9":'`)
    await a.powerOn()
    await a.waitForOutput('login:')
    await all((box) => boundTo(2, box))
    await ready('a', 'b', 'c')
  },
)

step(
  'the encrypted data partition grows to fill the disk without causing any systemd unit to fail',
  async () => {
    expect(await c.run('dmesg | grep -i "secure boot"')).toContain('enabled')
    expect(await a.run('systemctl --failed --no-legend; cat /run/muster-cloud-config/faults')).toBe('')
    expect(Number(await a.run('df --output=size -m /var/lib/rancher | tail -n 1'))).toBeGreaterThan(6_000)
    expect(await a.run('muster disk check')).toMatch(/^protected.*(\n[bc] unlocks it){2}$/)
  },
)

step('the raw bytes of encrypted disks expose no network token, passphrase, log or volume data', async () => {
  await all((box) =>
    box.run(
      `echo ${SECRETS.volume} | tee ${VOLUME} /usr/local/muster/note; logger ${SECRETS.log}; journalctl --sync; sync`,
    ),
  )
  const passphrase = await a.run('cat /usr/local/.disk-passphrase')
  const tokens = (await a.run('cat /oem/muster-cluster /oem/90_custom.yaml')).match(/muster1[^"]+/g) ?? []
  expect(tokens).toHaveLength(2)
  await cutAll()
  const secrets = [...Object.values(SECRETS), ...tokens, passphrase, site.read('recovery-key')]
  const harmless = site.read('ssh.pub')
  for (const box of [a, b, c])
    expect(await box.qemu.findPlaintext([harmless, ...secrets])).toEqual([harmless])
})

step(
  'three machines unlock each other’s encrypted disks after a power cut, even with new IP addresses',
  async () => {
    await site.renumber()
    await all((box) => box.powerOn().then(() => box.waitForOutput('disk: unlocked')))
    await all((box) => box.until('[ ! -e /run/muster-disk/shut ]'))
    await all(async (box) => expect(await box.run(`cat ${VOLUME}`)).toBe(SECRETS.volume))
    expect(await a.run(`journalctl --directory=/var/log/journal --grep=${SECRETS.log}`)).toContain(
      SECRETS.log,
    )
  },
)

step(
  'an encrypted disk stays locked, and the console shows what the machine is waiting for, if all unlock servers are off at boot',
  async () => {
    await cutAll()
    await a.powerOn()
    await a.waitForOutput('The disk of a is locked. It waits for')
    await a.waitForOutput(site.addressOf('a'))
    expect(await a.run('cat /run/initramfs/cos-state/boot_assessment')).not.toContain('muster_active')
    expect(await site.ssh('root', 'a', 'id', `${newRecoveryKey()}\n`)).toMatch(
      /^(?!.*uid=).*this disk needs/s,
    )
  },
)

step(
  '`node remove` refuses to remove a machine that is needed to unlock another machine’s encrypted disk',
  async () => {
    await b.powerOn()
    await ready('a', 'b')
    await expect(site.operator.runCommand('node', 'remove', 'b', '--yes')).rejects.toThrow(
      'could unlock the disk of a',
    )
  },
)

step(
  'the encrypted disk of a revoked machine stays locked even on the cluster’s LAN, until the recovery key is typed at its console',
  async () => {
    await site.operator.runCommand('node', 'revoke', 'c', '--yes')
    for (const box of [a, b]) await boundTo(1, box)
    await c.powerOn()
    await c.waitForOutput('The disk of c is locked')
    await expect(c.run('muster disk check')).rejects.toThrow(
      /(\n[ab]: the unlock server does not answer on this LAN){2}/,
    )
    await c.qemu.type(`${site.read('recovery-key')}\n`)
    await c.waitForOutput('login:')
    expect(await c.run(`cat ${VOLUME}`)).toBe(SECRETS.volume)
    await c.qemu.cutPower()
  },
)

step(
  'the status reports a machine that cannot unlock its encrypted disk, and the recovery key unlocks that disk over SSH',
  async () => {
    await b.qemu.cutPower()
    await site.operator.until('a warning', ({ problems }) =>
      problems.some(({ code }) => code === 'disk.locked-out.a'),
    )
    await a.powerOn()
    await a.waitForOutput('It waits for b.')
    expect(await site.ssh('root', 'a', '', `${site.read('recovery-key')}\n`)).toContain(
      'the disk is unlocked',
    )
  },
)

step(
  'a machine with an encrypted disk is assigned two unlock servers when it joins a cluster, and again after a factory reset',
  async () => {
    c = await site.install('c', 'shop', { time })
    const joins = async (): Promise<string> => {
      await c.waitForOutput('disk: erasing and encrypting')
      await c.waitForOutput('login:')
      await c.until('[ -e /run/muster.sock ]')
      const { id } = JSON.parse(await c.run('muster status --json || true')).self
      await site.operator.until('it waits', ({ nodes }) => nodes.some((node) => node.id === id))
      await approve(id)
      await all((box) => boundTo(2, box))
      return id
    }
    await Promise.all([b.powerOn(), c.powerOn()])
    await ready('a', 'b')
    const first = await joins()
    await c.run(`touch ${VOLUME}`)
    await site.operator.runCommand('node', 'reset', first, '--yes')
    expect(await joins()).not.toBe(first)
    await c.run(`test ! -e ${VOLUME}`)
    await c.qemu.cutPower()
    expect(await c.qemu.findPlaintext(Object.values(SECRETS))).toEqual([])
  },
)
