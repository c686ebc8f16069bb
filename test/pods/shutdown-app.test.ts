/** Tests an app during a cluster shutdown (protocol rule 15), with real controllers, kubelets and containers. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { pauseImage } from '../../lab/k3s/pause.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { powerButtons } from '../../lab/machines/power-button.ts'
import { logged, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf, PROGRAM, settings } from '../k3s/clusters.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const BUSYBOX = 'lab.test/busybox:1'
const DEPLOYMENTS = '/apis/apps/v1/namespaces/default/deployments'
const BOOKS = `${DISK_PATH}/books`
/** The app's script. Like a database, the app needs a few seconds to close its files after SIGTERM. */
const TILL = `trap 'busybox sleep 3; echo closed >>/books; exit' TERM; echo opened >>/books
  while :; do busybox sleep 1; done`

/** The hostPort makes Kubernetes put each replica on a different machine. */
const deployment = (replicas: number): object => ({
  metadata: { name: 'till' },
  spec: {
    replicas,
    selector: { matchLabels: { app: 'till' } },
    template: {
      metadata: { labels: { app: 'till' } },
      spec: {
        volumes: [{ name: 'books', hostPath: { path: BOOKS, type: 'FileOrCreate' } }],
        containers: [
          {
            name: 'till',
            image: BUSYBOX,
            imagePullPolicy: 'Never',
            command: ['/usr/bin/busybox', 'sh', '-c', TILL],
            ports: [{ containerPort: 80, hostPort: 8080 }],
            volumeMounts: [{ name: 'books', mountPath: '/books' }],
          },
        ],
      },
    },
  },
})

describeNeeds(['containerd'], 'an app on a server and an agent', () => {
  it('is stopped gracefully by `muster shutdown`, and runs again after the machines boot', async () => {
    const cluster = await createK3sCluster({ name: 'k3s-shutdown-app', hosts: 2 })
    const { lab } = cluster
    const hosts = [...lab.hosts]
    const buttons = powerButtons(lab)
    const scratch = mkdtempSync(join(tmpdir(), 'muster-pods-'))
    onTestFinished(async () => {
      rmSync(scratch, { recursive: true })
      await buttons.stop()
      await lab.destroy()
    })
    const archive = join(scratch, 'till.tar')
    const names = [BUSYBOX, await pauseImage(cluster.host(1), testedK3s.binary ?? PROGRAM)]
    const command = ['/usr/bin/busybox', 'sleep', '2147483647']
    await writeImages(archive, [{ names, files: ['/usr/bin/busybox'], command }])
    const published = await (await OriginServer.start(lab)).publish(archive, 'till.tar')
    cluster.upWith('muster', { settings: { ...settings({ images: [{ name: 'till.tar', ...published }] }) } })
    const start = (host: LabHost) => host.startDaemon({ env: buttons.env })
    await Promise.all(hosts.map(start))
    const [{ host: server } = expect.fail('one is a server')] = await expectOneCluster(cluster, hosts, 1)

    const books = () =>
      Promise.all(hosts.map(async (host) => (await host.exec(['cat', BOOKS])).stdout.trim()))
    const untilFilesContain = (lines: string) =>
      expect.poll(books, { timeout: TIMEOUT_MS, interval: 1_000 }).toEqual([lines, lines])
    const created = await machineOf(cluster, server).call('POST', DEPLOYMENTS, deployment(hosts.length))
    expect(created.status, created.text).toBe(201)
    await untilFilesContain('opened')

    const { exitCode, stdout } = await server.muster(['shutdown', '--yes'], { timeoutMs: TIMEOUT_MS })
    expect([exitCode, stdout]).toEqual([0, expect.stringContaining('the apps have stopped: 2 pods')])
    await untilSeen(hosts, 'both are off', () => buttons.off.length === hosts.length)
    for (const { host } of buttons.off) {
      await lab.powerOn(host)
      await start(host)
    }
    await untilFilesContain('opened\nclosed\nopened')
    expect(hosts.flatMap((host) => logged(host, 'failover.begun'))).toEqual([])
  })
})
