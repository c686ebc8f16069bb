import { rmSync } from 'node:fs'
import { expect, it, onTestFinished } from 'vitest'
import { installRelease, LEVEL_16_RELEASE, release } from '../../lab/machines/released.ts'
import { createCluster, startAll, untilReady } from '../e2e/cluster.ts'
import { succeeds } from '../k3s/volume-checks.ts'

it('remote commands such as `muster kubectl` and `muster forward` exit with 1 and ask for an update if the server runs muster 0.3.0', async () => {
  const old = await release(LEVEL_16_RELEASE)
  onTestFinished(() => rmSync(old.directory, { recursive: true }))
  const cluster = await createCluster({ name: 'old-access', hosts: 2, expect: 1, more: { remote: {} } })
  onTestFinished(() => cluster.lab.destroy())
  const server = cluster.host(1)
  server.install(installRelease(cluster.lab, old))
  await startAll([server])
  await untilReady([server])
  const muster = (line: string) =>
    cluster.host(2).muster(line.split(' '), { env: { MUSTER_CONTEXTS: '/run/contexts.yaml' } })
  const key = await succeeds(muster('operator new /run/me.pem'))
  await succeeds(server.muster(['operator', 'add', key, '--yes']))
  await succeeds(muster(`context add shop ${server.address} --key /run/me.pem --yes`))
  for (const command of [
    'kubeconfig --exec',
    'kubectl get pods',
    'exec-credential',
    `forward ${server.name}:22`,
  ])
    expect(await muster(`--cluster shop ${command}`)).toEqual({
      exitCode: 1,
      stdout: '',
      stderr: expect.stringContaining('update muster on all servers'),
    })
})
