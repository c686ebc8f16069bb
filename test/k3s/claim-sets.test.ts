/** Backs up, moves and restores a pod with two claims, with complete daemons and restic. The tests build on each other. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { SHELL_IMAGE, STORAGE_CLASS } from '../../lab/kubernetes/workloads/schemas.ts'
import { type LabHost, pathOn } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { readTextOrNull } from '../../src/host/base/files/read.ts'
import { defined } from '../defined.ts'
import { type Cluster, startAll } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { describeNeeds } from './tested-program.ts'
import { listedOn, SOON, succeeds } from './volume-checks.ts'

const MOUNTS = { data: '/mnt', wal: '/srv' }
const STARTS = '/run/stock.starts'
const BUDGETS = '/apis/policy/v1/namespaces/default/poddisruptionbudgets'
const LABELS = { app: 'stock' }

/** Reports the rows that it finds in both volumes, and then writes each new row to both. */
const SCRIPT = `touch /mnt/rows /srv/rows
echo "$(wc -l </mnt/rows) $(wc -l </srv/rows)" >>${STARTS}
cp /mnt/rows /srv/rows
while sleep 0.1; do echo row >>/mnt/rows; echo row >>/srv/rows; done`

const CLAIM_SPEC = {
  accessModes: ['ReadWriteOnce'],
  storageClassName: STORAGE_CLASS,
  resources: { requests: { storage: '1Gi' } },
}

const POD_SPEC = {
  containers: [
    {
      name: 'stock',
      image: SHELL_IMAGE,
      command: ['bash', '-c', SCRIPT],
      volumeMounts: Object.entries(MOUNTS).map(([name, mountPath]) => ({ name, mountPath })),
    },
  ],
  volumes: Object.keys(MOUNTS).map((name) => ({ name, persistentVolumeClaim: { claimName: name } })),
}

describeNeeds(['fake', 'node'], 'a pod with two claims', () => {
  let cluster: Cluster
  let server: LabHost
  let target: LabHost

  const tryMuster = (line: string) => server.muster(line.split(' '), { timeoutMs: TIMEOUT_MS })
  const volumes = () => Array.fromAsync(Object.keys(MOUNTS), (name) => listedOn(server, `default/${name}`))
  const startsOn = (host: LabHost): number[][] =>
    (readTextOrNull(pathOn(host, STARTS)) ?? '')
      .split('\n')
      .flatMap((line) => (line === '' ? [] : [line.split(' ').map(Number)]))

  async function expectStartAtOneMoment(startCount: number): Promise<void> {
    await expect.poll(() => startsOn(target), SOON).toHaveLength(startCount)
    const [data = 0, wal = 0] = defined(startsOn(target).at(-1))
    expect(wal).toBeGreaterThan(0)
    expect([0, 1]).toContain(data - wal)
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-claim-sets', hosts: 2, more: { volume_backups: 'never' } })
    const { hosts } = cluster.lab
    await startAll(hosts)
    server = defined((await serversOf(cluster, hosts))[0]).host

    for (const name of Object.keys(MOUNTS)) {
      const body = { apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata: { name }, spec: CLAIM_SPEC }
      await callApi(server, 'POST', '/api/v1/namespaces/default/persistentvolumeclaims', { body })
    }
    const spec = {
      selector: { matchLabels: LABELS },
      template: { metadata: { labels: LABELS }, spec: POD_SPEC },
    }
    await callApi(server, 'POST', '/apis/apps/v1/namespaces/default/deployments', {
      body: { apiVersion: 'apps/v1', kind: 'Deployment', metadata: { name: 'stock' }, spec },
    })
    await until('the pod has started', () => hosts.flatMap(startsOn).length > 0, { timeoutMs: TIMEOUT_MS })
    target = defined(hosts.find((host) => startsOn(host).length === 0))
  })
  afterAll(() => cluster?.lab.destroy())

  it('is not moved against its PodDisruptionBudget', async () => {
    const spec = { minAvailable: 1, selector: { matchLabels: LABELS } }
    await callApi(server, 'POST', BUDGETS, { body: { metadata: { name: 'stock' }, spec } })

    const { stderr } = await tryMuster(`volume move data --to ${target.name} --yes`)
    expect(stderr).toContain('the PodDisruptionBudget default/stock does not allow muster to stop')
    expect(await volumes()).toMatchObject([{ outcome: null }, { outcome: null }])
    await callApi(server, 'DELETE', `${BUDGETS}/stock`)
  })

  it('moves with both claims if a command names one', async () => {
    const { stdout, stderr } = await tryMuster(`volume move data --to ${target.name} --yes`)
    expect(stderr).toContain('default/wal belongs to the same pods, and moves along')
    expect(stdout).toContain(`the volumes default/data, default/wal are on ${target.name}`)
    await expectStartAtOneMoment(1)
  })

  it('is backed up and restored at one moment', async () => {
    expect(await succeeds(tryMuster('volume save wal'))).toContain('default/data, default/wal are saved')

    const { stderr, exitCode } = await tryMuster('volume restore wal --yes')
    expect(exitCode, stderr).toBe(0)
    expect(stderr).toContain('default/data belongs to the same pods, and is restored too')
    expect(stderr).not.toContain('made separately')
    await expectStartAtOneMoment(2)
  })
})
