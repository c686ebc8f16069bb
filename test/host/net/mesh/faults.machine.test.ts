import { readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { describe, expect, vi } from 'vitest'
import { putFile } from '../../../directories.ts'
import { withoutFileDescriptors } from '../file-descriptors.ts'
import type { MeshHost } from './lab.ts'
import { fakePeer, it, problem, start, WAIT, withoutKernelWireguard } from './meshes.ts'

const comesUp = (host: MeshHost): Promise<void> =>
  vi.waitFor(() => expect(host.facts()).toMatchObject({ up: true, problems: [] }), WAIT)

describe.concurrent('the mesh', () => {
  it.for([
    ['exits at once', 'exit 3', 'exited with exit code 3'],
    ['never opens its socket', 'exec /bin/sleep 600', 'did not answer in 5 s'],
  ] as const)(
    'reports a wireguard-go that %s, and comes up at the next attempt',
    async ([, fault, message], { lab, toolsOf }) => {
      const host = lab.host(1)
      const { path } = toolsOf([])
      const script = `#!/bin/sh
      [ -e "$0.pid" ] && PATH='${process.env.PATH}' exec wireguard-go "$@"
      echo $$ >"$0.pid"; ${fault}`
      const program = putFile(join(path, 'wireguard-go'), script, 0o755)
      start(host, [], withoutKernelWireguard(`${path}:${process.env.PATH}`))

      await comesUp(host)
      expect(host.output()).toContain(`wireguard-go ${message}`)
      const failedPid = Number(readFileSync(`${program}.pid`, 'utf8'))
      expect(() => process.kill(failedPid, 0)).toThrow('ESRCH')
    },
  )

  it('waits for a process in another network namespace to release the socket of wireguard-go', async ({
    lab,
  }) => {
    const host = lab.host(1)
    await host.exec('mkdir -p /var/run/wireguard')
    const other = createServer((client) => client.destroy()).listen(
      `/var/run/wireguard/${host.interfaceName}.sock`,
    )
    try {
      start(host, [], withoutKernelWireguard())
      expect((await problem(host, 'mesh.name-taken')).message).toContain('another network namespace')
    } finally {
      other.close()
    }
    await comesUp(host)
  })

  it('replaces a frozen wireguard-go whose interface was deleted', async ({ lab }) => {
    const host = lab.host(1)
    start(host, [], withoutKernelWireguard())
    await comesUp(host)
    const frozen = host.userspace()
    await host.exec(`kill -STOP ${frozen}; ip link delete ${host.interfaceName}`)

    await vi.waitFor(() => expect(host.userspace() ?? frozen).not.toBe(frozen), WAIT)
    await vi.waitFor(async () => expect(await host.exec('ip -brief address')).toContain(host.mesh), WAIT)
  })

  it('reports no traffic while `wg` fails, and recovers afterwards', async ({ lab, toolsOf }) => {
    const host = lab.host(1)
    const { path } = toolsOf([])
    const script = `#!/bin/sh
      [ -e "$0.broken" ] && echo 'Operation not permitted' >&2 && exit 1
      PATH='${process.env.PATH}' exec wg "$@"`
    const program = putFile(join(path, 'wg'), script, 0o755)
    start(host, [fakePeer(1)], { path: `${path}:${process.env.PATH}` })
    await comesUp(host)

    putFile(`${program}.broken`, '')
    await problem(host, 'mesh.not-permitted')
    host.readTraffic()
    await vi.waitFor(() => expect(host.events()).toContain('traffic of 0 peers'), WAIT)

    rmSync(`${program}.broken`)
    await comesUp(host)
    host.readTraffic()
    await vi.waitFor(() => expect(host.events()).toContain('traffic of 1 peers'), WAIT)
  })

  it('reports an interface that is gone right after its creation, and creates it again', async ({
    lab,
    toolsOf,
  }) => {
    const host = lab.host(1)
    const { path } = toolsOf([])
    const script = `#!/bin/sh
      PATH='${process.env.PATH}'
      if [ "$1" = show ] && [ ! -e "$0.deleted" ] && ip link delete ${host.interfaceName} 2>/dev/null; then
        : >"$0.deleted"
        while wg "$@" >/dev/null 2>&1; do sleep 0.1; done
      fi
      exec wg "$@"`
    putFile(join(path, 'wg'), script, 0o755)
    start(host, [], { path: `${path}:${process.env.PATH}` })

    await comesUp(host)
    expect(host.output()).toContain('there is no WireGuard interface of that name')
    expect(await host.exec('ip -brief address')).toContain(host.mesh)
  })

  it('does not replace another program’s TUN device that has the same name', async ({ lab }) => {
    const host = lab.host(1)
    await host.exec(`ip tuntap add ${host.interfaceName} mode tun`)
    start(host, [])
    await problem(host, 'mesh.name-taken')
    await host.stop(false)
    expect(await host.exec('ip -brief link')).toContain(host.interfaceName)
  })

  it('still restores its interface after the daemon was out of file descriptors', async ({ lab }) => {
    const host = lab.host(1)
    start(host, [])
    await comesUp(host)
    await withoutFileDescriptors(host.pid(), () => problem(host, 'mesh.failed'))

    await host.exec(`ip link delete ${host.interfaceName}`)
    await vi.waitFor(async () => expect(await host.exec('ip -brief address')).toContain(host.mesh), WAIT)
    await comesUp(host)
  })
})
