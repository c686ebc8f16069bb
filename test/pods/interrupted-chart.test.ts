/** A Helm chart on three real k3s servers, one of which loses power. */
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { eventually, kubectl, site, useSite } from '../k3s/serving-site.ts'
import { describeNeeds } from '../k3s/tested-program.ts'
import { hook, writeChart } from '../k3s/till-chart.ts'

/** Applies a version of a chart whose upgrade hook runs this command. */
async function applyChart(version: string, migration: string, ...flags: string[]) {
  const shared = join(site.cluster.lab.directory, 'shared')
  writeChart(join(shared, 'ledger'), 'ledger', version, {
    'values.yaml': `migration: ${migration}`,
    'templates/migrate.yaml': hook('migrate', 'pre-upgrade').replace(
      'spec:',
      `spec:\n  nodeName: ${site.cluster.host(1).name}`,
    ),
    'templates/version.yaml': `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ledger}\ndata: {version: v${version}}`,
  })
  await execa('tar', ['-czf', 'ledger.tgz', 'ledger'], { cwd: shared })
  await site.muster('app', 'apply', `${SHARED_PATH}/ledger.tgz`, '--yes', ...flags)
}

describeNeeds(['containerd', 'images'], 'three servers', () => {
  useSite(3, 0)

  it('continue a chart upgrade within two minutes after a power cut of the server that ran Helm', async () => {
    await applyChart('1.0.0', 'exit 0', '--wait')
    // The test runs kubectl on the first server, so Helm must run on another.
    await kubectl(`cordon ${site.cluster.host(1).name}`)
    // The command waits for Helm, and may give up during the outage.
    const upgrading = Promise.allSettled([applyChart('2.0.0', 'busybox sleep 20')])
    const hookUid = () => kubectl('get pod migrate -o jsonpath={.metadata.uid}')
    const firstHook = await eventually('the hook runs', hookUid)
    const name = await kubectl(
      'get pods -n kube-system -l job-name=helm-install-ledger --field-selector status.phase=Running -o jsonpath={..nodeName}',
    )
    await site.machines.cutPower(site.hosts.find((host) => host.name === name) ?? expect.unreachable())
    const cutAt = performance.now()
    await eventually('Helm runs the hook again', async () => (await hookUid()) !== firstHook)
    console.log(`the upgrade continued after ${Math.round(performance.now() - cutAt)} ms`)
    expect.soft(performance.now() - cutAt).toBeLessThan(120_000)
    await upgrading
    await applyChart('3.0.0', 'exit 0', '--wait')
    expect(await kubectl('get configmap ledger -o jsonpath={.data.version}')).toBe('v3.0.0')
  })
})
