/** Checks on one real k3s server that a ready app has its current configuration, and that failing Jobs are reported. */
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, it } from 'vitest'
import { supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { type Cluster, createCluster, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { callApi, K3S_LAB, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { writeChart } from '../k3s/till-chart.ts'
import { SOON, succeeds } from '../k3s/volume-checks.ts'

const configMap = (name: string, price: string, note = ''): string => `---
apiVersion: v1
kind: ConfigMap
metadata: {name: ${name}}
data: {PRICE: "${price}", NOTE: "${note}"}
`

/** Serves the price that it has read at its start. Charts often render empty annotations like these. */
const server = (kind: string, name: string, source: string, tag = 'first'): string => `---
apiVersion: apps/v1
kind: ${kind}
metadata: {name: ${name}}
spec:
  selector: {matchLabels: {app: ${name}}}
  template:
    metadata:
      labels: {app: ${name}, tag: ${tag}}
      annotations:
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: docker.io/library/busybox:1.37.0
          command: [busybox, sh, -c, 'echo "$PRICE" >/tmp/index.html; [ "$PRICE" = bad ] && exec busybox sleep 1d; exec busybox httpd -f -p 8080 -h /tmp']
          env: [{name: PRICE, valueFrom: {${source}}}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
`

describeNeeds(['containerd', 'images'], 'on one server, an app', () => {
  let cluster: Cluster
  let host: LabHost

  const app = (line: string) => host.muster(['app', ...line.split(' ')], { timeoutMs: TIMEOUT_MS })
  const apply = (name: string, text: string, flags = '--wait') =>
    app(`apply ${cluster.lab.share(`${name}.yaml`, text)} --name ${name} --yes ${flags}`)
  const get = async (path: string) => JSON.parse((await callApi(host, 'GET', path)).text)

  async function podsOf(name: string): Promise<{ uid: string; ip: string }[]> {
    const pods: { metadata: { uid: string; deletionTimestamp?: string }; status: { podIP: string } }[] = (
      await get(`/api/v1/namespaces/default/pods?labelSelector=app=${name}`)
    ).items
    return pods
      .filter(({ metadata }) => metadata.deletionTimestamp === undefined)
      .map(({ metadata, status }) => ({ uid: metadata.uid, ip: status.podIP }))
  }

  const pricesOf = async (name: string): Promise<string[]> =>
    await Promise.all(
      (await podsOf(name)).map(async ({ ip }) =>
        (await host.exec(['curl', '-sm', '10', `http://${ip}:8080/`])).stdout.trim(),
      ),
    )

  beforeAll(async () => {
    cluster = await createCluster({
      ...K3S_LAB,
      name: 'app-config',
      hosts: 1,
      expect: 1,
      distribution: 'k3s',
      settings: { bin: testedK3s.binary, args: [...WITH_ADD_ONS, '--disable=traefik,servicelb,coredns'] },
    })
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    host = cluster.host(1)
    await startAll([host])
    await serversOf(cluster, [host])
  })
  afterAll(() => cluster?.lab.destroy())

  it.concurrent('with a failing CronJob or Job is not ready, and sends one alert for each until they pass', async ({
    expect,
  }) => {
    const podSpec = `{restartPolicy: Never, containers: [{name: main, image: "docker.io/library/busybox:1.37.0", command: [busybox, sh, -c, 'exit $PRICE'], envFrom: [{configMapRef: {name: exit-code}}]}]}`
    const jobSpec = `{backoffLimit: 0, template: {spec: ${podSpec}}}`
    const cronJob = `{apiVersion: batch/v1, kind: CronJob, metadata: {name: report}, spec: {schedule: "* * * * *", jobTemplate: {spec: ${jobSpec}}}}`
    const job = `{apiVersion: batch/v1, kind: Job, metadata: {name: import}, spec: ${jobSpec}}`
    const json = async (line: string) =>
      JSON.parse((await host.muster([...line.split(' '), '--json'])).stdout)
    const problems = async () =>
      ((await host.status())?.problems ?? []).filter(({ code }) => /^app\./.test(code))
    const isReady = async (name: string): Promise<boolean> =>
      (await json('app list')).apps.find((row: { name: string }) => row.name === name).ready
    const alerts = async (): Promise<string[]> =>
      (await json('events --all')).events
        .filter(({ message }: { message: string }) => /default\/(report|import)/.test(message))
        .map(({ event }: { event: string }) => event)

    await succeeds(apply('exit-code', configMap('exit-code', '1'), '--json'))
    await succeeds(apply('report', `---\n${cronJob}`, '--json'))
    await succeeds(apply('import', `---\n${job}`, '--json'))
    await expect
      .poll(async () => (await problems()).map(({ code }) => code).sort(), SOON)
      .toEqual(['app.cronjob-failing.default/report', 'app.job-failed.default/import'])
    expect([await isReady('report'), await isReady('import')]).toEqual([false, false])
    expect((await json('app history report')).versions[0].outcome).toBe('not-ready')
    await expect
      .poll(alerts, { timeout: 300_000, interval: 10_000 })
      .toEqual(['problem.appeared', 'problem.appeared'])

    await succeeds(apply('exit-code', configMap('exit-code', '0'), '--json'))
    for (const { hint } of await problems()) {
      const [, command = ''] = /`(kubectl -n default (?:delete|create) [^`]+)`/.exec(hint) ?? []
      await succeeds(host.exec([testedK3s.binary ?? '', ...command.split(' ')]))
    }
    await succeeds(apply('import', `---\n${job}`))
    await expect
      .poll(alerts, SOON)
      .toEqual(['problem.appeared', 'problem.appeared', 'problem.gone', 'problem.gone'])
    expect([await isReady('report'), await isReady('import')]).toEqual([true, true])
  })

  it.concurrent('restarts for a key that its pods read, and for nothing else', async ({ expect }) => {
    const manifest = (price: string, note = '', tag = 'first'): string =>
      configMap('price', price, note) +
      server('Deployment', 'price', 'configMapKeyRef: {name: price, key: PRICE}', tag)
    const rolloutCount = async (): Promise<number> =>
      (await get('/apis/apps/v1/namespaces/default/replicasets?labelSelector=app=price')).items.length

    await succeeds(apply('price', manifest('10')))
    expect(await succeeds(apply('price', manifest('20'), '--dry-run'))).toContain(
      'Deployment default/price reads the changed ConfigMap default/price: its pods restart',
    )
    expect(await succeeds(apply('price', manifest('20')))).toContain('price is ready')
    expect(await pricesOf('price')).toEqual(['20'])

    const pods = await podsOf('price')
    await succeeds(apply('price', manifest('20')))
    await succeeds(apply('price', manifest('20', 'no pod reads this')))
    expect(await podsOf('price')).toEqual(pods)
    expect(await rolloutCount()).toBe(2)

    await succeeds(apply('price', manifest('30', '', 'second')))
    expect(await pricesOf('price')).toEqual(['30'])
    expect(await rolloutCount()).toBe(3)

    await succeeds(app('rollback price --to 1 --wait'))
    expect(await pricesOf('price')).toEqual(['10'])
  })

  it.concurrent('waits for another app’s StatefulSet, which a rollback repairs after a bad Secret', async ({
    expect,
  }) => {
    const secret = (price: string): string =>
      `apiVersion: v1\nkind: Secret\nmetadata: {name: tariff}\nstringData: {PRICE: "${price}"}\n`

    await succeeds(apply('tariff', secret('1')))
    await succeeds(apply('till', server('StatefulSet', 'till', 'secretKeyRef: {name: tariff, key: PRICE}')))
    await succeeds(apply('tariff', secret('2')))
    expect(await pricesOf('till')).toEqual(['2'])

    expect(await apply('tariff', secret('bad'), '--wait --timeout 30s')).toMatchObject({
      exitCode: 1,
      stderr: expect.stringContaining('not ready after 30 s: StatefulSet default/till'),
    })
    await succeeds(app('rollback tariff --wait'))
    expect(await pricesOf('till')).toEqual(['2'])
  })

  it.concurrent('from a chart restarts for a changed value, and keeps its pods through another upgrade', async ({
    expect,
  }) => {
    const shared = join(cluster.lab.directory, 'shared')
    writeChart(join(shared, 'menu'), 'menu', '1.0.0', {
      'templates/config.yaml': configMap('menu', '{{ .Values.price }}', '{{ .Values.note }}'),
      'templates/server.yaml': server('DaemonSet', 'menu', 'configMapKeyRef: {name: menu, key: PRICE}'),
    })
    await execa('tar', ['czf', 'menu-1.0.0.tgz', 'menu'], { cwd: shared })
    const applyChart = (values: string) =>
      succeeds(
        app(
          `apply ${SHARED_PATH}/menu-1.0.0.tgz --values ${cluster.lab.share('values.yaml', values)} --yes --wait`,
        ),
      )

    await applyChart('{price: 1, note: a}')
    await applyChart('{price: 2, note: a}')
    expect(await pricesOf('menu')).toEqual(['2'])

    const pods = await podsOf('menu')
    await applyChart('{price: 2, note: b}')
    expect(await podsOf('menu')).toEqual(pods)
  })

  it.concurrent('is not ready while a pod without a controller has the old value', async ({ expect }) => {
    const manifest = (price: string): string => `${configMap('kiosk', price)}---
apiVersion: v1
kind: Pod
metadata: {name: kiosk, labels: {app: kiosk}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - {name: web, image: "docker.io/library/busybox:1.37.0", command: [busybox, sleep, 1d], envFrom: [{configMapRef: {name: kiosk}}]}
`
    await succeeds(apply('kiosk', manifest('1')))
    expect((await apply('kiosk', manifest('2'), '--wait --timeout 20s')).stderr).toContain(
      'Pod default/kiosk: it started before ConfigMap default/kiosk changed',
    )

    await callApi(host, 'DELETE', '/api/v1/namespaces/default/pods/kiosk')
    await expect.poll(async () => (await get('/api/v1/namespaces/default/pods/kiosk')).code, SOON).toBe(404)
    expect(await succeeds(apply('kiosk', manifest('2')))).toContain('kiosk is ready')
  })
})
