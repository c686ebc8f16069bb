import { afterAll, beforeAll, expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { signal } from '../../lab/machines/lab-machine.ts'
import type { LabView } from '../../lab/machines/view.ts'
import { type Cluster, untilSeen, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf, settings } from './clusters.ts'
import { scriptPids, TIMEOUT_MS } from './machines.ts'
import { describeNeeds, itNeeds } from './tested-program.ts'

const FOREIGN_BINARY = '/run/lab/disk/k3s'
const BUSY_PORT = 2380
/** An ELF header for another CPU architecture, in octal escapes. Machine type 076 is amd64, and 267 is arm64. */
const FOREIGN_ELF_HEADER = `\\177ELF\\002\\001\\001\\000\\000\\000\\000\\000\\000\\000\\000\\000\\002\\000\\${process.arch === 'arm64' ? '076' : '267'}\\000`

describeNeeds(['node'], 'four new machines', () => {
  let cluster: Cluster
  let hosts: readonly LabHost[]
  let founders: readonly LabHost[]
  let agent: LabHost

  /** Returns the machine's k3s and datastore errors. Other errors, such as a missing leader, may be transient. */
  const errorsOf = (view: LabView, host: LabHost) =>
    (view.get(host.index)?.problems ?? []).filter(
      ({ severity, code }) => severity === 'error' && /^(k3s|datastore)\./.test(code),
    )

  async function takePort(host: LabHost): Promise<void> {
    host.spawn([process.execPath, '-e', `require("net").createServer().listen(${BUSY_PORT}, "0.0.0.0")`])
    await untilSeen([host], 'it listens', async () => (await listeners(host)) !== '')
  }
  const listeners = async (host: LabHost): Promise<string> =>
    (await host.exec(['ss', '-Hltn', `sport = :${BUSY_PORT}`])).stdout
  const freePort = async (host: LabHost): Promise<void> => {
    for (const pid of await scriptPids(host, 'createServer')) signal(pid, 'SIGKILL')
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'k3s-mistakes',
      hosts: 4,
      more: { server_preference: 'prefer' },
    })
    hosts = [...cluster.lab.hosts]
    agent = cluster.host(4)
    await agent.exec([
      'sh',
      '-c',
      `printf '${FOREIGN_ELF_HEADER}' > ${FOREIGN_BINARY} && chmod 755 ${FOREIGN_BINARY}`,
    ])
    founders = hosts.filter((host) => host !== agent)
    for (const host of founders) {
      await takePort(host)
      await host.startDaemon()
    }
    const upArguments = cluster.upWith('agent', {
      settings: settings({ bin: FOREIGN_BINARY }),
      more: { server_preference: 'avoid' },
    })
    await agent.startDaemon({ upArguments })
  })
  afterAll(() => cluster?.lab.destroy())

  itNeeds([], 'report datastore.port-taken and form no cluster while a k3s port is in use', async () => {
    const view = await untilView(
      hosts,
      'each future server reports an error',
      (seen) => founders.every((host) => errorsOf(seen, host).length > 0),
      TIMEOUT_MS,
    )
    for (const host of founders) {
      expect(errorsOf(view, host)).toMatchObject([
        { code: 'datastore.port-taken', hint: expect.stringContaining(`ss -tlnp sport = :${BUSY_PORT}`) },
      ])
      expect(await machineOf(cluster, host).pids()).toEqual([])
    }
    for (const { cluster: seen } of view.values()) expect(seen.id).toBeNull()
    await Promise.all(founders.map(freePort))
  })

  itNeeds(
    [],
    'form a cluster even if the agent’s installed k3s is for the wrong CPU architecture, because the agent downloads the right binary',
    async () => {
      await expectOneCluster(cluster, hosts, 3)
      const own = await agent.exec(['head', '-c', '4', FOREIGN_BINARY])
      expect(own.stdout).toContain('ELF')
      const { stdout } = await agent.exec(['ls', `${STATE_PATH}/k3s/bin`])
      expect(stdout).toMatch(/^k3s-[0-9a-f]{16}$/m)
    },
  )
})
