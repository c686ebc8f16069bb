/** What happens to a cluster apart from muster's commands: a power cut, stops, a lost data disk, and work through Kubernetes. */
import { ADMINS, callAs } from '../../kubernetes/administrator.ts'
import type { LabHost } from '../../machines/host.ts'
import { WaitTimeoutError } from '../../machines/until.ts'
import { APP, CLAIM, JOURNAL_CLAIM } from './app.ts'
import { missingRows } from './oracle.ts'
import { type Scene, selfOf, type } from './scene.ts'
import type { Incident } from './steps.ts'

/** The time after which a failover or a handover would have happened. */
const FAILOVER_MS = 75_000
/** How long muster may take to offer the standby's copy of a volume that has lost its disk. */
const OFFER_MS = 420_000
const NAMESPACE = '/api/v1/namespaces/default'
const DEPLOYMENT = `/apis/apps/v1/namespaces/default/deployments/${APP}`

/** Returns false if the app is not installed, or has no standby. */
export async function undergo(incident: Incident, scene: Scene): Promise<boolean> {
  const { session, audit } = scene
  const { site } = session
  const standby = scene.isInstalled ? await audit.protectingStandby() : null
  const primary = session.writer
  if (standby === null || primary === null) return false

  const whileAppStays = (): Promise<unknown> =>
    session
      .until('the app starts elsewhere', () => session.writer !== primary, FAILOVER_MS)
      .catch(ignoreTimeout)

  switch (incident) {
    case 'power-cut':
      session.transcript.note(`${primary.name} loses its power`)
      await session.cutPower(primary)
      await whileAppStays()
      break
    case 'clean-stop':
      session.transcript.note(`muster stops on ${primary.name}`)
      await primary.stop()
      await whileAppStays()
      await site.startDaemon(primary)
      break
    case 'clean-reboot':
      session.transcript.note(`${primary.name} shuts down`)
      await primary.stop()
      await site.powerOff(primary)
      await whileAppStays()
      break
    case 'cordon':
      await whileCordoned(scene, standby, () =>
        session.until(
          'another machine is the standby',
          async () => (await audit.protectingStandby()) !== standby,
        ),
      )
      break
    case 'drain':
      await whileCordoned(scene, selfOf(scene, primary).name, async () => {
        for (const pod of await appPods(scene)) await kubectl(scene, 'DELETE', `${NAMESPACE}/pods/${pod}`)
        await whileAppStays()
      })
      break
    case 'data-disk-loss':
      await loseDataDisk(scene, primary, standby)
      break
    case 'claim-delete':
      await deleteClaims(scene)
      break
  }
  return true
}

function ignoreTimeout(error: unknown): void {
  if (!(error instanceof WaitTimeoutError)) throw error
}

/** Repeats a request until Kubernetes has answered it. Returns null if the object does not exist. */
async function kubectl(
  { session }: Scene,
  method: string,
  path: string,
  body?: object,
): Promise<string | null> {
  if (method !== 'GET') session.transcript.note(`${method} ${path} ${JSON.stringify(body) ?? ''}`)
  const { status, text } = await session.until(`${method} ${path}`, async () => {
    const response = await callAs(await session.server(), ADMINS.k3s, method, path, body)
    return (response.status < 300 || response.status === 404) && response
  })
  return status === 404 ? null : text
}

async function appPods(scene: Scene): Promise<string[]> {
  const list: { items: { metadata: { name: string } }[] } = JSON.parse(
    (await kubectl(scene, 'GET', `${NAMESPACE}/pods`)) ?? '',
  )
  return list.items.map(({ metadata }) => metadata.name).filter((name) => name.startsWith(APP))
}

async function whileCordoned(scene: Scene, node: string, work: () => Promise<unknown>): Promise<void> {
  await kubectl(scene, 'PATCH', `/api/v1/nodes/${node}`, { spec: { unschedulable: true } })
  await work()
  await kubectl(scene, 'PATCH', `/api/v1/nodes/${node}`, { spec: { unschedulable: false } })
}

/**
 * The primary returns at once without its volumes, so nothing fails over. A cordon then ends the pairing, and the
 * standby's copy must survive that, because it has rows that no backup has.
 */
async function loseDataDisk(scene: Scene, primary: LabHost, standby: string): Promise<void> {
  const { session, audit } = scene
  session.transcript.note(`${primary.name} loses its data disk`)
  await session.site.powerOff(primary)
  const keeps = session.rowsInStandbyCopy
  session.record({ kind: 'rewind-allowed', keeps })
  session.site.eraseVolumes(primary)
  await session.site.powerOn(primary)

  await whileCordoned(scene, standby, async () => {
    const findCopies = async () => {
      // If the primary was slow to boot, the volumes have failed over after all.
      if (session.writer !== primary) return []
      const copies = await Promise.all([JOURNAL_CLAIM, CLAIM].map((claim) => audit.setAside(claim)))
      const complete = copies.map((list) =>
        list.findLast(({ rows }) => missingRows('', keeps, rows).length === 0),
      )
      return complete.every((copy) => copy !== undefined) && complete
    }
    const copies = await session
      .until('muster offers the standby’s copies', findCopies, OFFER_MS)
      .catch(ignoreTimeout)
    session.check(copies ? [] : ['the standby’s copy of a volume that has lost its disk cannot be restored'])

    await kubectl(scene, 'PATCH', DEPLOYMENT, { spec: { replicas: 0 } })
    for (const { claim, flags } of copies ?? []) {
      await session.until(`${claim} is restored`, async () => {
        const terminal = await session.server()
        return (
          (await type({ ...scene, terminal }, 'volume', 'restore', claim, ...flags, '--yes')).exitCode === 0
        )
      })
    }
    await kubectl(scene, 'PATCH', DEPLOYMENT, { spec: { replicas: 1 } })
  })
}

/** Deletes the app as `helm uninstall` would. `app rollback` must later bring it back with every row. */
async function deleteClaims(scene: Scene): Promise<void> {
  const { session } = scene
  const paths = [CLAIM, JOURNAL_CLAIM].map(
    (claim) => `${NAMESPACE}/persistentvolumeclaims/${claim.split('/')[1]}`,
  )

  for (const path of [DEPLOYMENT, ...paths]) await kubectl(scene, 'DELETE', path)
  for (const path of paths)
    await session.until(`${path} has gone`, async () => (await kubectl(scene, 'GET', path)) === null)
  session.record({ kind: 'saved', rows: session.ledger.rows })

  await session.until(
    'the manifest is removed',
    async () => (await type(scene, 'app', 'remove', APP, '--yes')).exitCode === 0,
  )
}
