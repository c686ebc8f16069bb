/** Machines whose name server or host name does not suit a new cluster. The tests follow the hints. */
import { expect } from 'vitest'
import { type LabHost, outputOf } from '../../lab/machines/host.ts'
import { CONFIG_PATH } from '../../lab/machines/lab.ts'
import { startAll, statusOf, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'

const shell = (host: LabHost, script: string) => outputOf(host.exec(['sh', '-ec', script]))
const muster = (host: LabHost, words: string) =>
  outputOf(host.muster(words.split(' '), { timeoutMs: TIMEOUT_MS }))
const setNameServer = (host: LabHost, address: string) =>
  shell(host, `rm -f /etc/resolv.conf; echo nameserver ${address} >/etc/resolv.conf`)
const untilProblem = (host: LabHost, code: string, text: string) =>
  untilSeen([host], `${code} with ${text}`, async () =>
    (await statusOf(host)).problems.find(
      (problem) => problem.code === code && problem.message.includes(text),
    ),
  )

itNeeds(
  ['fake'],
  'a cluster does not form while the mesh range contains the name server, and only warns about routes and later conflicts',
  async (test) => {
    const cluster = await createK3sCluster({ name: 'k3s-ranges', hosts: 1 })
    test.onTestFinished(() => cluster.lab.destroy())
    const host = cluster.host(1)
    await setNameServer(host, '10.86.20.53')
    await shell(host, 'ip route add 10.42.7.0/24 dev eth0; ip route add 172.22.1.0/24 dev eth0')
    const doctor = await host.muster(['doctor', '--json', '--config', CONFIG_PATH], {
      env: { HTTPS_PROXY: 'http://anna:secret@10.43.1.1:3128' },
    })
    expect(doctor.stdout).toMatch(/name server 10.86.20.53.*route 10.42.7.0.*the proxy 10.43.1.1"/s)
    await startAll([host])
    const { hint } = await untilProblem(host, 'mesh.range-overlap', 'name server 10.86.20.53')
    await host.untilStatus('it waits', ({ waitingFor }) => waitingFor.join().includes('an operator to fix'))
    expect(hint).toContain('`172.30.0.0/16` for muster.vpn.cidr')

    await host.stop()
    await host.startDaemon({ upArguments: cluster.upWith('free', { vpn: { cidr: '172.30.0.0/16' } }) })
    await expectOneCluster(cluster, [host], 1)
    await setNameServer(host, '172.30.20.53')
    await untilProblem(host, 'range.mesh', 'name server 172.30.20.53')
    await shell(host, 'ip route add 10.43.0.0/16 dev eth0')
    await untilProblem(host, 'range.service', 'route 10.43.0.0/16')
    expect(await untilProblem(host, 'range.pod', 'route 10.42.7.0/24')).toMatchObject({ severity: 'warning' })
  },
)

itNeeds(
  ['fake'],
  'a witness that joined as localhost is reported, and gets its name and taint by the hint',
  async (test) => {
    const rules = [{ names: ['witness'], taints: ['witness:NoSchedule'] }]
    const cluster = await createK3sCluster({ name: 'k3s-late-name', hosts: 3, settings: { rules } })
    test.onTestFinished(() => cluster.lab.destroy())
    const [server, witness] = [cluster.host(1), cluster.host(3)]
    await shell(witness, 'hostname localhost')
    await startAll([witness])
    await untilProblem(witness, 'name.placeholder', 'once it has joined')
    await startAll([server, cluster.host(2)])
    await expectOneCluster(cluster, cluster.lab.hosts, 3)
    await untilProblem(server, 'config.unmatched-rule', 'no machine named witness')
    await shell(witness, 'hostname witness')
    await untilProblem(server, 'name.placeholder', 'node (its host name is now witness)')

    await muster(server, 'node remove node --yes')
    await muster(witness, 'reset --yes')
    await witness.stop()
    await startAll([witness])
    await witness.untilStatus('it has joined again', ({ self }) => self.stage === 'ready', 150_000)
    await muster(server, 'node promote witness')
    await expectOneCluster(cluster, cluster.lab.hosts, 3)
    expect(await machineOf(cluster, server).raw('/api/v1/nodes/witness')).toContain('"key":"witness"')
    expect((await statusOf(server)).problems.map(({ code }) => code).join()).not.toMatch(
      /placeholder|unmatched/,
    )
  },
)
