/** The firewalls of the machines and of the operator's computer allow connections only to a real tinyproxy. */
import { expect, it } from 'vitest'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { outputOf } from '../../lab/machines/remote-site.ts'
import { createCluster, TIMEOUT_MS, untilReady, untilSeen } from './cluster.ts'

it('machines form a cluster through a rendezvous, and the remote CLI reaches that cluster, even if all connections must go through an HTTP proxy', async ({
  onTestFinished,
}) => {
  const cluster = await createCluster({ name: 'proxy', hosts: 4, expect: 2 })
  onTestFinished(() => cluster.lab.destroy())
  const [gateway, office, machines] = [cluster.host(1), cluster.host(2), [3, 4].map(cluster.host)]
  cluster.lab.share('tinyproxy.conf', 'Port 3128\nBasicAuth shop hunter2\nPidFile "/run/tinyproxy.pid"\n')
  gateway.spawn(['sh', '-c', `exec tinyproxy -d -c ${SHARED_PATH}/tinyproxy.conf > /dev/null`])
  gateway.spawn([
    'sh',
    '-c',
    `exec ${SHARED_PATH}/muster rendezvous --state ${DISK_PATH}/rendezvous > /run/addresses`,
  ])
  const address = await untilSeen([], 'the rendezvous listens', () =>
    outputOf(gateway.exec(['grep', '-m1', `^/ip4/${gateway.address}/`, '/run/addresses'])),
  )
  const rules = 'type filter hook output priority 0; tcp dport 3128 accept; oifname eth0 drop'
  for (const host of [office, ...machines])
    await outputOf(host.exec(['nft', `table inet company { chain out { ${rules}; }; }`]))

  const env = {
    HTTPS_PROXY: `http://shop:hunter2@${gateway.address}:3128`,
    MUSTER_CONTEXTS: '/run/contexts.yaml',
  }
  const key = await outputOf(office.muster(['operator', 'new', '/run/key.pem']))
  const upArguments = cluster.upWith('proxy', {
    discovery: { rendezvous: [address] },
    more: { operators: [key], remote: { rendezvous: [gateway.address] } },
  })
  await Promise.all(machines.map((host) => host.startDaemon({ upArguments, env })))
  await untilReady(machines)

  const { nodes } = await cluster.host(3).untilStatus('the machine answers', () => true, TIMEOUT_MS)
  const members = nodes.flatMap(({ id }) => ['--member', id])
  const add = ['context', 'add', 'shop', '--rendezvous', gateway.address, '--key', '/run/key.pem', ...members]
  await untilSeen(machines, 'the operator reaches the site', () => outputOf(office.muster(add, { env })))
  const status = () => office.muster(['--cluster', 'shop', 'status'], { env })
  expect(await outputOf(status())).toContain('2 of 2 machines')

  await outputOf(gateway.exec(['sh', '-c', 'kill -KILL $(cat /run/tinyproxy.pid)']))
  const cause = `cannot connect to the proxy ${gateway.address}:3128 (HTTPS_PROXY): connection refused`
  expect(await status()).toMatchObject({ exitCode: 3, stderr: expect.stringContaining(cause) })
})
