/** Restores the datastore backups of earlier releases. The first release, 0536c11, did not make backups. */
import { cpSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import {
  DEBIAN_12_RELEASE,
  installRelease,
  LAST_LEVEL_16_RELEASE,
  LAST_LEVEL_18_RELEASE,
  LEVEL_15_RELEASE,
  LEVEL_16_RELEASE,
  LEVEL_17_RELEASE,
  LEVEL_18_RELEASE,
  LEVEL_19_RELEASE,
  PREVIOUS_RELEASE,
  release,
  SETTINGS_BACKUP_RELEASE,
} from '../../lab/machines/released.ts'
import { startAll } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { createK3sCluster, serversOf } from '../k3s/clusters.ts'
import { callApi, TIMEOUT_MS } from '../k3s/machines.ts'
import { localClaim } from '../k3s/objects.ts'
import { succeeds } from '../k3s/volume-checks.ts'

const DEFAULT = '/api/v1/namespaces/default'
const FOLDER = '/var/lib/usb'
const WITH_SETTINGS = [
  SETTINGS_BACKUP_RELEASE,
  LAST_LEVEL_16_RELEASE,
  LEVEL_17_RELEASE,
  LEVEL_18_RELEASE,
  LAST_LEVEL_18_RELEASE,
  LEVEL_19_RELEASE,
  PREVIOUS_RELEASE,
]
const WITH_VOLUMES = [LEVEL_16_RELEASE, ...WITH_SETTINGS]
const muster = (host: LabHost, line: string) =>
  succeeds(host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))
const sh = (host: LabHost, script: string) => succeeds(host.exec(['sh', '-ec', script]))

it.each([DEBIAN_12_RELEASE, LEVEL_15_RELEASE, ...WITH_VOLUMES])(
  'a backup made by muster release %s works with the current `snapshot recover` and `snapshot restore` on a new machine',
  async (commit) => {
    const released = await release(commit)
    onTestFinished(() => rmSync(released.directory, { recursive: true }))
    const cluster = await createK3sCluster({
      name: 'older-backups',
      hosts: 2,
      expect: 1,
      more: { backups: { folder: FOLDER } },
    })
    const { lab } = cluster
    onTestFinished(() => lab.destroy())
    const [lost, replacement] = [cluster.host(1), cluster.host(2)]
    lost.install(installRelease(lab, released))
    await sh(lost, `mkdir ${FOLDER}`)
    await startAll([lost])
    await serversOf(cluster, [lost])
    const metadata = { name: 'till' }
    await callApi(lost, 'POST', `${DEFAULT}/configmaps`, { body: { metadata, data: { commit } } })
    const volume = localVolume('till', lost.name, 'default')
    const { path } = volume.spec.local
    const hasVolumeBackups = WITH_VOLUMES.includes(commit)
    if (hasVolumeBackups) {
      await sh(lost, `mkdir -p ${path}; echo monday >${path}/books`)
      await callApi(lost, 'POST', `${DEFAULT}/persistentvolumeclaims`, { body: localClaim('till') })
      await callApi(lost, 'POST', '/api/v1/persistentvolumes', { body: volume })
      await muster(lost, 'volume save till')
    }
    await muster(lost, 'snapshot save last')
    await sh(lost, `cp -a ${FOLDER} ${DISK_PATH}`)
    cpSync(join(lost.access.stateDirectory, '../usb'), join(lab.directory, 'shared/usb'), { recursive: true })
    await lab.powerOff(lost)

    await sh(replacement, `cp -a ${SHARED_PATH}/usb ${FOLDER}`)
    await startAll([replacement])
    await serversOf(cluster, [replacement])
    const saved = async () =>
      JSON.parse((await callApi(replacement, 'GET', `${DEFAULT}/configmaps/till`)).text).data
    expect(await muster(replacement, 'snapshot recover --yes')).toMatch(
      WITH_SETTINGS.includes(commit)
        ? /is recovered(?!.*does not record them)/s
        : /is recovered.*this backup does not record them/s,
    )
    expect(await saved()).toEqual({ commit })
    if (hasVolumeBackups) expect(await sh(replacement, `cat ${path}/books`)).toBe('monday')

    await callApi(replacement, 'DELETE', `${DEFAULT}/configmaps/till`)
    expect(await saved()).toBeUndefined()
    await muster(replacement, 'snapshot restore last --yes')
    await muster(replacement, 'status --wait ready --timeout 10m')
    expect(await saved()).toEqual({ commit })
  },
)
