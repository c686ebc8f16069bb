/** Uses the kubeconfig from `muster kubeconfig --exec` on k0s. curl takes the place of kubectl. */
import { expect, it } from 'vitest'
import { parse } from 'yaml'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { outputOf } from '../../lab/machines/remote-site.ts'
import { startAll } from '../e2e/cluster.ts'
import { createK0sCluster, expectControllers } from './clusters.ts'

it('the k0s API server accepts an operator’s short-lived client certificate through muster’s remote access tunnel', async ({
  onTestFinished,
}) => {
  const k0sCluster = await createK0sCluster({ name: 'k0s-remote', hosts: 1, more: { remote: {} } })
  const [{ lab }, server] = [k0sCluster.cluster, k0sCluster.cluster.host(1)]
  onTestFinished(() => lab.destroy())
  await startAll(k0sCluster.hosts)
  await expectControllers(k0sCluster, 1)
  const laptop = await lab.addHost()
  const env = { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml` }
  const muster = (...args: string[]) => outputOf(laptop.muster(args, { env }))
  const keyFile = `${DISK_PATH}/me.pem`
  await outputOf(server.muster(['operator', 'add', await muster('operator', 'new', keyFile), '--yes']))
  await muster('context', 'add', 'shop', server.address, '--key', keyFile, '--yes')

  const { clusters, users } = parse(await muster('--cluster', 'shop', 'kubeconfig', '--exec'))
  const [{ cluster }] = clusters
  const { status } = JSON.parse(await muster(...users[0].user.exec.args))
  const curl = [
    ...['curl', '-sS', '--noproxy', '*', '--connect-to', `::${new URL(cluster.server).host}`],
    ...['--cacert', lab.share('ca.pem', atob(cluster['certificate-authority-data']))],
    `https://${cluster['tls-server-name']}/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/muster:operators`,
  ]
  const get = async (...args: string[]) => JSON.parse(await outputOf(laptop.exec([...curl, ...args])))
  const certificate = lab.share('client.pem', `${status.clientCertificateData}\n${status.clientKeyData}\n`)
  expect(await get('--cert', certificate)).toMatchObject({ roleRef: { name: 'cluster-admin' } })
  expect(await get()).toMatchObject({ code: 401 })
})
