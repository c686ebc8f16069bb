import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { CONFIG_PATH } from '../../lab/machines/lab.ts'
import { type Cluster, createCluster, logged, statusOf, untilReady, untilSeen } from './cluster.ts'

const WAIT_MS = 180_000

let cluster: Cluster
afterEach(() => cluster?.lab.destroy())

/** Changes the machine ID and the product UUID, to simulate moving the disk to other hardware. */
function changeHardwareIds(host: LabHost): void {
  const home = join(host.access.stateDirectory, '../..')
  for (const [file, id] of [
    ['machine-id', 'd'.repeat(31)],
    ['product-uuid', '4c4c4544-0042-3510-8052-b4c04f4e3'],
  ] as const)
    writeFileSync(join(home, file), `${id}${host.index}${file === 'machine-id' ? '' : '32'}\n`)
}

describe('the previous network token after a token rotation', () => {
  it('does not let a new machine join, even if the cluster’s only server has since been moved to other hardware', async () => {
    cluster = await createCluster({ name: 'rotated', hosts: 2, expect: 1 })
    const [server, outsider] = [cluster.host(1), cluster.host(2)]
    await server.startDaemon()
    await untilReady([server])
    const { stdout: pinned } = await server.muster(['token', 'pin', '--config', CONFIG_PATH])
    await succeeded(server.muster(['token', 'rotate', '--yes']))

    await server.stop()
    await cluster.lab.powerOff(server)
    changeHardwareIds(server)
    await cluster.lab.powerOn(server)
    await server.startDaemon()
    await server.untilStatus('the node is blocked', ({ self }) => self.stage === 'blocked', WAIT_MS)
    await outsider.startDaemon({ upArguments: cluster.upWith('pinned', { token: pinned.trim() }) })
    // The machines discover each other, and the server rejects the outsider.
    await untilSeen([server, outsider], 'they met', () => logged(outsider, 'network.stranger').length > 0)
    await succeeded(server.muster(['adopt']))
    const ready = await server.untilStatus('it is ready', ({ self }) => self.stage === 'ready', WAIT_MS)
    expect(ready.nodes.map(({ name }) => name)).toEqual(['node-1'])
    expect((await statusOf(outsider)).cluster.id).toBeNull()
  })

  it('still admits a member that was offline during the rotation', async () => {
    cluster = await createCluster({ name: 'slept', hosts: 2, expect: 2 })
    const both = [cluster.host(1), cluster.host(2)] as const
    for (const host of both) await host.startDaemon()
    await untilReady(both)
    const isFirst = (await statusOf(both[0])).self.role === 'server'
    const [server, offlineMember] = isFirst ? both : [both[1], both[0]]
    await cluster.lab.powerOff(offlineMember)
    await succeeded(server.muster(['token', 'rotate', '--yes']))
    const { stdout: pinned } = await server.muster(['token', 'pin'])
    await server.stop()
    await server.startDaemon({ upArguments: cluster.upWith('new', { token: pinned.trim() }) })
    await server.untilStatus('it is ready', ({ self }) => self.stage === 'ready', WAIT_MS)
    await cluster.lab.powerOn(offlineMember)
    await offlineMember.startDaemon()
    await untilReady([server, offlineMember])
  })
})
