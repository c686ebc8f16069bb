/** Breaks an app with a volume while a client writes to it, and undoes each mistake. The tests build on each other. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { type Cluster, createCluster, logged, startAll, statusOf } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { K3S_LAB, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { SOON, succeeds } from '../k3s/volume-checks.ts'

/** A web server that appends rows to a file, and acknowledges a row only after syncing it to disk. */
const SERVER = `busybox mkdir -p /www/cgi-bin
busybox printf '#!/usr/bin/busybox sh\\n%s\\n' 'echo $QUERY_STRING >>/www/data/rows && busybox sync /www/data/rows && busybox printf "\\r\\nok"' >/www/cgi-bin/add
busybox chmod +x /www/cgi-bin/add
echo started >>/www/data/starts
exec busybox httpd -f -p 8080 -h /www`
const LEDGER = `apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: books, namespace: shop, annotations: {muster.dev/backup-pause: 30s}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger, namespace: shop}
spec:
  selector: {matchLabels: {app: ledger}}
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: ledger, build: first}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 3
      containers: [{name: web, image: "ledger:1", imagePullPolicy: Never, volumeMounts: [{name: data, mountPath: /www/data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: books}}]
`

describeNeeds(['containerd', 'images'], 'an app with a volume and an uploaded container image', () => {
  let cluster: Cluster
  let server: LabHost
  const acknowledged: string[] = []

  const tryMuster = (line: string) => server.muster(line.split(' '), { timeoutMs: 2 * TIMEOUT_MS })
  const muster = (line: string) => succeeds(tryMuster(line))
  const sh = (script: string) => succeeds(server.exec(['sh', '-ec', script]))
  const apply = (text: string, flags = '--yes') =>
    tryMuster(`app apply ${cluster.lab.share('ledger.yaml', text)} ${flags}`)
  const get = async (path: string) =>
    (await server.exec(['curl', '-fsm', '40', `http://127.0.0.1:8080/${path}`])).stdout
  const versions = async (): Promise<{ version: number }[]> =>
    JSON.parse(await muster('app history ledger --json')).versions

  async function upload(name: string, script: string): Promise<string> {
    await writeImages(join(cluster.lab.directory, 'shared/ledger.tar'), [
      { names: [name], files: ['/usr/bin/busybox'], command: ['busybox', 'sh', '-ec', script] },
    ])
    return `--image ${SHARED_PATH}/ledger.tar`
  }
  async function addRow(): Promise<boolean> {
    const row = crypto.randomUUID()
    return (await get(`cgi-bin/add?${row}`)).endsWith('ok') && acknowledged.push(row) > 0
  }
  /** Makes the mistake, and keeps writing rows until the app is down. */
  async function breakWith(mistake: () => Promise<unknown>): Promise<void> {
    await Promise.all([mistake(), expect.poll(addRow, { ...SOON, interval: 300 }).toBe(false)])
  }
  async function expectAllRows(): Promise<void> {
    await expect.poll(addRow, SOON).toBe(true)
    const rows = await get('data/rows')
    expect(acknowledged.filter((row) => !rows.includes(row))).toEqual([])
  }
  /** A restore sets aside what the volume held before. */
  async function expectNoWriteToEmptyVolume(): Promise<void> {
    expect(await sh('find /var/lib/rancher/k3s/storage -path "*.aside-*/starts"')).toBe('')
  }
  async function formCluster(host: LabHost, backups: string): Promise<void> {
    server = host
    await sh(`${backups} /var/lib/usb`)
    await startAll([server])
    await serversOf(cluster, [server])
  }

  beforeAll(async () => {
    cluster = await createCluster({
      ...K3S_LAB,
      name: 'app-undo',
      hosts: 2,
      expect: 1,
      distribution: 'k3s',
      settings: { bin: testedK3s.binary, args: [...WITH_ADD_ONS, '--disable=traefik'] },
      more: { backups: { folder: '/var/lib/usb' } },
    })
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await formCluster(cluster.host(1), 'mkdir')
  })
  afterAll(() => cluster?.lab.destroy())

  it('starts after the first `app apply`, and stores the rows that a client writes', async () => {
    await succeeds(apply(LEDGER, await upload('ledger:1', SERVER)))
    await expectAllRows()
  })

  it('can be rolled back after an update with a mistyped image tag', async () => {
    await breakWith(() => succeeds(apply(LEDGER.replace('ledger:1', 'ledger:l'))))
    await muster('app rollback ledger')
    await expectAllRows()
  })

  it('can be rolled back after a crashing image was uploaded under the same tag', async () => {
    await breakWith(async () =>
      succeeds(apply(LEDGER.replace('first', 'second'), await upload('ledger:1', 'exit 1'))),
    )
    await muster('app rollback ledger --wait')
    await expectAllRows()
  })

  it('is restored by `app rollback` after Kubernetes accepted some objects of an update and rejected another', async () => {
    const broken = LEDGER.replace('  strategy', '  replicas: 0\n  strategy').replace('WriteOnce', 'WriteMany')
    await breakWith(async () => expect((await apply(broken)).stderr).toContain('Kubernetes refuses ledger'))
    await muster('app rollback ledger')
    await expectAllRows()
  })

  it('regains the data of an accidentally deleted PVC through `app rollback`', async () => {
    const mistyped = LEDGER.replace('name: books', 'name: boks').replace(
      'claimName: books',
      'claimName: book',
    )
    await breakWith(() => succeeds(apply(mistyped, '--name ledger --yes')))
    await muster('app rollback ledger --yes --wait')
    await expectAllRows()
    await expectNoWriteToEmptyVolume()
  })

  it('regains its data after `app remove`, even if the first `app rollback` is killed during the restore', async () => {
    await breakWith(() => muster('app remove ledger --yes'))
    const killedRollback = `"$@" app rollback ledger >${DISK_PATH}/rollback.log 2>&1 &
      until grep -q '^shop/books: ' ${DISK_PATH}/rollback.log; do kill -0 $!; sleep 0.05; done; kill -9 $!`
    await succeeds(
      server.exec(['sh', '-ec', killedRollback, 'sh', ...server.program.argv], { timeoutMs: TIMEOUT_MS }),
    )
    expect(await muster('app list')).not.toContain('ledger')

    await muster('app rollback ledger --wait')
    await expectAllRows()
    await expectNoWriteToEmptyVolume()
    expect(JSON.parse(await muster('volume list --json')).volumes).toMatchObject([{ claim: 'shop/books' }])
  })

  it('keeps only five versions in `app history`', async () => {
    expect((await versions()).map(({ version }) => version)).toEqual([expect.any(Number), 6, 7, 8, 9])
    await expect.poll(() => muster('history'), SOON).toMatch(/no\s+kept\s+version\s+of\s+ledger/)
  })

  it('can be rolled back even if an update left a StatefulSet pod stuck, because muster replaces that pod', async () => {
    const notes = (image: string): string =>
      cluster.lab.share(
        'notes.yaml',
        `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: notes}
spec:
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, command: [busybox, sleep, 1d], image: "${image}", imagePullPolicy: Never}]}
`,
      )
    await muster(`app apply ${notes('busybox:1.37.0')} --wait`)
    await muster(`app apply ${notes('busybox:typo')}`)
    await expect.poll(() => muster('app list'), SOON).toContain('cannot pull the image')
    expect(await muster('app rollback notes --wait')).toContain('notes is ready')
  })

  it('is recovered with every acknowledged write and its version history after the loss of all machines', async () => {
    await muster('volume save shop/books')
    await expect.poll(() => muster('status'), SOON).toMatch(/off site with app +1 of 1 volumes/)
    await muster('snapshot save last')
    await sh(`cp -a /var/lib/usb ${DISK_PATH}`)
    cpSync(join(server.access.stateDirectory, '../usb'), join(cluster.lab.directory, 'shared/usb'), {
      recursive: true,
    })
    await cluster.lab.powerOff(server)
    await formCluster(cluster.host(2), `cp -a ${SHARED_PATH}/usb`)
    expect(await muster('snapshot recover --yes')).toContain('Everything in the backup came back')
    await expectAllRows()
    expect(await muster('app show ledger --revision 8')).toContain('boks')
  })

  it('has its old versions deleted if the disk is nearly full, and the status reports app.history-trimmed', async () => {
    await succeeds(
      apply(LEDGER.replace('ledger:1', 'ledger:2'), `${await upload('ledger:2', `${SERVER} -v`)} --wait`),
    )
    await sh(`case $(findmnt -no SOURCE -T ${STATE_PATH}) in /dev/loop*) ;; *) exit 1 ;; esac
      fallocate -l $(( $(stat -fc '(%a - %b * 13 / 100) * %S' ${STATE_PATH}) )) ${DISK_PATH}/filler`)
    await expect
      .poll(async () => (await statusOf(server)).problems.map(({ code }) => code), SOON)
      .toContain('app.history-trimmed')
    // An earlier version stays until this one has been ready for as long.
    await expect.poll(versions, SOON).toMatchObject([{ version: 10, current: true }])
    await expect.poll(() => logged(server, 'app.image-removed'), SOON).toHaveLength(1)
    await expectAllRows()
  })
})
