/**
 * Follows docs/updating-muster.md on three servers of the previous release, with the real k3s and its add-ons, and
 * with SeaweedFS as the bucket. Each test builds on those before it.
 */
import { rmSync } from 'node:fs'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { installRelease, PREVIOUS_RELEASE, release } from '../../lab/machines/released.ts'
import {
  ADDRESS,
  createRecoverySite,
  eventually,
  outputOf,
  type RecoverySite,
  recoveryPrograms,
} from '../../lab/recovery/site.ts'
import {
  checkApps,
  first,
  installApps,
  kubectlOf,
  muster,
  page,
  tillVolume,
  untilAnswering,
} from '../../lab/recovery/steps.ts'
import { RELEASES } from '../../sim/engine/releases.ts'
import { cachedProgram, statusOf } from '../e2e/cluster.ts'
import { describeNeeds } from '../k3s/tested-program.ts'
import { listedOn, SOON } from '../k3s/volume-checks.ts'
import { leaveOut } from '../left-out.ts'
import { expectNoneRefused } from '../releases/refused-messages.ts'

const NAME = 'a cluster of the previous muster release with apps, a volume and off-site backups'
const BUCKET = 's3://backups/shop-12'
const programs = recoveryPrograms(process.env)

/** Lists the processes of k3s, the mesh (with wireguard-go), Traefik, CoreDNS and the apps, with their PIDs. */
const servingProcesses = (host: LabHost): Promise<string> =>
  outputOf(
    host.exec([
      'sh',
      '-ec',
      `pgrep -lx 'k3s|k3s-server'; pgrep -lx 'containerd|wireguard-go|traefik|coredns'; pgrep -lx busybox -P "$(pgrep -d, containerd-shim)" || true`,
    ]),
  )

if (programs === null) leaveOut(NAME, 'K3S_BIN, K3S_IMAGES, WEED_BIN and HELM_BIN')
else
  describeNeeds(['containerd', 'images'], NAME, () => {
    let site: RecoverySite
    let processesBefore: string[]
    let updateBeganAt: number
    let volumeSavedAt: Date
    /** The till's rows at a time between the old release's backup and the new release's backup. */
    let laterRows: string
    const rows = () => page(site, ADDRESS, 'till', 'rows')
    const kubectl = (line: string) => kubectlOf(site)(line.split(' '))

    beforeAll(async () => {
      site = await createRecoverySite(await cachedProgram(), programs, (line) =>
        process.stderr.write(`${line}\n`),
      )
      const released = await release(PREVIOUS_RELEASE)
      const previous = installRelease(site.lab, released)
      rmSync(released.directory, { recursive: true })
      for (const host of site.servers) host.install(previous)
      await installApps(site)
      for (const addOn of ['traefik', 'coredns']) {
        const deployment = `deployment/${addOn} -n kube-system`
        await vi.waitFor(async () => expect(await kubectl(`get ${deployment}`)).toMatch(/ ([23])\/\1 /), SOON)
        await kubectl(`rollout status ${deployment}`)
      }
      await vi.waitFor(
        async () => expect(await kubectl('get pods -A')).not.toMatch(/Terminating|Pending|Creating/),
        SOON,
      )
      await kubectl('create configmap before-the-update')
      expect(await muster(site, 'snapshot save before-the-update')).toContain(BUCKET)
      const { backup, places } = await listedOn(first(site), 'default/till')
      expect(places).toContain(BUCKET)
      volumeSavedAt = new Date(backup?.at ?? expect.fail('the volume has no backup'))
      await untilAnswering(site, Date.now())
      processesBefore = await Promise.all(site.servers.map(servingProcesses))
    })
    afterAll(() => site?.lab.destroy())

    it('can be updated to the current muster one machine at a time', async () => {
      laterRows = await rows()
      updateBeganAt = Date.now()
      const holder = (await statusOf(first(site))).cluster.address?.holder
      const rank = ({ name }: LabHost): number => Number(name === holder)
      for (const host of site.servers.toSorted((a, b) => rank(a) - rank(b))) {
        const previous = await muster(site, 'version', host)
        host.install({ argv: [`${SHARED_PATH}/muster`], bundle: null })
        expect(await muster(site, 'version', host)).not.toBe(previous)
        // Like `systemctl restart muster`, this sends SIGTERM to the daemon only.
        await host.stop()
        await host.startDaemon()
        await eventually('the new daemon answers', () => host.status())
        await muster(site, 'status --wait ready', host)
      }
      expect((await statusOf(first(site))).cluster.level).toBe(RELEASES.previous.level)
      await expectNoneRefused(site.servers)
    })

    it('continues its off-site backups after muster is updated', async () => {
      expect(await muster(site, 'snapshot save after-the-update')).toContain(BUCKET)
      await muster(site, 'volume save till')
      await vi.waitFor(
        async () =>
          expect(await tillVolume(site)).toMatchObject({ offSite: { place: BUCKET }, problems: [] }),
        SOON,
      )
    })

    it('answers every request to the example app while muster is updated', async () => {
      await untilAnswering(site, Date.now())
      const requests = site.requests.filter(
        (request) => request.site === 'shop' && request.at >= updateBeganAt,
      )
      site.log(
        `${requests.length} requests, the slowest in ${Math.max(...requests.map(({ tookMs }) => tookMs))} ms`,
      )
      expect(requests.filter(({ failure }) => failure !== null)).toEqual([])
      expect(requests.length).toBeGreaterThan(100)
    })

    it('keeps k3s, the mesh, Traefik, CoreDNS and the apps running without a restart while muster is updated', async () => {
      for (const name of ['traefik', 'coredns', 'busybox']) expect(processesBefore.join()).toContain(name)
      expect(await Promise.all(site.servers.map(servingProcesses))).toEqual(processesBefore)
    })

    it('can restore a pre-update volume backup from S3 after muster is updated', async () => {
      for (const host of site.servers)
        await outputOf(host.exec(['sh', '-c', `rm -rf ${STATE_PATH}/volumes/*/default/till`]))
      await muster(site, `volume restore till --at ${volumeSavedAt.toISOString()} --yes`)
      await untilAnswering(site, Date.now())
      await checkApps(site)
      expect(await rows()).not.toContain(laterRows)
    })

    it('can restore a pre-update datastore backup from S3 after muster is updated', async () => {
      await kubectl('delete configmap before-the-update')
      await kubectl('create configmap after-the-update')
      await muster(site, `snapshot restore ${BUCKET}/before-the-update --yes`)
      await muster(site, 'status --wait ready --timeout 15m')
      expect((await kubectl('get configmaps')).match(/\w+-the-update/g)).toEqual(['before-the-update'])
      await untilAnswering(site, Date.now())
      await eventually('every server serves the apps', () => checkApps(site).then(() => true))
    })
  })
