/** `muster app apply --image` from a laptop, with the real containerd and no registry. Each test builds on the last. */

import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { supplyAddOns } from '../../lab/k3s/with-add-ons.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { CONFIG_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { type Cluster, logged, startAll, statusOf } from '../e2e/cluster.ts'
import { map } from '../k3s/app-checks.ts'
import { createK3sCluster, serversOf } from '../k3s/clusters.ts'
import { callApi, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { SOON, succeeds } from '../k3s/volume-checks.ts'

const shopWith = (tag: string): string => `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: shop, namespace: default}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: shop, image: "shop:${tag}", imagePullPolicy: Never}]}
`

describeNeeds(['containerd', 'images'], 'a container image that a user uploads with an app', () => {
  let cluster: Cluster
  let server: LabHost
  let lateJoiner: LabHost

  const env = { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml` }
  const onLaptop = (line: string) => cluster.host(3).muster(line.split(' '), { env, timeoutMs: TIMEOUT_MS })
  const archive = () => join(cluster.lab.directory, 'shared/shop.tar')
  const save = (tag: string) =>
    writeImages(archive(), [
      { names: [`shop:${tag}`], files: ['/usr/bin/busybox'], command: ['busybox', 'sleep', `${tag}d`] },
    ])
  const apply = (tag: string, timeout = '5m') =>
    onLaptop(
      `--cluster shop app apply ${cluster.lab.share('shop.yaml', shopWith(tag))} --image ${SHARED_PATH}/shop.tar --timeout ${timeout}`,
    )
  const running = async (): Promise<string[]> => {
    const { text } = await callApi(
      server,
      'GET',
      '/api/v1/namespaces/default/pods?fieldSelector=status.phase%3DRunning',
    )
    return text.match(/(?<="image":")shop:\d/g) ?? []
  }
  async function imagesOn(host: LabHost): Promise<{ repoTags: string[]; pinned: boolean }[]> {
    const { images } = JSON.parse(
      await succeeds(host.exec([testedK3s.binary ?? '', 'crictl', 'images', '-o', 'json'])),
    )
    // Untagged images count too.
    return images.filter((image: object) => !/busybox|rancher/.test(JSON.stringify(image)))
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'k3s-images',
      hosts: 3,
      expect: 1,
      more: { remote: {} },
    })
    ;[server, lateJoiner] = [cluster.host(1), cluster.host(2)]
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await startAll([server])
    await serversOf(cluster, [server])
    const key = await succeeds(onLaptop(`operator new ${DISK_PATH}/key.pem`))
    await succeeds(server.muster(['operator', 'add', key, '--yes']))
    await succeeds(onLaptop(`context add shop ${server.address} --key ${DISK_PATH}/key.pem --yes`))
  })
  afterAll(() => cluster?.lab.destroy())

  it('runs on all machines, including a machine that joins later and loses power just after importing the image', async () => {
    await save('1')
    await succeeds(apply('1'))
    // Pin the token. With `expect: 1`, a machine that is slow to find the server would otherwise form its own cluster.
    const token = await succeeds(server.muster(['token', 'pin', '--config', CONFIG_PATH]))
    const upArguments = cluster.upWith('pinned', { token: token.trim() })
    await lateJoiner.startDaemon({ upArguments })
    await expect
      .poll(() => logged(lateJoiner, 'app.images-imported'), { ...SOON, interval: 200 })
      .toHaveLength(1)
    await cluster.lab.powerOff(lateJoiner)
    await cluster.lab.powerOn(lateJoiner)
    await lateJoiner.startDaemon({ upArguments })
    await expect.poll(running, SOON).toEqual(['shop:1', 'shop:1'])
  })

  it('causes an app.no-image problem if the archive lacks a layer, and the app’s previous version keeps running', async () => {
    await save('2')
    await execa('tar', ['--delete', '--file', archive(), 'layer-0.tar'])
    expect((await apply('2', '10s')).stderr).toContain('the manifest was not applied')
    await expect
      .poll(async () => (await statusOf(server)).problems, SOON)
      .toContainEqual(
        expect.objectContaining({ code: 'app.no-image.shop', message: expect.stringContaining('layer-0') }),
      )
    expect(await running()).toEqual(['shop:1', 'shop:1'])
  })

  it('is updated without restarting k3s', async () => {
    await save('2')
    await succeeds(apply('2'))
    await expect.poll(running, SOON).toEqual(['shop:2', 'shop:2'])
    for (const host of [server, lateJoiner]) {
      await expect
        .poll(
          async () => (await imagesOn(host)).map(({ repoTags, pinned }) => `${repoTags} ${pinned}`).sort(),
          SOON,
        )
        .toEqual(['docker.io/library/shop:1 true', 'docker.io/library/shop:2 true'])
      expect(JSON.stringify((await statusOf(host)).problems)).not.toContain('app.no-image')
      expect(logged(host, 'datastore.ending')).toEqual([])
    }
  })

  it('is deleted once no version in the app’s history needs it', async () => {
    for (let version = 0; version < 5; version++) {
      const file = cluster.lab.share('shop.yaml', map(`version-${version}`))
      await succeeds(onLaptop(`--cluster shop app apply ${file} --name shop --yes`))
    }
    for (const host of [server, lateJoiner]) await expect.poll(() => imagesOn(host), SOON).toEqual([])
    expect(logged(lateJoiner, 'content.removed')).toHaveLength(3)
  })
})
