/** Tests the real k3s on one QEMU machine whose encrypted data directories are mounted after systemd has started. */
import { randomUUID } from 'node:crypto'
import { constants, writeFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect } from 'vitest'
import { type EncryptedMachine, EncryptedSite, TANG } from '../../lab/boot/encrypted-site.ts'
import { SlowTime } from '../../lab/boot/slow-time.ts'
import { supplyBuild, TILL_APP, WITHOUT_METRICS } from '../../lab/k3s/with-add-ons.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { leaveOut } from '../left-out.ts'
import { stepsOf } from './steps.ts'

const SLOW_MS = 3_600_000
/** Shorter than a step's timeout, so that a failure shows the journal. */
const POLL_MS = SLOW_MS - 600_000
const PASSWORD = randomUUID()
const SECRET = `apiVersion: v1
kind: Secret
metadata: {name: till, namespace: default}
stringData: {password: ${PASSWORD}}`
const VOLUME_FILE = '/var/lib/rancher/k3s/storage/*/index.html'
/** These add-ons store nothing on the disk, and are slow to emulate. */
const DISABLED_ADDONS = ['traefik', 'servicelb', 'coredns'].map((name) => `--disable=${name}`)

const k3s = fileIn(process.env, 'K3S_BIN')
const images = fileIn(process.env, 'K3S_IMAGES', constants.R_OK)
if (k3s === null || images === null) leaveOut('k3s on an encrypted disk', 'K3S_BIN and K3S_IMAGES')
else describe('k3s on an encrypted disk', () => runScenario(k3s, images))

function runScenario(program: string, archives: string): void {
  const step = stepsOf(SLOW_MS)
  let site: EncryptedSite
  let a: EncryptedMachine
  let volumeData: string

  beforeAll(async () => {
    site = await EncryptedSite.start()
    site.startTang()
    site.mask('cloud-init.target', 'muster-screen.service', 'systemd-timesyncd.service')
    writeFileSync(site.path('till.yaml'), `${TILL_APP}---\n${SECRET}\n`)
    const distribution = {
      ...(await supplyBuild(site.directory, program, archives)),
      args: [WITHOUT_METRICS, ...DISABLED_ADDONS],
      manifests: [{ file: 'till.yaml' }],
    }
    await site.build('shop', 1, { disk_encryption: { tang: [TANG] } }, { distribution })
    a = await site.install('a', 'shop', { time: new SlowTime(6), memoryMiB: 3_072, diskGiB: 32 })
  }, SLOW_MS)
  afterAll(() => site?.[Symbol.asyncDispose]())

  step('on an encrypted disk, an app from the configured manifests can write to its volume', async () => {
    await a.powerOn()
    await a.waitForOutput('login:')
    await a.eventually(`[ -s ${VOLUME_FILE} ]`, POLL_MS)
    volumeData = await a.run(`cat ${VOLUME_FILE}`)
    expect(volumeData).toMatch(/^[\da-f-]{36}$/)
  })

  step(
    'the kubelet leaves no mounts of a finished pod behind on a machine with an encrypted disk',
    async () => {
      await a.eventually('[ $(ls /var/lib/kubelet/pods | wc -l) = 2 ]', POLL_MS)
      expect(await a.run('grep -c kube-api-access /proc/1/mountinfo')).toBe('2')
    },
  )

  step('the raw bytes of an encrypted disk expose no Kubernetes key, Secret or volume data', async () => {
    const keys = await a.run(
      `cd /var/lib/rancher/k3s/server; grep -rq ${PASSWORD} db && sed -sn 2p tls/server-ca.key tls/client-admin.key &&
      sed -n 's/.*client-key-data: //p' /etc/rancher/k3s/k3s.yaml && cat token /etc/rancher/node/password && sync`,
    )
    expect(keys.split('\n')).toHaveLength(5)
    await a.qemu.cutPower()
    const harmless = site.read('ssh.pub')
    expect(await a.qemu.findPlaintext([harmless, PASSWORD, volumeData, ...keys.split('\n')])).toEqual([
      harmless,
    ])
  })

  step(
    'after a power cut, a Tang server unlocks the encrypted disk and an app resumes with its data',
    async () => {
      await a.powerOn()
      await a.waitForOutput('login:')
      await a.eventually(`[ $(cat ${VOLUME_FILE} | wc -l) -gt 1 ]`, POLL_MS)
      expect(await a.run(`head -n 1 ${VOLUME_FILE}`)).toBe(volumeData)
      expect(await a.run('muster disk check')).toMatch(/^protected/)
    },
  )
}
