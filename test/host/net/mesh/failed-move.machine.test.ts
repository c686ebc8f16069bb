import { join } from 'node:path'
import { expect, vi } from 'vitest'
import { putFile } from '../../../directories.ts'
import { direct, identity, it, reaches, start, WAIT } from './meshes.ts'

it('a peer’s traffic resumes if `wg` fails while its path is drained for a move', async ({
  lab,
  toolsOf,
}) => {
  const host = lab.host(1, await identity())
  const peer = lab.host(2, await identity())
  await host.exec(`ip link add eth1 type veth peer name eth1 netns ${peer.namespace}`)
  await host.exec('ip address add 192.168.78.1/24 dev eth1; ip link set eth1 up')
  await peer.exec('ip address add 192.168.78.2/24 dev eth1; ip link set eth1 up')

  // Moves without a drain have no effect, as on a busy path. The first move with a drain fails.
  const { path } = toolsOf([])
  const script = `#!/bin/sh
    case "$*" in
      *'allowed-ips ') : >"$0.drained" ;;
      *'endpoint ${peer.lan}:'*)
        [ -e "$0.drained" ] && echo 'Cannot allocate memory' >&2 && exit 1
        exit 0 ;;
      set*${peer.mesh}*) [ -e "$0.drained" ] && sleep 1 ;;
    esac
    PATH='${process.env.PATH}' exec wg "$@"`
  putFile(join(path, 'wg'), script, 0o755)
  start(host, [peer.peer(['192.168.78.2:51871'])], { path: `${path}:${process.env.PATH}` })
  start(peer, [host.peer(['192.168.78.1:51871', `${host.lan}:51871`])])
  host.join([peer])
  peer.join([host])
  await direct(host)

  host.apply([peer.peer([`${peer.lan}:51871`, '192.168.78.2:51871'])])
  await vi.waitFor(() => expect(host.events(), host.output()).toContain('mesh.path.move-failed'), WAIT)

  // Restoring the allowed IPs is slow, so a later poll cannot have restored them yet.
  host.freeze(true)
  expect(await host.exec(`wg show ${host.interfaceName} allowed-ips`)).toContain(peer.mesh)
  expect(host.output()).toContain('Cannot allocate memory')
  await reaches(host, peer.mesh)
})
